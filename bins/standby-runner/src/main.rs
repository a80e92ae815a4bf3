//! standby-runner: runs one copy of any service, and keeps its files on several machines.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The guard is a re-exec of this program. In the guard process, this call never returns.
    supervise::enter();
    daemon::main(&standby_runner::settings::PROGRAM, standby_runner::app::run)
}
