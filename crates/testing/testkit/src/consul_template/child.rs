//! Runs the `-exec` command as consul-template 0.27 and later do.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A running command.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    /// Whether it runs under a shell, in which case signals go to its whole process group.
    grouped: bool,
}

/// consul-template's own exit code after its command exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended(pub u8);

impl Child {
    /// Runs a multi-word command with `sh -c` in its own process group, and a single word directly.
    pub fn start(line: &str) -> std::io::Result<Self> {
        let grouped = line.split_whitespace().count() > 1;
        let mut command = Command::new(if grouped { "sh" } else { line.trim() });
        if grouped {
            command.arg("-c").arg(line).process_group(0);
        }
        Ok(Self { process: command.spawn()?, grouped })
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.process);
        // It may have exited already.
        let _ = if self.grouped { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
    }

    /// The exit code, or `None` while it is running.
    pub fn ended(&mut self) -> Option<Ended> {
        self.process.try_wait().ok().flatten().map(code)
    }

    /// Sends `signal`, then SIGKILL after `timeout`. Returns the exit code.
    pub fn end(&mut self, signal: Signal, timeout: Duration) -> Ended {
        self.signal(signal);
        let limit = Instant::now() + timeout;
        while Instant::now() < limit {
            if let Some(ended) = self.ended() {
                return ended;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.signal(Signal::KILL);
        self.process.wait().map_or(Ended(127), code)
    }
}

/// A command killed by a signal has exit code -1.
fn code(status: ExitStatus) -> Ended {
    let code = if status.signal().is_some() { -1 } else { status.code().unwrap_or(127) };
    Ended(code.to_le_bytes()[0])
}
