//! Hides a file from the child between fork and exec, even if it runs as root or as that file's owner.

use std::io::Write;
use std::path::Path;

use rustix::io::{Errno, Result};
use rustix::mount::{MountFlags, MountPropagationFlags, mount_bind, mount_change, mount_remount};
use rustix::thread::{self, CapabilitySet};

use crate::sys;

/// Where the kernel forbids a mount namespace, the child starts all the same, and its log says what it can read.
pub(super) fn hide(file: &Path) {
    if let Err(error) = cover(file).and_then(|()| close_other_views()) {
        let _ = writeln!(
            std::io::stderr(),
            "cannot hide {} from the command ({error}): run the command as a user who may not read that file",
            file.display()
        );
    }
}

/// Not even root can open a device through a mount that forbids devices.
fn cover(file: &Path) -> Result<()> {
    sys::unshare_mounts()?;
    stop_propagation_above(file)?;

    mount_bind("/dev/null", file)?;
    mount_remount(file, MountFlags::BIND | MountFlags::NODEV | MountFlags::RDONLY, "")
}

/// Keeps the cover from appearing on the host too. Only the mount that has the file is changed, so that all others
/// still pass mounts both ways.
fn stop_propagation_above(file: &Path) -> Result<()> {
    for directory in file.ancestors() {
        match mount_change(directory, MountPropagationFlags::DOWNSTREAM) {
            // It is no mount point.
            Err(Errno::INVAL) => {}
            changed => return changed,
        }
    }
    Err(Errno::INVAL)
}

/// `/proc/PID/root` and `/proc/PID/mem` of the runner would lead around the cover. Without the right to trace others,
/// they are closed for each process that has more capabilities than the child.
fn close_other_views() -> Result<()> {
    let trace = CapabilitySet::SYS_PTRACE;
    // That takes `CAP_SETPCAP`. Under `no_new_privs`, exec gives nothing back without it either.
    if let Err(error) = thread::remove_capability_from_bounding_set(trace)
        && !thread::no_new_privs()?
    {
        return Err(error);
    }

    let mut own = thread::capabilities(None)?;
    for set in [&mut own.effective, &mut own.permitted, &mut own.inheritable] {
        set.remove(trace);
    }
    thread::set_capabilities(None, own)
}
