//! The handle of a running child.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open};
use tokio::net::unix::pipe;
use tokio::sync::watch;

use crate::boottime::Boottime;
use crate::error::{Error, failed};
use crate::exit::{Exit, Why};
use crate::monitor::{self, ChildState, GuardConnection, GuardMonitor};
use crate::protocol::{GuardCommand, Status};
use crate::spec::{PreparedLaunch, Spec, new_mark};
use crate::{ENTERED, GUARD_NAME, GUARD_VARIABLE, channel, reaper, sys};

/// A child under its guard. When dropped, it is killed immediately with all its descendants.
#[derive(Debug)]
pub struct Child {
    connection: Arc<GuardConnection>,
    state: watch::Receiver<ChildState>,
    guard: Pid,
    pid: i32,
    inputs: Vec<(i32, pipe::Sender)>,
    outputs: Vec<(i32, pipe::Receiver)>,
}

impl Child {
    /// The child's pid, which is also its process group and session id. It may be reused after the child
    /// exits.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The guard's process id.
    pub fn guard_pid(&self) -> i32 {
        self.guard.as_raw_nonzero().get()
    }

    /// The pipe to its stdin, when [`crate::Io::Pipe`] was requested. Only the first call returns it.
    pub fn stdin(&mut self) -> Option<pipe::Sender> {
        self.input(0)
    }

    /// The pipe from its stdout, when [`crate::Io::Pipe`] was requested. Only the first call returns it.
    pub fn stdout(&mut self) -> Option<pipe::Receiver> {
        self.output(1)
    }

    /// The pipe from its stderr, when [`crate::Io::Pipe`] was requested. Only the first call returns it.
    pub fn stderr(&mut self) -> Option<pipe::Receiver> {
        self.output(2)
    }

    /// The pipe that the child reads at this descriptor. Only the first call returns it.
    pub fn input(&mut self, number: i32) -> Option<pipe::Sender> {
        let at = self.inputs.iter().position(|(of, _)| *of == number)?;
        Some(self.inputs.swap_remove(at).1)
    }

    /// The pipe that the child writes at this descriptor. Only the first call returns it.
    pub fn output(&mut self, number: i32) -> Option<pipe::Receiver> {
        let at = self.outputs.iter().position(|(of, _)| *of == number)?;
        Some(self.outputs.swap_remove(at).1)
    }

    /// Moves the deadline, to a later or an earlier instant. Never blocks; cheap enough for any rate of
    /// renewal. A child that was already sent SIGTERM is still stopped. The guard confirms each deadline. If
    /// it stays silent past the last one that it confirmed, it is killed, and the child with it
    /// ([`Why::GuardLost`]).
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] when the guard has ended; [`Error::Unresponsive`] when it does not read, as when it is frozen.
    pub fn rearm(&self, kill_at: Boottime) -> Result<(), Error> {
        // Before sending: the guard's answer may arrive first.
        self.connection.requested_deadline.store(kill_at.as_nanos(), Ordering::Relaxed);
        self.connection.send(GuardCommand::Rearm(kill_at))
    }

    /// Sends a signal to the child itself, not to its group.
    ///
    /// # Errors
    ///
    /// [`Error::Signal`] for an invalid number (real-time signals are not forwarded), otherwise the same as
    /// [`Self::rearm`].
    pub fn signal(&self, number: i32) -> Result<(), Error> {
        Signal::from_named_raw(number).ok_or(Error::Signal(number))?;
        self.connection.send(GuardCommand::Signal(number))
    }

    /// Starts a graceful stop: SIGTERM (and SIGCONT) to its group now, then SIGKILL to all descendants after
    /// the grace period, or at the deadline if that is earlier. [`Self::wait`] returns when that is done.
    ///
    /// # Errors
    ///
    /// Same as [`Self::rearm`].
    pub fn stop(&self) -> Result<(), Error> {
        self.connection.send(GuardCommand::Stop)
    }

    /// Starts killing it and all its descendants, without a grace period.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] when the guard has exited. An unresponsive guard is killed, and the child with it.
    pub fn kill(&self) -> Result<(), Error> {
        match self.connection.send(GuardCommand::Kill) {
            Err(Error::Unresponsive) => {
                self.connection.kill_guard();
                Ok(())
            }
            sent => sent,
        }
    }

    /// Whether it has been sent a signal to end, or has ended.
    pub fn is_stopping(&self) -> bool {
        !matches!(*self.state.borrow(), ChildState::Starting | ChildState::Running(_))
    }

    /// Waits until [`Self::is_stopping`]. Cancel-safe.
    pub async fn stopping(&self) {
        let mut state = self.state.clone();
        // An error means that the monitor is gone, and with it the child.
        let _ = state.wait_for(|state| !matches!(state, ChildState::Starting | ChildState::Running(_))).await;
    }

    /// Waits until the child and all its descendants are dead and the guard has exited, which closes the
    /// descriptors that it kept. Cancel-safe.
    ///
    /// Has no timeout: a process that is stuck in the kernel, or that this user may not kill, blocks it. That
    /// is logged.
    pub async fn wait(&self) -> Exit {
        let mut state = self.state.clone();
        let ended = state.wait_for(|state| matches!(state, ChildState::Ended(_))).await;
        match ended.as_deref() {
            Ok(ChildState::Ended(exit)) => *exit,
            // The runtime is shutting down and dropped the monitor. To the guard, the runner is gone.
            _ => Exit { status: Status::Unknown, why: Why::Stopped, orphans: 0 },
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.kill();
    }
}

