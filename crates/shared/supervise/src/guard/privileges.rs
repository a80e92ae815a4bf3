//! Drops the child's privileges between fork and exec, where its one thread is the whole process.

use rustix::io::{Errno, Result};
use rustix::process::{Gid, Uid, getgid, getuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use crate::launch_plan::{Credentials, LaunchPlan};

const NONE: CapabilitySet = CapabilitySet::empty();

pub(super) fn reduce(plan: &LaunchPlan) -> Result<()> {
    match &plan.credentials {
        Some(credentials) => become_user(credentials),
        // The kernel keeps a capability ambient only while it is inheritable.
        None if plan.clear_ambient => thread::set_capabilities(
            None,
            CapabilitySets { inheritable: NONE, ..thread::capabilities(None)? },
        ),
        None => Ok(()),
    }
}

fn become_user(credentials: &Credentials) -> Result<()> {
    let (uid, gid) = (Uid::from_raw(credentials.uid), Gid::from_raw(credentials.gid));
    // The guard has the same capabilities, and must be able to kill the child at the deadline.
    if uid != getuid() && !thread::capabilities(None)?.effective.contains(CapabilitySet::KILL) {
        return Err(Errno::PERM);
    }
    let groups: Vec<Gid> = credentials.groups.iter().copied().map(Gid::from_raw).collect();
    match thread::set_thread_groups(&groups) {
        // An unprivileged runner may name its own user.
        Err(Errno::PERM) if (uid, gid) == (getuid(), getgid()) => {}
        set => set?,
    }
    thread::set_thread_res_gid(gid, gid, gid)?;
    thread::set_thread_res_uid(uid, uid, uid)?;
    if uid.is_root() {
        // Otherwise exec gives root all capabilities back.
        thread::set_no_new_privs(true)?;
    }
    // The kernel drops them by itself only on a change from root.
    thread::set_capabilities(None, CapabilitySets { effective: NONE, permitted: NONE, inheritable: NONE })
}
