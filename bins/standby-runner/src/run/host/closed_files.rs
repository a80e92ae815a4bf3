//! Notices the files that the service writes and closes at once, such as its settings. A look at its descriptors
//! would miss those.

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, FanotifyEvent, InitFlags, MarkFlags, MaskFlags};

/// The file systems that keep data on this machine. Marking one on the network could block.
const LOCAL: [&str; 9] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "overlay"];

/// Hears of each file that any process of this machine has had open for writing.
pub(crate) struct ClosedFiles(Fanotify);

impl ClosedFiles {
    /// `None` without `CAP_SYS_ADMIN`, or if the kernel has no fanotify.
    pub(crate) fn watch() -> Option<Self> {
        let flags = InitFlags::FAN_CLASS_NOTIF | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK;
        let file_flags = EventFFlags::O_RDONLY | EventFFlags::O_CLOEXEC | EventFFlags::O_NONBLOCK;
        let events = Fanotify::init(flags, file_flags).ok()?;

        let whole_file_system = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_FILESYSTEM;
        for mount in
            mirror::mounts_of("self").ok()?.iter().filter(|mount| LOCAL.contains(&mount.kind.as_str()))
        {
            // One that cannot be marked does not spoil the others.
            let _ = events.mark(whole_file_system, MaskFlags::FAN_CLOSE_WRITE, AT_FDCWD, Some(&mount.path));
        }
        Some(Self(events))
    }

    /// Some of the files since the last call, each with its writer, and by the path that it has for that process. The
    /// kernel drops what is not read in time, which bounds the cost on a busy machine.
    pub(crate) fn next(&self) -> Vec<(i32, PathBuf)> {
        let own = std::process::id().cast_signed();
        let events = self.0.read_events().unwrap_or_default();

        events
            .iter()
            .filter(|event| event.pid() != own)
            .filter_map(|event| Some((event.pid(), path_of(event)?)))
            .collect()
    }
}

fn path_of(event: &FanotifyEvent) -> Option<PathBuf> {
    Path::new("/proc/self/fd").join(event.fd()?.as_raw_fd().to_string()).read_link().ok()
}
