//! Who runs a daemon: the operating system, or a program that has it on one of its threads.
use std::io::PipeWriter;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use crate::log::{self, LogControl};
use crate::settings::Values;
use crate::signals::{PendingRequests, Signals};

/// The source of a daemon's requests to reload and to shut down, and the reader of its log.
#[derive(Debug, Clone)]
pub(crate) enum Host {
    /// Sends signals.
    System,
    /// Makes its requests directly, and waits for `started`.
    Program { requests: Arc<PendingRequests>, started: SyncSender<()>, stderr: Arc<PipeWriter> },
}

impl Host {
    /// Starts the log: that of the process, or that of this thread and of those that it starts.
    pub(crate) fn log(&self, values: &Values) -> LogControl {
        match self {
            Self::System => log::init(values),
            Self::Program { stderr, .. } => {
                let opened = stderr.try_clone().and_then(|stderr| log::open(values, stderr, false));
                let Ok((log, control)) = opened else { return LogControl::none() };
                threads::set_log(&log);
                control
            }
        }
    }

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
