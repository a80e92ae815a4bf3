//! standby-runner: runs one copy of any service, and keeps its files on several machines.

use std::process::ExitCode;

use standby_runner::installer;
use standby_runner::settings::PROGRAM;

fn main() -> ExitCode {
    // The guard, the driver and the other helpers are this program, started again. In their processes, these calls never return.
    supervise::enter();
    managed_service::enter();
    standby_runner::mount_watchdog::enter();
    standby_runner::stage::enter();

    // The installer's commands do not need the settings that all others do.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|word| installer::SUBCOMMANDS.iter().any(|known| word == *known))
    {
        return daemon::main(&PROGRAM, installer::run);
    }
    daemon::main(&PROGRAM, standby_runner::app::run)
}
