//! A server whose changes go straight to a follower, and the record of what its files were.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mirror::{Applier, Change, Edit, Operation, RelativePath, Scope, Time, Tree};
use rustix::process::{getegid, geteuid};
use standby::{Id, Position};
use standby_backup::{Archive, Clock, Copy, Follower, Mark, Origin, Request, Restored, Retention, Wanted};
use testkit::{Rng, Snapshot, TempDir, snapshot};

const DAY: i64 = 86_400_000;
pub(crate) const KEEP_ALL: Retention =
    Retention { copy_every: Duration::from_secs(86_400), changes: Duration::from_secs(86_400), days: 30 };
const NAMES: [&str; 12] = ["a", "b", "c", "d", "d/a", "d/b", "d/e", "d/e/a", "f", "f/a", "f/b", "f/e"];

pub(crate) fn path(text: &str) -> RelativePath {
    RelativePath::new(text.as_bytes()).unwrap()
}

/// As a disk does it, which leaves the mtime alone.
pub(crate) fn flip_a_bit(file: &Path, offset: u64) {
    let file = fs::File::options().read(true).write(true).open(file).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();

    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
    file.set_modified(modified).unwrap();
}

pub(crate) struct Rig {
    pub(crate) top: TempDir,
    pub(crate) follower: Follower,
    server: Applier,
    mark: Mark,
    /// Each second that has a mark, with the server's files.
    pub(crate) states: Vec<(i64, Snapshot)>,
}

impl Rig {
    /// The first copy has these files.
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        let top = TempDir::new();
        fs::create_dir(top.join("server")).unwrap();
        files.iter().for_each(|(name, text)| _ = top.write(format!("server/{name}"), text));

