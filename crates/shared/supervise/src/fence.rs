//! Ends the processes that systemd or a container engine runs for the child. They are not its descendants.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::boottime::Boottime;
use crate::{GUARD_VARIABLE, sys};

const STOP_COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The means to end a service that a manager runs for the child. The guard opens the fence just before it starts the
/// child. A child has not ended until its fence is closed again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fence {
    /// A file that exists only while the fence is open. The service must be unable to start without it.
    pub permit: Option<PathBuf>,
    /// The cgroup of the service's processes. Killing them there needs no help from a manager that may hang.
    pub cgroup: Option<PathBuf>,
    /// Tells the manager that the service is to stay down, and so cancels a start that is under way. Without a
    /// cgroup, this command is all that stops the service.
    pub stop_command: Vec<OsString>,
    /// Leaves the service running if the child exits on its own, as a job does that only launches something.
    pub spares_after_exit: bool,
}

impl Fence {
    pub(crate) fn open(&self) -> io::Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| fs::write(permit, ""))
    }

    /// Removes the permit, and sends SIGKILL to all processes of the cgroup. True if it has none.
    pub(crate) fn kill(&self) -> bool {
        if let Some(permit) = &self.permit {
            // It is gone after the first round.
            let _ = fs::remove_file(permit);
        }
        let Some(cgroup) = &self.cgroup else { return true };

        // The manager may not have made the cgroup yet, or has removed it.
        let _ = fs::write(cgroup.join("cgroup.kill"), "1");
        match fs::read_to_string(cgroup.join("cgroup.events")) {
            Ok(events) => events.lines().any(|line| line == "populated 0"),
            Err(_) => !cgroup.exists(),
        }
    }

    /// Closes a fence whose guard is gone, and returns whether the stop command succeeded. It blocks for as long as a
    /// process of the cgroup is stuck in the kernel.
    pub fn close(&self) -> bool {
        let mut closing = Closing::new(self.clone());
        loop {
            if let Some(has_stopped) = closing.advance() {
                return has_stopped;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Closes a fence in steps that do not wait.
pub(crate) struct Closing {
    pub(crate) fence: Fence,
    stop_command: StopCommand,
}

enum StopCommand {
    NotStarted,
    Running { process: Child, until: Boottime },
    Ended { succeeded: bool },
}

impl Closing {
    pub(crate) fn new(fence: Fence) -> Self {
        Self { fence, stop_command: StopCommand::NotStarted }
    }

    /// Call it only when the child is dead, so that nothing asks the manager for another start. Once the fence is
    /// closed, it returns whether the stop command succeeded.
    pub(crate) fn advance(&mut self) -> Option<bool> {
        // Until the manager has heard of the stop, it may begin the next step of a start in the empty cgroup. So
        // only a cgroup that is empty after the stop command counts.
        let outcome = self.poll_stop_command();
        let is_empty = self.fence.kill();
        outcome.filter(|_| is_empty)
    }

    fn poll_stop_command(&mut self) -> Option<bool> {
        let succeeded = match &mut self.stop_command {
            StopCommand::Ended { succeeded } => *succeeded,
            StopCommand::NotStarted if self.fence.stop_command.is_empty() => true,
            StopCommand::NotStarted => {
                self.fence.kill();
                self.stop_command = start(&self.fence.stop_command);
                return None;
            }
            StopCommand::Running { process, until } => match process.try_wait() {
                Ok(Some(status)) => status.success(),
                Ok(None) if Boottime::now() < *until => return None,
                Ok(None) => {
                    let _ = kill_process_group(Pid::from_child(process), Signal::KILL);
                    let _ = process.wait();
                    false
                }
                Err(_) => false,
            },
        };

        self.stop_command = StopCommand::Ended { succeeded };
        Some(succeeded)
    }
}

fn start(words: &[OsString]) -> StopCommand {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).process_group(0);
    // systemctl would report to the runner's unit in the runner's place.
    command.env_remove(GUARD_VARIABLE).env_remove("NOTIFY_SOCKET");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    sys::unblock_signals_of(&mut command);

    match command.spawn() {
        Ok(process) => StopCommand::Running { process, until: Boottime::now() + STOP_COMMAND_TIMEOUT },
        Err(_) => StopCommand::Ended { succeeded: false },
    }
}
