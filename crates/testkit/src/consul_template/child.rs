//! The command of `-exec`, as consul-template 0.27 and later run it.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A running command.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    /// It was given to a shell, and signals go to its whole process group.
    grouped: bool,
}

/// The code that consul-template itself ends with when its command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended(pub u8);

impl Child {
    /// Runs a command of several words by `sh -c`, in a process group of its own; one word as a program.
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
        // It may have ended.
        let _ = if self.grouped { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
    }

    /// How it ended, once it has.
    pub fn ended(&mut self) -> Option<Ended> {
        self.process.try_wait().ok().flatten().map(code)
    }

    /// Asks it to end, kills it when it takes longer than that, and gives how it ended.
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

/// A command that a signal has ended counts as -1.
fn code(status: ExitStatus) -> Ended {
    let code = if status.signal().is_some() { -1 } else { status.code().unwrap_or(127) };
    Ended(code.to_le_bytes()[0])
}