        let mut rig = Self {
            follower: Follower::open(&top.join("backup"), "wiki").unwrap(),
            server: Applier::new(Tree::open(&top.join("server")).unwrap()),
            mark: Mark { position: Position { epoch: 1, number: 0 }, time: 20_000 * DAY },
            states: Vec::new(),
            top,
        };
        rig.catch_up();
        rig
    }

    pub(crate) fn server(&self) -> Tree {
        Tree::open(&self.top.join("server")).unwrap()
    }

    pub(crate) fn origin() -> Origin {
        Origin { name: "wiki".to_owned(), group: Id(1) }
    }

    /// `meanwhile` gets the backup's directory while no follower runs.
    pub(crate) fn restarted_after(self, meanwhile: impl FnOnce(&Path)) -> Self {
        let backup = self.top.join("backup");
        drop(self.follower);
        meanwhile(&backup);

        let follower = Follower::open(&backup, "wiki").unwrap();
        follower.tidy(&KEEP_ALL).unwrap();
        Self { follower, ..self }
    }

    pub(crate) fn catch_up(&mut self) {
        self.refill();
        self.follower.tidy(&KEEP_ALL).unwrap();
    }

    /// It replaces every file.
    pub(crate) fn refill(&mut self) {
        let mut catch_up = self.follower.catch_up(&Self::origin()).unwrap();
        for name in NAMES.iter().filter(|name| !name.contains('/')) {
            catch_up.apply(&Change::keeping_time(&path(name), Operation::Purge).encode()).unwrap();
        }
        mirror::copy_part(&self.server(), Scope::everything(), |change| catch_up.apply(&change.encode()))
            .unwrap();

        self.mark.time += 1000;
        catch_up.finish(self.mark).unwrap();
        self.states.push((self.mark.time, snapshot(&self.top.join("server"))));
    }

    /// Returns whether the server's files allow it.
    pub(crate) fn change(&mut self, name: &str, operation: Operation<'_>) -> bool {
        let time = Some(Time(self.mark.position.number as i64, 0));
        let change = Change { path: path(name), time, operation };

        let is_applied = self.server.apply(&change).is_ok();
        if is_applied {
            self.mark.position.number += 1;
            self.follower.append(&change.encode()).unwrap();
        }
        is_applied
    }

    pub(crate) fn create(&mut self, name: &str, mode: u32) -> bool {
        let [uid, gid] = [geteuid().as_raw(), getegid().as_raw()];
        self.change(name, Operation::Create { mode, umask: 0, uid, gid, device: 0, target: b"" })
    }

    pub(crate) fn write(&mut self, name: &str, data: &[u8]) -> bool {
        self.change(name, Operation::Edit(Edit::Write { offset: 0, data }))
    }

    /// Renames and links are frequent, since they make it hard to follow a file.
    pub(crate) fn work(&mut self, rng: &mut Rng) {
        for _ in 0..40 {
            let [name, other] = [*rng.pick(&NAMES), *rng.pick(&NAMES)];
            match rng.within(0..12) {
                0..3 => self.create(name, 0o100644) && self.write(name, &rng.bytes(20)),
                3..5 => self.create(name, 0o040755),
                5..7 => self.write(name, &rng.bytes(10)),
                7..10 if name != other => {
                    self.change(name, Operation::Rename { to: path(other), flags: *rng.pick(&[0, 0, 2]) })
                }
                10 => self.change(name, Operation::Link { existing: path(other) }),
                _ => self.change(name, Operation::Remove),
            };
        }
        self.pass(1000);
    }

    /// Returns the second of the mark that ends this time.
    pub(crate) fn pass(&mut self, milliseconds: i64) -> i64 {
        self.mark.time += milliseconds;
        self.follower.mark(self.mark).unwrap();
        self.states.push((self.mark.time, snapshot(&self.top.join("server"))));
        self.mark.time
    }

    /// Returns the new copy, unless damage has prevented it.
    pub(crate) fn pass_a_day(&mut self) -> Option<Copy> {
        self.pass(DAY);
        let copy = self.follower.make_copy(&KEEP_ALL).unwrap();
        self.follower.tidy(&KEEP_ALL).unwrap();
        copy
    }

    /// A second copy of the day expires as soon as the changes do.
    pub(crate) fn expire_changes(&mut self) {
        let at_once = Retention { copy_every: Duration::from_secs(1), changes: Duration::ZERO, ..KEEP_ALL };
        for _ in 0..2 {
            self.pass(1000);
            self.follower.make_copy(&at_once).unwrap();
            self.follower.tidy(&at_once).unwrap();
        }
    }

    /// What the follower does by itself, with the server's help if need be.
    pub(crate) fn repair(&mut self) {
        assert!(self.follower.repair().unwrap());
        if !self.follower.is_on_course() {
            self.catch_up();
            assert!(self.follower.repair().unwrap());
        }
    }

    /// As another process sees it.
    pub(crate) fn archive(&self) -> Archive {
        Archive::open(&self.top.join("backup")).unwrap()
    }

    pub(crate) fn copies(&self) -> Vec<Copy> {
        self.archive().timeline().unwrap().copies().to_vec()
    }

    pub(crate) fn faults(&self) -> String {
        self.archive().faults().unwrap().join("\n")
    }

    pub(crate) fn faults_after_verifying(&self) -> String {
        self.archive().verify(&mut drop).unwrap();
        self.faults()
    }

    /// Returns the directory, which the next call replaces.
    pub(crate) fn restore(&self, wanted: Wanted, request: &Request) -> anyhow::Result<(PathBuf, Restored)> {
        let target = self.top.join("restored");
        let _ = fs::remove_dir_all(&target);

        let archive = self.archive();
        let clock = Clock::of_this_machine();
        let state = archive.timeline()?.find(&wanted, &clock)?;
        archive.restore_as(&state, request, &target, &clock).map(|restored| (target, restored))
    }

    pub(crate) fn read(&self, name: &str) -> String {
        let (files, _) = self.restore(Wanted::Newest, &Request::default()).unwrap();
        fs::read_to_string(files.join(name)).unwrap()
    }

    /// Returns how many seconds cannot be restored. None may be restored wrongly.
    pub(crate) fn count_lost_seconds(&self) -> usize {
        let is_lost = |(second, files): &&(i64, Snapshot)| match self
            .restore(Wanted::At(*second), &Request::default())
        {
            Ok((restored, _)) => {
                snapshot(&restored).without_times().assert_equals(&files.clone().without_times());
                false
            }
            Err(_) => true,
        };
        self.states.iter().filter(is_lost).count()
    }
}
