//! Makes a change with other ids than root's. Only the calling thread is affected.
//!
//! The thread keeps its capabilities, because the kernel has already checked the service's rights at the mount.
//! Without those capabilities, the change is made with the thread's own ids.

use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use rustix::fs::Mode;
use rustix::process::umask;
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

use crate::change::Operation;
use crate::cost::cost;

const NOBODY: u32 = 65534;
const NEEDED: CapabilitySet =
    CapabilitySet::SETUID.union(CapabilitySet::DAC_OVERRIDE).union(CapabilitySet::FOWNER);

/// Runs `apply`, which carries out this operation, as an ordinary user.
///
/// - A new file has its owner and its mode from the first moment. Correcting them afterwards would let a crash leave
///   a directory that belongs to root.
/// - Nothing takes the blocks that a file system reserves for root, so a service that fills the disk does not stop the
///   whole machine.
pub(crate) fn as_user<T>(operation: &Operation<'_>, apply: impl FnOnce() -> T) -> T {
    match *operation {
        Operation::Create { uid, gid, umask, .. } => {
            with_umask(umask, || with_gid(gid, || with_uid(uid, apply)))
        }
        _ if cost(operation).bytes > 0 => with_uid(NOBODY, apply),
        _ => apply(),
    }
}

fn with_umask<T>(mask: u32, call: impl FnOnce() -> T) -> T {
    // Threads share their umask until they ask for one of their own.
    if unshare(CloneFlags::CLONE_FS).is_err() {
        return call();
    }

    let earlier = umask(Mode::from_raw_mode(mask));
    let result = call();
    umask(earlier);
    result
}

fn with_gid<T>(gid: u32, call: impl FnOnce() -> T) -> T {
    let earlier = setfsgid(Gid::from_raw(gid));
    let result = call();
    setfsgid(earlier);
    result
}

pub(crate) fn with_uid<T>(uid: u32, call: impl FnOnce() -> T) -> T {
    let own = match capabilities(None) {
        Ok(own) if own.effective.contains(NEEDED) => own,
        _ => return call(),
    };

    // Leaving uid 0 drops the capabilities that concern files, so they are raised again. A thread may always do that.
    // SYS_RESOURCE stays off, since it also opens the reserved blocks.
    let earlier = setfsuid(Uid::from_raw(uid));
    let _ = set_capabilities(
        None,
        CapabilitySets { effective: own.effective - CapabilitySet::SYS_RESOURCE, ..own },
    );

    let result = call();

    setfsuid(earlier);
    let _ = set_capabilities(None, own);
    result
}
