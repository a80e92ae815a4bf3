//! A small process that aborts the mount if the runner is killed.
//!
//! Usually the kernel does that, when the runner's descriptors close. But a thread that corrects the kernel's cache may
//! be waiting for a call which a dead thread should have answered. It cannot be killed, and keeps the descriptors open.

use std::ffi::CStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use mirror::Mount;

const NAME: &CStr = c"mount-watchdog";
/// Has the process id of the runner.
const VARIABLE: &str = "MUSTER_MOUNT_WATCHDOG";
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The watchdog is this program, started again. In its process, this call never returns.
pub fn enter() {
    let Some(runner) = std::env::var(VARIABLE).ok().and_then(|pid| pid.parse().ok()) else { return };
    let _ = rustix::thread::set_name(NAME);

    while parent_id() == runner && !has_main_thread_ended(runner) {
        std::thread::sleep(LOOK_EVERY);
    }
    let aborted = mirror::abort_mount(io::stdin().as_fd());
    std::process::exit(aborted.is_err().into());
}

/// True for a process that was killed, even if one of its other threads cannot end.
pub(crate) fn has_main_thread_ended(pid: u32) -> bool {
    let status = std::fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    String::from_utf8_lossy(&status).lines().any(|line| line.starts_with("State:\tZ"))
}

/// Dropping it ends the process, and leaves the mount alone.
pub(crate) struct MountWatchdog(Child);

impl MountWatchdog {
    pub(crate) fn start(mount: &Mount) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(&*NAME.to_string_lossy()).current_dir("/");
        command.env_clear().env(VARIABLE, std::process::id().to_string());
        command.stdin(mount.open_top()?).stdout(Stdio::null()).stderr(Stdio::null());
        // A signal to the runner's group must not reach it.
        command.process_group(0).spawn().map(Self)
    }
}

impl Drop for MountWatchdog {
    fn drop(&mut self) {
        // If it has ended and the runner is PID 1, it was reaped as an orphan, and its id may be another's.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
}
