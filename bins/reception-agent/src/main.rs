//! reception-agent: registers services, watches them, and elects leaders.

use std::process::ExitCode;

fn main() -> ExitCode {
    // A guard is this same executable, run again. It must take that role before anything else happens.
    supervise::enter();
    if let Some(code) = reception_agent::render::template_process::enter() {
        return code;
    }

    daemon::main(&reception_agent::settings::PROGRAM, reception_agent::app::run)
}
