//! The service as this machine has it: its directories, ports and processes.
//!
//! Nothing here knows the group or the role of the machine.

pub(super) mod bare;
pub(super) mod entrances;
pub(super) mod file_events;
pub(super) mod installation;
pub(super) mod mount_point;
pub(super) mod openers;
pub(super) mod private_port;
pub(super) mod processes;
pub(super) mod readiness;
pub(super) mod users;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Also returns the processor time that this work has taken on this thread.
pub(super) fn processor_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = used();
    let result = work();
    (result, used() - before)
}
