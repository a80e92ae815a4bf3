//! Tells which processes open something in some directories.
//!
//! The kernel holds each open until this has looked at the process, since a job that finds no files ends within a
//! millisecond. Every open is allowed, also if the runner ends.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{
    EventFFlags, Fanotify, FanotifyEvent, FanotifyResponse, InitFlags, MarkFlags, MaskFlags, Response,
};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use service_needs::Visitor;
use service_needs::bare::Visits;

const LONGEST_WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
/// A process may change a file this long after it was last seen.
const AFTERMATH: Duration = Duration::from_secs(1);
/// Each stays in the kernel's memory. Those near the top come first.
const MOST_DIRECTORIES: usize = 2000;
const MOST_VISITORS: usize = 1000;
const MOST_WRITTEN_FILES: usize = 10_000;

/// It watches until it is dropped.
pub(crate) struct Openers {
    shared: Arc<Shared>,
}

struct Shared {
    group: Fanotify,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// By process, with the time at which it was last seen.
    visitors: HashMap<i32, (Visitor, Instant)>,
    writers: HashMap<u64, Visitor>,
    /// The processes that [`Openers::take`] has returned already.
    told: BTreeSet<i32>,
}

impl Openers {
    pub(crate) fn start() -> io::Result<Self> {
        let flags = InitFlags::FAN_CLASS_CONTENT | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK;
        let file_flags = EventFFlags::O_RDONLY | EventFFlags::O_CLOEXEC | EventFFlags::O_NONBLOCK;
        let shared = Arc::new(Shared { group: Fanotify::init(flags, file_flags)?, seen: Mutex::default() });

        let for_thread = Arc::downgrade(&shared);
        threads::spawn("openers", move || {
            while let Some(shared) = for_thread.upgrade() {
                shared.take_events();
            }
        })?;
        Ok(Self { shared })
    }

    /// Adds these directories, with the files in them.
    pub(crate) fn watch(&self, directories: &[PathBuf]) -> io::Result<()> {
        let flags = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_DONT_FOLLOW | MarkFlags::FAN_MARK_ONLYDIR;
        let uses = MaskFlags::FAN_OPEN_PERM
            | MaskFlags::FAN_CLOSE_WRITE
            | MaskFlags::FAN_EVENT_ON_CHILD
            | MaskFlags::FAN_ONDIR;

        for (index, directory) in directories.iter().take(MOST_DIRECTORIES).enumerate() {
            match self.shared.group.mark(flags, uses, AT_FDCWD, Some(directory)) {
                Err(error) if index == 0 => return Err(error.into()),
                // An inner one may have been removed just now.
                _ => {}
            }
        }
        Ok(())
    }

    /// All since the last call of [`Self::take`].
    pub(crate) fn visits(&self) -> Visits {
        let seen = self.shared.seen.lock();
        Visits {
            visitors: seen.visitors.values().map(|(visitor, _)| visitor.clone()).collect(),
            writers: seen.writers.clone(),
        }
    }

    /// The new visitors. It forgets those that had ended by this time, since all that they have changed has been seen.
    pub(crate) fn take(&self, looked: Instant) -> Vec<Visitor> {
        let Seen { visitors, writers, told } = &mut *self.shared.seen.lock();
        let new = visitors
            .iter()
            .filter(|(pid, _)| told.insert(**pid))
            .map(|(_, (visitor, _))| visitor.clone())
            .collect();

        for (pid, (_, seen)) in visitors.iter_mut() {
            if Path::new(&format!("/proc/{pid}")).exists() {
                *seen = Instant::now();
            }
        }
        visitors.retain(|_, (_, seen)| *seen + AFTERMATH > looked);
        told.retain(|pid| visitors.contains_key(pid));
        writers.retain(|_, writer| visitors.values().any(|(visitor, _)| visitor == writer));
        new
    }
}

impl Shared {
    fn take_events(&self) {
        let _ = poll(&mut [PollFd::new(&self.group, PollFlags::IN)], Some(&LONGEST_WAIT));

        for event in self.group.read_events().unwrap_or_default() {
            if event.pid() != std::process::id().cast_signed() {
                self.seen.lock().note(&event);
            }
            if let Some(file) = event.fd().filter(|_| event.mask().contains(MaskFlags::FAN_OPEN_PERM)) {
                // It fails if the process has been killed meanwhile.
                let _ = self.group.write_response(FanotifyResponse::new(file, Response::FAN_ALLOW));
            }
        }
    }
}

impl Seen {
    fn note(&mut self, event: &FanotifyEvent) {
        let pid = event.pid();

        if event.mask().contains(MaskFlags::FAN_OPEN_PERM) && self.visitors.len() < MOST_VISITORS {
            self.visitors.entry(pid).or_insert_with(|| (Visitor::of(pid), Instant::now())).1 = Instant::now();
        }
        if event.mask().contains(MaskFlags::FAN_CLOSE_WRITE) && self.writers.len() < MOST_WRITTEN_FILES {
            let file =
                event.fd().and_then(|file| File::from(file.try_clone_to_owned().ok()?).metadata().ok());
            self.writers.extend(
                file.zip(self.visitors.get(&pid)).map(|(file, (visitor, _))| (file.ino(), visitor.clone())),
            );
        }
    }
}
