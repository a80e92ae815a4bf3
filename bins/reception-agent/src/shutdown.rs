//! Shutdown of subcommands that run a command, whose grace period may exceed the usual drain timeout.

use std::time::Duration;

use daemon::signals::{Request, Signals};
use tokio::task::{JoinError, JoinHandle};

use crate::child::Command;

/// Slack added to the shutdown timeout.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(1);

/// The shutdown timeout: the command's grace period plus `leaving`, the time to remove the record from the
/// store.
pub fn longest(command: Option<&Command>, leaving: Duration) -> Duration {
    command.map(Command::grace).unwrap_or_default() + leaving + SHUTDOWN_MARGIN
}

/// Waits for shutdown to finish. A second signal exits immediately: the guard then kills the command, and the
/// record expires after its ttl.
///
/// # Errors
/// If signal handlers cannot be installed.
pub async fn unless_signalled<T>(ending: JoinHandle<T>) -> anyhow::Result<Result<T, JoinError>> {
    let signals = Signals::install()?;
    tokio::select! {
        ended = ending => Ok(ended),
        () = another(signals) => {
            tracing::warn!("second signal: exiting immediately");
            daemon::log::flush();
            std::process::exit(daemon::error::exit::FAILED.into())
        }
    }
}

async fn another(mut signals: Signals) {
    while signals.next().await == Request::Reload {
        tracing::info!("SIGHUP ignored: the agent is shutting down");
    }
}
