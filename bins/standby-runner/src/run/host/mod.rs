//! The service as this machine has it: its directories, ports and processes.
//!
//! Nothing here knows the group or the role of the machine.

pub(super) mod bare;
pub(super) mod entrances;
pub(super) mod file_events;
pub(super) mod fingerprints;
pub(super) mod gaps;
pub(super) mod installation;
pub(super) mod mount_point;
pub(super) mod processes;
pub(super) mod readiness;
pub(super) mod touched;
pub(super) mod users;
