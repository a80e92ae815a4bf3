//! Hears of each file and directory that a process of this machine opens, and of each file that it closes after writing.
//! A look at the service's descriptors would miss the files that it uses only for a moment, such as its settings or a mailbox.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, FanotifyEvent, InitFlags, MarkFlags, MaskFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use service_needs::is_local;

/// Each muted file stays in the kernel's memory.
const MOST_MUTED: usize = 4096;

pub(crate) struct FileEvents {
    group: Fanotify,
    muted: usize,
}

/// One use of a file.
pub(crate) struct FileEvent(FanotifyEvent);

impl FileEvents {
    /// `None` without `CAP_SYS_ADMIN`, or if the kernel has no fanotify.
    pub(crate) fn watch() -> Option<Self> {
        let flags = InitFlags::FAN_CLASS_NOTIF | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK;
        let file_flags = EventFFlags::O_RDONLY | EventFFlags::O_CLOEXEC | EventFFlags::O_NONBLOCK;
        let group = Fanotify::init(flags, file_flags).ok()?;

        let whole_file_system = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_FILESYSTEM;
        let uses = MaskFlags::FAN_OPEN | MaskFlags::FAN_CLOSE_WRITE | MaskFlags::FAN_ONDIR;
        for mount in mirror::mounts_of("self").ok()?.iter().filter(|mount| is_local(mount)) {
            // One that cannot be marked does not spoil the others.
            let _ = group.mark(whole_file_system, uses, AT_FDCWD, Some(&mount.path));
        }
        Some(Self { group, muted: 0 })
    }

    /// The next events, as soon as there are any. Empty if none comes within this time.
    pub(crate) fn next(&self, longest_wait: Duration) -> Vec<FileEvent> {
        let timeout = Timespec::try_from(longest_wait).unwrap_or_default();
        let _ = poll(&mut [PollFd::new(&self.group, PollFlags::IN)], Some(&timeout));

        self.group.read_events().unwrap_or_default().into_iter().map(FileEvent).collect()
    }

    /// Asks the kernel to no longer report it when this file is opened, by any process, until it is changed. A write is
    /// still reported.
    pub(crate) fn mute(&mut self, event: &FileEvent) {
        let Some(file) = event.0.fd() else { return };
        if self.muted == MOST_MUTED {
            let _ = self.group.mark(MarkFlags::FAN_MARK_FLUSH, MaskFlags::empty(), AT_FDCWD, Some("/"));
            self.muted = 0;
        }

        let flags = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_IGNORED_MASK;
        // If it fails, the file is only reported again.
        let _ = self.group.mark(flags, MaskFlags::FAN_OPEN, file, None::<&Path>);
        self.muted += 1;
    }
}

impl FileEvent {
    pub(crate) fn pid(&self) -> i32 {
        self.0.pid()
    }

    pub(crate) fn is_write(&self) -> bool {
        self.0.mask().contains(MaskFlags::FAN_CLOSE_WRITE)
    }

    pub(crate) fn is_of_directory(&self) -> bool {
        self.metadata().is_some_and(|file| file.is_dir())
    }

    /// It stands for events that the kernel has dropped, because they were not read in time.
    pub(crate) fn is_overflow(&self) -> bool {
        self.0.mask().contains(MaskFlags::FAN_Q_OVERFLOW)
    }

    /// The path that the file has now, for the process that has used it.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        Path::new("/proc/self/fd").join(self.0.fd()?.as_raw_fd().to_string()).read_link().ok()
    }

    pub(crate) fn metadata(&self) -> Option<std::fs::Metadata> {
        File::from(self.0.fd()?.try_clone_to_owned().ok()?).metadata().ok()
    }
}
