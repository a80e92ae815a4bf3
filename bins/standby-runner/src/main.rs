//! standby-runner: runs one copy of any service, and keeps its files on several machines.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The guard, the driver and the watchdog are this program, started again. In their processes, these calls never return.
    supervise::enter();
    installed::enter();
    standby_runner::mount_watchdog::enter();
    daemon::main(&standby_runner::settings::PROGRAM, standby_runner::app::run)
}
