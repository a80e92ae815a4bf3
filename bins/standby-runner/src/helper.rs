//! A small process that cleans up if the runner is killed. It is this program, started again under another name.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// Has the process id of the runner.
const VARIABLE: &str = "MUSTER_HELPER_OF";

/// Dropping it ends the process.
pub(crate) struct Helper(Child);

impl Helper {
    /// The helper gets what it looks after as its standard input.
    pub(crate) fn start(name: &CStr, subject: OwnedFd) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(OsStr::from_bytes(name.to_bytes())).current_dir("/");
        command.env_clear().env(VARIABLE, std::process::id().to_string());
        command.stdin(subject).stdout(Stdio::null()).stderr(Stdio::null());
        // A signal to the runner's group must not reach it.
        command.process_group(0).spawn().map(Self)
    }

    /// The id of the runner, if this process is the helper of this name.
    pub(crate) fn runner_of(name: &CStr) -> Option<u32> {
        let runner = std::env::var(VARIABLE).ok()?.parse().ok()?;
        if std::env::args_os().next()?.as_bytes() != name.to_bytes() {
            return None;
        }

        let _ = rustix::thread::set_name(name);
        Some(runner)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // If it has ended and the runner is PID 1, it was reaped as an orphan, and its id may be another's.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
}
