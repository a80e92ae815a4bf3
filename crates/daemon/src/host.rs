//! Who runs a daemon: the operating system, or a program that has it on one of its threads.
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use crate::signals::{PendingRequests, Signals};

/// The source of a daemon's requests to reload and to shut down.
#[derive(Debug, Clone)]
pub(crate) enum Host {
    /// Sends signals.
    System,
    /// Makes its requests directly, and waits for `started`.
    Program { requests: Arc<PendingRequests>, started: SyncSender<()> },
}

impl Host {
    /// Begins to receive this host's requests.
    pub(crate) fn signals(&self) -> std::io::Result<Signals> {
        match self {
            Self::System => Signals::install(),
            Self::Program { requests, .. } => Ok(Signals::simulated(requests.clone())),
        }
    }

    /// Reports that startup is complete.
    pub(crate) fn started(&self) {
        if let Self::Program { started, .. } = self {
            // Fails only if nobody waits.
            let _ = started.try_send(());
        }
    }
}
