//! A primary with its mount, and standbys without a network between them.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use bytes::Bytes;
use mirror::{
    Applier, Change, Checksums, Journal, Mismatch, Mount, PendingCall, Reader, RelativePath, Scan, Scope,
    Source, Target, Trail, Tree,
};
use parking_lot::Mutex;
use rustix::mount::{MountFlags, UnmountFlags};
use rustix::thread::{CapabilitySet, CapabilitySets};
use standby::{Position, Urgency};
use testkit::{TempDir, snapshot};

pub(crate) fn rounds() -> u64 {
    std::env::var("MUSTER_ROUNDS").map_or(4, |text| text.parse().unwrap())
}

pub(crate) struct Primary {
    pub(crate) mount: Option<Mount>,
    _watchdog: Watchdog,
    pub(crate) source: Arc<Source>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) at: PathBuf,
    pub(crate) data: PathBuf,
    _dir: TempDir,
}

impl Primary {
    pub(crate) fn new() -> Self {
        Self::prepared(|_| {})
    }

    pub(crate) fn prepared(prepare: impl FnOnce(&Path)) -> Self {
        testkit::needs::root();
        let dir = TempDir::new();
        let data = dir.canonicalize().unwrap().join("data");
        fs::create_dir(&data).unwrap();
        prepare(&data);

        let journal = Journal::new(Position { epoch: 1, number: 0 });
        Self::mount(dir, data, journal, Arc::default(), 1)
    }

    /// A copy that outlasts its term.
    pub(crate) fn of(data: PathBuf, journal: Arc<Journal>, trail: Arc<Trail>, epoch: u64) -> Self {
        testkit::needs::root();
        Self::mount(TempDir::new(), data, journal, trail, epoch)
    }

    fn mount(dir: TempDir, data: PathBuf, journal: Arc<Journal>, trail: Arc<Trail>, epoch: u64) -> Self {
        let at = dir.canonicalize().unwrap().join("the mount");
        fs::create_dir(&at).unwrap();
        let _watchdog = Watchdog::new(&at);

        // A fault closes the source, which `assert_mirrors` notices.
        let source = Source::new(Tree::open(&data).unwrap(), journal.clone(), trail, epoch, drop);
        let mount = Some(Mount::new(source.clone(), &at, "mirror-test", PendingCall::confirm).unwrap());
        Self { mount, _watchdog, source, journal, at, data, _dir: dir }
    }

    /// Runs `work` while a new standby follows, and compares the two.
    pub(crate) fn mirrored(&self, work: impl FnOnce()) {
        let standby = Standby::of(self);
        standby.following(self, work);
        standby.assert_mirrors(self);
    }
}

impl Drop for Primary {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.data, UnmountFlags::DETACH);
    }
}

pub(crate) fn tmpfs(at: &Path, options: &std::ffi::CStr) {
    rustix::mount::mount("mirror-test", at, "tmpfs", MountFlags::empty(), options).unwrap();
}

/// A process that is killed during a call to its own mount waits for the answer for ever, and keeps its
/// descriptors. So another process watches an idle thread, and aborts the mount when that has ended.
struct Watchdog {
    process: Child,
    _alive: mpsc::Sender<()>,
}

