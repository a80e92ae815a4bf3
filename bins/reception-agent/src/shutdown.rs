//! Shutdown of subcommands that run a command: its grace may be longer than the usual drain.

use std::time::Duration;

use daemon::signals::{Request, Signals};
use tokio::task::{JoinError, JoinHandle};

use crate::child::Command;

/// Added to the other limits of the shutdown.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(1);

/// How long the shutdown may take: the command's grace, and `leaving`, the time to remove the record from the store.
pub fn longest(command: Option<&Command>, leaving: Duration) -> Duration {
    command.map(Command::grace).unwrap_or_default() + leaving + SHUTDOWN_MARGIN
}

/// Waits for the shutdown, unless another signal comes: then the process ends at once. The guard kills the command, and the record
/// expires after its ttl.
///
/// # Errors
/// When signals cannot be caught.
pub async fn unless_signalled<T>(ending: JoinHandle<T>) -> anyhow::Result<Result<T, JoinError>> {
    let signals = Signals::install()?;
    tokio::select! {
        ended = ending => Ok(ended),
        () = another(signals) => {
            tracing::warn!("second signal received; exiting immediately");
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
