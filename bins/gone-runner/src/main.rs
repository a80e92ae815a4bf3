//! gone-runner: runs a command on exactly one host, and delivers messages to it.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The guard and the driver are this program, started again. In their processes, these calls never return.
    supervise::enter();
    runner::will::enter();
    managed_service::enter();
    daemon::main(&gone_runner::settings::PROGRAM, gone_runner::app::run)
}
