//! Runs an operator's check or notification command with a timeout.

use std::ffi::OsString;
use std::time::Duration;

use supervise::{Boottime, Io, Spec, Why};

/// Time between SIGTERM and SIGKILL for a command that times out.
const GRACE: Duration = Duration::from_secs(2);

/// The result of a command.
#[derive(Debug)]
pub struct CommandResult {
    /// An error says how it failed, as in `exited with code 1`.
    pub result: Result<(), String>,
    /// How many processes it left running.
    pub left: u32,
}

/// Runs a command to completion. Its descendants survive a normal exit, but are killed with it on timeout.
/// Dropping the future kills them all.
///
/// # Errors
/// When it cannot be started.
pub async fn run(
    words: &[String],
    timeout: Duration,
    variables: &[(&str, OsString)],
) -> Result<CommandResult, String> {
    let (program, args) = words.split_first().ok_or("the command is empty")?;
    let mut spec = Spec::new(program).args(args).leave_descendants();
    for (name, value) in variables {
        spec = spec.env(name, value);
    }
    // The command must not notify systemd on the agent's behalf, and the backend URL may contain a password.
    for variable in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "RECEPTION_AGENT_BACKEND"] {
        spec = spec.env_remove(variable);
    }

    // The output may quote a password from the arguments or from the file, so it must not reach the log.
    let spec = spec.stdout(Io::Null).stderr(Io::Null).grace(GRACE);
    // The guard sends SIGTERM one grace period before the deadline.
    let child = spec.spawn(Boottime::now() + timeout + GRACE).await.map_err(|error| error.to_string())?;

    let exit = child.wait().await;
    let left = if exit.why == Why::Exited { exit.orphans } else { 0 };
    Ok(CommandResult { result: exit.succeeded(timeout), left })
}
