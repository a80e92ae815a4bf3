//! A small process that aborts the mount if the runner is killed.
//!
//! Usually the kernel does that, when the runner's descriptors close. But a thread that corrects the kernel's cache may
//! be waiting for a call which a dead thread should have answered. It cannot be killed, and keeps the descriptors open.

use std::ffi::CStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::parent_id;
use std::time::Duration;

use mirror::Mount;
use proc_info::Process;

use crate::helper::Helper;

const NAME: &CStr = c"mount-watchdog";
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The watchdog is this program, started again. In its process, this call never returns.
pub fn enter() {
    let Some(runner) = Helper::runner_of(NAME) else { return };

    while parent_id() == runner && !has_main_thread_ended(runner) {
        std::thread::sleep(LOOK_EVERY);
    }
    let aborted = mirror::abort_mount(io::stdin().as_fd());
    std::process::exit(aborted.is_err().into());
}

/// True for a process that was killed, even if one of its other threads cannot end.
pub(crate) fn has_main_thread_ended(pid: u32) -> bool {
    Process::Pid(pid.cast_signed()).stat().is_some_and(|stat| stat.state == 'Z')
}

/// Dropping the helper leaves the mount alone.
pub(crate) fn start(mount: &Mount) -> io::Result<Helper> {
    Helper::start(NAME, mount.open_top()?)
}
