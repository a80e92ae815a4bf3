//! Starts the child: fork, setup, exec.
//!
//! Not `std::process::Command::spawn`: that waits until exec is done, and exec may wait for a file system that
//! hangs, while the guard has to keep its deadline.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, Resource, Rlimit, Signal, getpid, getppid, getrlimit, setrlimit, setsid};

use super::{hiding, privileges};
use crate::launch_plan::LaunchPlan;
use crate::protocol::{StartStep, encode_start_failure};
use crate::sys;

/// Exit code of the forked process when exec failed. The reason goes through the pipe.
const FAILED: i32 = 127;

pub(super) struct Launched {
    pub(super) pid: Pid,
    /// Closes at exec; carries a report when the start failed. Never blocks.
    pub(super) outcome: OwnedFd,
}

/// Starts the child. Does not wait for exec.
pub(super) fn launch(plan: &LaunchPlan, descriptors: Vec<OwnedFd>) -> io::Result<Launched> {
    let (outcome, failure_writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    // Move it above the descriptor numbers that the child gets.
    let above = plan.targets.iter().max().map_or(3, |highest| highest + 1).max(3);
    let failure_writer = rustix::io::fcntl_dupfd_cloexec(&failure_writer, above)?;
    let guard = getpid();
    match sys::fork()? {
        Some(pid) => Ok(Launched { pid, outcome }),
        None => {
            let (step, error) = become_child(plan, &descriptors, above, guard);
            let report = encode_start_failure(step, error.raw_os_error().unwrap_or(libc::EINVAL));
            let _ = rustix::io::write(&failure_writer, &report);
            sys::exit_now(FAILED)
        }
    }
}

/// Runs in the forked process. Returns only on failure.
fn become_child(
    plan: &LaunchPlan,
    descriptors: &[OwnedFd],
    above: i32,
    guard: Pid,
) -> (StartStep, io::Error) {
    if let Err(error) = plan.fence.open() {
        return (StartStep::Setup, error);
    }
    if let Some(file) = &plan.hidden_file {
        hiding::hide(file.as_ref());
    }
    // Before the rest, because a change of user clears the parent-death signal.
    if let Err(error) = privileges::reduce(plan) {
        return (StartStep::Privileges, error.into());
    }
    if let Err(error) = prepare(plan, descriptors, above, guard) {
        return (StartStep::Setup, error);
    }
    if let Some(directory) = &plan.directory
        && let Err(error) = rustix::process::chdir(directory)
    {
        return (StartStep::Directory, error.into());
    }
    let mut command = Command::new(&plan.program);
    command.args(&plan.args).env_clear().envs(plan.env.iter().map(|(key, value)| (key, value)));
    (StartStep::Exec, command.exec())
}

fn prepare(plan: &LaunchPlan, descriptors: &[OwnedFd], above: i32, guard: Pid) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // If the guard died before that call, the signal never comes.
    if getppid() != Some(guard) {
        sys::exit_now(FAILED);
    }
    // Its own session and group, so that signals to the runner's terminal or group do not reach the child.
    setsid()?;
    // First move all above the numbers that are needed, then place each.
    let move_up = |fd| rustix::io::fcntl_dupfd_cloexec(fd, above);
    let moved: Vec<OwnedFd> = descriptors.iter().map(move_up).collect::<Result<_, _>>()?;
    for (fd, number) in moved.iter().zip(&plan.targets) {
        sys::place(fd.as_fd(), *number)?;
    }
    if plan.open_files.is_some() {
        let limit = Rlimit { current: plan.open_files, ..getrlimit(Resource::Nofile) };
        setrlimit(Resource::Nofile, limit)?;
    }
    // Undo the daemon's own setting, which the child would inherit. Old kernels do not support it.
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    sys::block_signals(false)
}
