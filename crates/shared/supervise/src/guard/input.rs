//! What the runner passes to the guard, and what the guard does with the kept descriptors at its end.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::launch_plan::{LaunchPlan, MAX_PLAN_BYTES};
use crate::{GUARD_NAME, GUARD_VARIABLE, channel, sys};

pub(super) struct GuardInput {
    pub(super) control: OwnedFd,
    pub(super) plan: LaunchPlan,
    pub(super) descriptors: Vec<OwnedFd>,
    /// Only held open. They close when the guard ends, after the child and all descendants.
    pub(super) kept: Vec<OwnedFd>,
}

/// Reads what the runner wrote to the socket before it started this process.
pub(super) fn receive_input() -> io::Result<GuardInput> {
    let control = rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?;
    let (message, mut descriptors) = channel::receive(control.as_fd(), true)?;
    // The kernel drops descriptors beyond this process's limit, and a lock must not be lost silently.
    if message != [u8::try_from(descriptors.len()).unwrap_or_default()] || descriptors.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut bytes = Vec::new();
    let file = std::fs::File::from(descriptors.remove(0));
    io::Read::read_to_end(&mut io::Read::take(file, MAX_PLAN_BYTES as u64), &mut bytes)?;
    let plan = LaunchPlan::decode(&bytes).ok_or(io::ErrorKind::InvalidData)?;
    if plan.targets.len() > descriptors.len() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let kept = descriptors.split_off(plan.targets.len());
    Ok(GuardInput { control, plan, descriptors, kept })
}

/// Frees the locks, because a runner that missed the deadline may be suspended and keep its copies open.
pub(super) fn free_locks(plan: &LaunchPlan, kept: &[OwnedFd]) {
    let count = usize::try_from(plan.locks_to_free).unwrap_or(usize::MAX).min(kept.len());
    for lock in &kept[kept.len() - count..] {
        // Fails only if it is not locked.
        let _ = rustix::fs::flock(lock, rustix::fs::FlockOperation::NonBlockingUnlock);
    }
}

/// Replaces this process by the executor, if the plan has one. Returns only if it has none, or on failure.
pub(super) fn become_executor(plan: &LaunchPlan, kept: Vec<OwnedFd>) -> io::Result<()> {
    let (Some(role), Some(will)) = (&plan.executor_role, kept.into_iter().next()) else { return Ok(()) };

    sys::block_signals(false)?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0(GUARD_NAME).arg(role).env_remove(GUARD_VARIABLE).stdin(will);
    Err(command.exec())
}