impl Spec {
    /// Starts the child under its own guard: SIGTERM at `kill_at` minus the grace period, SIGKILL at
    /// `kill_at`, unless [`Child::rearm`] moves the deadline first. Returns once the command is running.
    /// Dropping the future earlier leaves no process behind.
    ///
    /// # Errors
    ///
    /// When the child could not be started. No process is left then, and the guard holds no descriptor.
    pub async fn spawn(&self, kill_at: Boottime) -> Result<Child, Error> {
        let program = || self.program().display().to_string();
        if !ENTERED.load(Ordering::Relaxed) {
            return Err(Error::NotEntered);
        }
        if let Some(what) = self.problem() {
            return Err(Error::Spec { program: program(), what });
        }
        let mark = new_mark();
        let mut child =
            start(self, kill_at, mark).map_err(|source| Error::NoGuard { program: program(), source })?;
        let mut state = child.state.clone();
        let started = state.wait_for(|state| !matches!(state, ChildState::Starting)).await;
        match started.as_deref() {
            Ok(ChildState::Running(pid) | ChildState::Stopping(pid)) => child.pid = *pid,
            // It ended before this task was woken.
            Ok(ChildState::Ended(_)) => {}
            Ok(ChildState::Failed(step, number)) => {
                return Err(failed(*step, *number, self.program(), self.working_directory()));
            }
            _ => return Err(Error::GuardLost { program: program() }),
        }
        Ok(child)
    }
}

fn start(spec: &Spec, kill_at: Boottime, mark: String) -> io::Result<Child> {
    let PreparedLaunch { plan, given, inputs, outputs } = spec.prepare(kill_at, &mark)?;
    let (ours, theirs) = channel::pair()?;
    let mut descriptors = vec![plan.as_fd()];
    descriptors.extend(given.iter().map(AsFd::as_fd));
    descriptors.extend(spec.kept());
    // Sent before the guard starts, so that the guard never waits for it.
    let count = u8::try_from(descriptors.len()).map_err(io::Error::other)?;
    channel::send(ours.as_fd(), &[count], &descriptors)?;
    let inputs = inputs.into_iter().map(|(number, fd)| Ok((number, pipe::Sender::from_owned_fd(fd)?)));
    let inputs = inputs.collect::<io::Result<_>>()?;
    let outputs = outputs.into_iter().map(|(number, fd)| Ok((number, pipe::Receiver::from_owned_fd(fd)?)));
    let outputs = outputs.collect::<io::Result<_>>()?;
    let socket = sys::register_readable(ours)?;

    let mut command = Command::new("/proc/self/exe");
    command.arg0(GUARD_NAME).env(GUARD_VARIABLE, "1").process_group(0);
    command.stdin(Stdio::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
    let mut guard = reaper::start_guard(&mut command)?;
    let pid = Pid::from_child(&guard);
    let held = pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from).and_then(sys::register_readable);
    let held = held.inspect_err(|_| {
        // Anything that the guard started dies with it. `reap_guard` cannot block on a killed process.
        let _ = guard.kill();
        reaper::reap_guard(&mut guard);
    })?;
    let connection = Arc::new(GuardConnection {
        socket,
        guard: held,
        requested_deadline: AtomicU64::new(kill_at.as_nanos()),
    });
    let (state_sender, state) = watch::channel(ChildState::Starting);
    let monitor = GuardMonitor {
        connection: connection.clone(),
        guard,
        mark,
        fence: spec.fence.clone(),
        state: state_sender,
        confirmed_deadline: kill_at,
        confirmed_at: Boottime::now(),
        grace: spec.grace,
        pid: 0,
        killing: false,
        end: None,
    };
    tokio::spawn(monitor::run(monitor));
    Ok(Child { connection, state, guard: pid, pid: 0, inputs, outputs })
}
