//! Notices when the service's writes can miss the mount, or should.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::foreign::foreign_mount;
use super::logs::Logs;
use super::table::{mounts, mounts_of};
use crate::path::RelativePath;

const MOST_WATCHED_DIRECTORIES: usize = 1000;

/// Notices that a mount was removed or aborted, so that the service would write to the bare directory below it. It
/// also notices a write to that directory, as from a process that had entered it before, and another mount in or over it.
#[derive(Debug)]
pub struct MountWatch {
    name: OsString,
    /// The mount's own path, and those at which directories of it are shown.
    paths: Mutex<Vec<PathBuf>>,
    table: File,
    /// Becomes readable at the first write.
    bare: io::Result<OwnedFd>,
    /// The watches of `bare` for each path at which a directory is shown.
    watches: Mutex<BTreeMap<PathBuf, Vec<i32>>>,
    alive: Mutex<bool>,
    foreign: OnceLock<PathBuf>,
    pub(super) logs: Mutex<Logs>,
}

impl MountWatch {
    /// Call it before mounting.
    pub(super) fn new(name: &str, path: &Path) -> io::Result<Self> {
        Ok(Self {
            name: name.into(),
            paths: Mutex::new(vec![path.into()]),
            table: File::open("/proc/self/mounts")?,
            bare: watch_new(path),
            watches: Mutex::default(),
            alive: Mutex::new(true),
            foreign: OnceLock::new(),
            logs: Mutex::default(),
        })
    }

    /// Watches one more path, at which `mount` mounts something.
    pub(super) fn add(&self, path: &Path, mount: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if let Ok(events) = &self.bare {
            self.watches.lock().insert(path.into(), watch_writes(events, path)?);
        }
        mount()?;
        self.paths.lock().push(path.into());
        Ok(())
    }

    /// Stops watching a path at which `unmount` removes the mount, so that the bare directory may be written again.
    pub(super) fn remove(&self, path: &Path, unmount: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        // Nobody may look in between, or these changes would pass for a fault.
        let mut alive = self.alive.lock();
        unmount()?;
        self.paths.lock().retain(|known| known != path);

        let Ok(events) = &self.bare else { return Ok(()) };
        for watch in self.watches.lock().remove(path).unwrap_or_default() {
            // The kernel has removed it already if its directory is gone.
            let _ = inotify::remove_watch(events, watch);
        }
        *alive &= has_only_removed_watches(events);
        Ok(())
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.paths.lock().iter().any(|known| known == path)
    }

    /// Cheap enough to ask before each answer: it takes one call, and the table is read only if it has changed.
    pub fn is_alive(&self) -> bool {
        let mut alive = self.alive.lock();
        // Without a watch on the bare directory, the table stands in for it, and is asked for no event.
        let (bare, write) = match &self.bare {
            Ok(bare) => (bare.as_fd(), PollFlags::IN),
            Err(_) => (self.table.as_fd(), PollFlags::empty()),
        };
        let mut watched = [PollFd::new(&self.table, PollFlags::PRI), PollFd::new(&bare, write)];
        let _ = poll(&mut watched, Some(&Timespec::default()));

        if !watched[0].revents().is_empty() {
            *alive &= self.gets_all_writes();
        }
        *alive && !watched[1].revents().intersects(PollFlags::IN)
    }

    fn gets_all_writes(&self) -> bool {
        // The paths come first, so that one which is being added is in the table too.
        let paths = self.paths.lock().clone();
        let Ok(table) = mounts_of("self") else { return true };

        paths.iter().all(|path| {
            let ours: Vec<_> =
                table.iter().filter(|mount| mount.name == self.name && mount.path == *path).collect();
            let foreign = foreign_mount(&ours, &table);
            if let Some(foreign) = foreign {
                self.foreign.get_or_init(|| foreign.path.clone());
            }
            !ours.is_empty() && foreign.is_none()
        })
    }

    /// Where another file system was mounted in or over it, if that is why it is no longer alive.
    pub fn foreign_mount(&self) -> Option<&Path> {
        self.foreign.get().map(PathBuf::as_path)
    }

    /// Whether something has written to the bare directory.
    pub fn is_bypassed(&self) -> bool {
        self.bare.as_ref().is_ok_and(|bare| has_event(bare.as_fd(), PollFlags::IN))
    }

    /// The files that look like an access log, and have slowed the service in the last hour.
    pub fn busy_logs(&self) -> Vec<RelativePath> {
        self.logs.lock().busy(Instant::now())
    }

    /// Why it cannot see such writes, if so.
    pub fn blind_because(&self) -> Option<&io::Error> {
        self.bare.as_ref().err()
    }

    /// The paths at which it is still mounted.
    pub(super) fn listed_paths(&self) -> Vec<PathBuf> {
        let mut paths = self.paths.lock().clone();
        if let Ok(table) = mounts() {
            paths.retain(|path| table.iter().any(|(name, at)| *name == self.name && at == path));
        }
        paths
    }

    pub(super) fn ended(&self) {
        *self.alive.lock() = false;
    }
}

fn has_event(descriptor: BorrowedFd<'_>, event: PollFlags) -> bool {
    poll(&mut [PollFd::new(&descriptor, event)], Some(&Timespec::default())) == Ok(1)
}

/// Reads all events, and tells whether none of them is a write.
fn has_only_removed_watches(events: &OwnedFd) -> bool {
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut reader = inotify::Reader::new(events, &mut buffer);

    while !reader.is_buffer_empty() || has_event(events.as_fd(), PollFlags::IN) {
        if !reader.next().is_ok_and(|event| event.events() == ReadFlags::IGNORED) {
            return false;
        }
    }
    true
}

fn watch_new(top: &Path) -> io::Result<OwnedFd> {
    let events = inotify::init(CreateFlags::CLOEXEC)?;
    watch_writes(&events, top)?;
    Ok(events)
}

fn watch_writes(events: &OwnedFd, top: &Path) -> io::Result<Vec<i32>> {
    let writes = WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::MOVE | WatchFlags::DELETE;

    let mut watches = Vec::new();
    let mut pending = vec![top.to_owned()];
    for _ in 0..MOST_WATCHED_DIRECTORIES {
        let Some(directory) = pending.pop() else { break };
        match inotify::add_watch(events, &directory, writes | WatchFlags::DONT_FOLLOW) {
            // Such as `lost+found`, for a runner that is not root.
            Err(Errno::ACCESS) => continue,
            added => watches.push(added?),
        }

        let entries = directory.read_dir()?.flatten();
        let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        pending.extend(below.map(|entry| entry.path()));
    }
    Ok(watches)
}