impl Watchdog {
    fn new(mount: &Path) -> Self {
        let ((_alive, ended), (tell, told)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            tell.send(fs::canonicalize("/proc/thread-self").unwrap()).unwrap();
            ended.recv_timeout(testkit::scaled(Duration::from_secs(300 + rounds())))
        });
        let mut command = Command::new("sh");
        command.args(["-c", r#"while [ -e "$0" ]; do sleep 1; done; umount -cifl "$1""#]);
        command.arg(told.recv().unwrap()).arg(mount).process_group(0);
        Self { process: command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(), _alive }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub(crate) struct Standby {
    follower: Mutex<Option<(Applier, Reader)>>,
    pub(crate) dir: TempDir,
}

/// What a refill asks of its target.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Step {
    Scan,
    Compared,
    Send(usize),
    Flush,
}

struct Refilled<F>(Tree, Applier, F, Urgency);

impl<F: FnMut(Step)> Target for Refilled<F> {
    fn scan(&mut self, _: &Scope) -> io::Result<Checksums> {
        self.2(Step::Scan);
        Ok(Box::new(Scan::new(&self.0, None)))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        self.2(Step::Send(change.len()));
        self.1.apply(&Change::decode(&change)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.2(Step::Flush);
        Ok(())
    }

    fn compared(&mut self, _: u64) {
        self.2(Step::Compared);
    }

    fn ask_third_copy(&mut self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        Vec::new()
    }

    fn keep_aside(&mut self, _: &RelativePath, _: Vec<u64>) -> io::Result<Result<(), String>> {
        Ok(Ok(()))
    }

    fn urgency(&self) -> Urgency {
        self.3
    }
}

impl Standby {
    pub(crate) fn empty() -> Self {
        Self { follower: Mutex::new(None), dir: TempDir::new() }
    }

    pub(crate) fn of(primary: &Primary) -> Self {
        let standby = Self::empty();
        standby.refill(primary, drop);
        standby
    }

    pub(crate) fn leave(&self) {
        *self.follower.lock() = None;
    }

    pub(crate) fn refill(&self, primary: &Primary, before: impl FnMut(Step)) {
        self.refill_as(Urgency::Needed, primary, before);
    }

    pub(crate) fn refill_as(&self, urgency: Urgency, primary: &Primary, before: impl FnMut(Step)) {
        self.leave();
        let tree = Tree::open(&self.dir).unwrap();
        let mut target = Refilled(tree.clone(), Applier::new(tree), before, urgency);
        let reader = mirror::refill(&primary.source, &mut target).unwrap();
        *self.follower.lock() = Some((target.1, reader));
    }

    pub(crate) fn catch_up(&self, primary: &Primary) {
        let Some((applier, reader)) = &mut *self.follower.lock() else { return };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let head = primary.journal.hurry();
        while reader.position().number < head {
            for entry in runtime.block_on(reader.next()).unwrap() {
                applier.apply(&Change::decode(&entry.change).unwrap()).unwrap();
            }
            reader.acknowledge(reader.position().number);
        }
    }

    pub(crate) fn following(&self, primary: &Primary, work: impl FnOnce()) {
        let follow = || {
            self.catch_up(primary);
            thread::sleep(Duration::from_millis(2));
        };
        repeating([follow], work);
    }

    pub(crate) fn verify(&self, primary: &Primary, between: impl FnMut()) -> Option<String> {
        self.mismatches(primary, between).first().map(ToString::to_string)
    }

    pub(crate) fn mismatches(&self, primary: &Primary, mut between: impl FnMut()) -> Vec<Mismatch> {
        let scan = |after| {
            self.catch_up(primary);
            Ok(Box::new(Scan::new(&Tree::open(&self.dir)?, after)) as Checksums)
        };
        let pace = |_| {
            between();
            Ok(())
        };
        mirror::verify(&primary.source, scan, pace).unwrap()
    }

    pub(crate) fn assert_mirrors(&self, primary: &Primary) {
        self.catch_up(primary);
        let on_disk = snapshot(&primary.data);
        on_disk.assert_equals(&snapshot(&self.dir));
        // What the kernel has cached must be right too.
        on_disk.assert_equals(&snapshot(&primary.at));
        fs::File::open(&primary.at).unwrap().sync_data().unwrap();
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&*self.dir, UnmountFlags::DETACH);
    }
}

/// Repeats each task on a thread of its own until `work` returns or panics.
pub(crate) fn repeating(tasks: impl IntoIterator<Item = impl FnMut() + Send>, work: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let stopped = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = Stop(stopped);
        for mut task in tasks {
            scope.spawn(move || {
                while !stopped.load(SeqCst) {
                    task();
                }
            });
        }
        work();
    });
}

/// From now on, modes bind this thread and those that it starts, as they bind a user. It can still mount.
pub(crate) fn drop_privileges() {
    let had = rustix::thread::capabilities(None).unwrap();
    let effective = had.effective & CapabilitySet::SYS_ADMIN;
    rustix::thread::set_capabilities(None, CapabilitySets { effective, ..had }).unwrap();
}

#[track_caller]
pub(crate) fn shell(dir: &Path, script: &str) {
    let done = Command::new("bash").args(["-ec", script]).current_dir(dir).output().unwrap();
    let said = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{script}: {}\n{}", done.status, String::from_utf8_lossy(&said));
}
