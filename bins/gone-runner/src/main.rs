//! gone-runner: runs a command on exactly one host, and delivers messages to it.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The guard is a re-exec of this program. In the guard process, this call never returns.
    supervise::enter();
    daemon::main(&gone_runner::settings::PROGRAM, gone_runner::app::run)
}
