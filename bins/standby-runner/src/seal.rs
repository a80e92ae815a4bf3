//! Keeps other programs from changing a copy, such as a job that deletes old files wherever it finds them.
//!
//! The directory is mounted read-only over itself. The runner has opened it before, and so still writes to it. A mount
//! outlives its process, so a helper lifts the seal when the runner is killed.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::parent_id;
use std::path::Path;

use daemon::state_dir::StateDir;
use mirror::{MountInfo, mounts_of};
use nix::sys::signal::{SigSet, Signal};
use rustix::fs::CWD;
use rustix::mount::{self, MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags};

use crate::helper::Helper;

const NAME: &CStr = c"seal-watchdog";
/// Tells a state directory from any other.
const FORMAT_FILE: &str = "standby-runner.format";

/// The helper is this program, started again. In its process, this call never returns.
pub fn enter() {
    let Some(runner) = Helper::runner_of(NAME) else { return };

    // This signal comes even before the runner has ended, so that a script can delete the directory right away.
    let signals = SigSet::from(Signal::SIGUSR1);
    let _ = signals.thread_block();
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::USR1));
    if parent_id() == runner {
        let _ = signals.wait();
    }

    std::process::exit(lift_from(io::stdin()).is_err().into());
}

/// Lifts the seals of all runners that were killed together with their helpers, as systemd does it.
pub fn lift_abandoned() {
    let table = mounts_of("self").unwrap_or_default();
    for seal in table.iter().filter(|mount| is_seal(mount, &table)) {
        let is_of_copy = seal.path.with_file_name(FORMAT_FILE).exists();
        if is_of_copy && seal.path.parent().is_some_and(|state_dir| StateDir::open(state_dir).is_ok()) {
            let _ = lift(&seal.path);
        }
    }
}

/// Dropping it lifts the seal.
pub(crate) struct Seal {
    /// The directory below the seal.
    data: File,
    _helper: Helper,
}

impl Seal {
    /// Takes the right to mount. Call it on the main thread, since the helper takes the end of its caller for that of
    /// the runner.
    pub(crate) fn apply(data: &Path) -> io::Result<Self> {
        let directory = File::open(data)?;
        let seal = Self { _helper: Helper::start(NAME, directory.try_clone()?.into())?, data: directory };

        mount::mount_bind(data, data)?;
        let flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
        let clone = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let read_only =
            mount::mount_remount(data, flags, "").and_then(|()| mount::open_tree(CWD, data, clone));

        // Other namespaces, such as those of sandboxed units, get a mount only as it is when it is attached.
        mount::unmount(data, UnmountFlags::DETACH)?;
        let place = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
        mount::move_mount(read_only?, "", CWD, data, place)?;
        Ok(seal)
    }
}

impl Drop for Seal {
    fn drop(&mut self) {
        if let Err(error) = lift_from(&self.data) {
            tracing::warn!(%error, "the copy stays read-only: unmount `data` in the state directory");
        }
    }
}

/// The state directory may have been moved since this was opened.
fn lift_from(directory: impl AsFd) -> io::Result<()> {
    lift(&std::fs::read_link(format!("/proc/self/fd/{}", directory.as_fd().as_raw_fd()))?)
}

/// Does nothing if the directory has no seal.
pub(crate) fn lift(data: &Path) -> io::Result<()> {
    let data = data.canonicalize()?;
    let table = mounts_of("self")?;
    if table.iter().any(|mount| mount.path == data && is_seal(mount, &table)) {
        mount::unmount(&data, UnmountFlags::DETACH)?;
    }
    Ok(())
}

/// A read-only mount of a directory over itself.
fn is_seal(mount: &MountInfo, table: &[MountInfo]) -> bool {
    let Some(base) = table.iter().find(|base| base.id == mount.parent) else { return false };
    let covered = mount.path.strip_prefix(&base.path).map(|within| base.root.join(within));

    let shows_what_it_covers =
        mount.device == base.device && covered.is_ok_and(|covered| covered == mount.root);
    mount.is_read_only && shows_what_it_covers
}
