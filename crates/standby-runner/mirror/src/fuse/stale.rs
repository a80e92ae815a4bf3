//! Mounts whose process has died, or cannot die.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::process::Command;

use rustix::fs::{self, AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};

use super::table::mounts;

/// A descriptor of what is mounted at a path. Opening it makes no call to the mount.
pub(super) fn open_top(path: &Path) -> io::Result<OwnedFd> {
    Ok(fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

fn alias(top: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", top.as_raw_fd())
}

/// Fails all present and future calls to a mount, which frees every thread that waits for one. The mount stays, so
/// that nothing writes to the directory below it.
pub fn abort_mount(top: BorrowedFd<'_>) -> io::Result<()> {
    // The kernel aborts first, and then finds the mount busy because of this descriptor.
    if matches!(unmount(alias(top), UnmountFlags::FORCE), Ok(()) | Err(Errno::BUSY)) {
        return Ok(());
    }

    // This way needs no privileges, but containers lack it.
    let found = fs::statx(top, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    std::fs::write(format!("/sys/fs/fuse/connections/{}/abort", found.stx_dev_minor), "1")
}

/// Aborts the mount at `path`, if there is one whose name has this prefix. Returns whether there was.
pub fn abort_mount_at(path: &Path, name_prefix: &str) -> io::Result<bool> {
    let Ok(top) = open_top(path) else { return Ok(false) };
    let real_path = std::fs::read_link(alias(top.as_fd()))?;

    let is_ours = mounts()?
        .iter()
        .any(|(name, at)| *at == real_path && name.to_string_lossy().starts_with(name_prefix));
    if is_ours {
        abort_mount(top.as_fd())?;
    }
    Ok(is_ours)
}

/// Removes a mount whose process has died, and returns whether there was one.
pub fn remove_stale_mount(path: &Path) -> io::Result<bool> {
    // Unlike `stat`, this is never answered from the kernel's cache.
    if !matches!(fs::statfs(path), Err(Errno::NOTCONN)) {
        return Ok(false);
    }
    if let Err(error) = unmount(path, UnmountFlags::DETACH) {
        let helper = Command::new("fusermount3").args(["-u", "-z", "--"]).arg(path).output();
        helper.ok().filter(|done| done.status.success()).ok_or(error)?;
    }
    Ok(true)
}
