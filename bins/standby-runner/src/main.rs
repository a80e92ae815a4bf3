//! standby-runner: runs one copy of any service, and keeps its files on several machines.

use std::process::ExitCode;

use standby_runner::settings::PROGRAM;
use standby_runner::{backup, installer};

fn main() -> ExitCode {
    standby_runner::join_token::hide();

    if std::env::args_os().nth(1).is_some_and(|word| word == managed_service::CLOSE_FENCES) {
        standby_runner::seal::lift_abandoned();
    }

    // The guard, the driver and the other helpers are this program, started again. In their processes, these calls never return.
    supervise::enter();
    runner::will::enter();
    managed_service::enter();
    standby_runner::mount_watchdog::enter();
    standby_runner::seal::enter();
    standby_runner::stage::enter();

    // The commands of the installer and of a backup machine do not need the settings that all others do.
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    let is_called = |subcommand: &&str| words.first().is_some_and(|word| word == subcommand);
    if installer::SUBCOMMANDS.iter().any(is_called) {
        return daemon::main(&PROGRAM, installer::run);
    }
    if is_called(&"restore") {
        return daemon::main(&PROGRAM, backup::restore::run);
    }
    if is_called(&"backup") && words.iter().any(|word| word == "--follow") {
        return daemon::main(&PROGRAM, backup::follow::run);
    }
    daemon::main(&PROGRAM, standby_runner::app::run)
}
