//! Entry point of keyrouter.

use std::process::ExitCode;

fn main() -> ExitCode {
    daemon::main(&keyrouter::settings::PROGRAM, keyrouter::app::run)
}
