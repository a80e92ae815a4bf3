//! Fatal errors and their exit codes.

use crate::state_dir::StateDirError;
use crate::tls::TlsError;

/// Exit codes of every daemon.
pub mod exit {
    /// Success.
    pub const DONE: u8 = 0;
    /// Failed while running.
    pub const FAILED: u8 = 1;
    /// Invalid command line.
    pub const USAGE: u8 = 2;
    /// The configuration or the state must be fixed first (`EX_CONFIG` of sysexits). Tells supervisors that a
    /// restart will not help.
    pub const CONFIG: u8 = 78;
}

/// A failure with its exit code and one sentence that names what failed, on what, and what to do.
///
/// Any other error that a daemon's `run` returns maps to [`exit::FAILED`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    /// Failed while running: exit 1.
    pub fn running(message: impl Into<String>) -> Self {
        Self { code: exit::FAILED, message: message.into() }
    }

    /// Invalid command line: exit 2.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { code: exit::USAGE, message: message.into() }
    }

    /// Invalid configuration, or state in a newer format: exit 78.
    pub fn configuration(message: impl Into<String>) -> Self {
        Self { code: exit::CONFIG, message: message.into() }
    }

    /// Any other exit code, such as that of a child process.
    pub fn code(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// An exit code alone, for a command that has printed its result.
    pub fn silent(code: u8) -> Self {
        Self::code(code, "")
    }

    /// The exit code.
    pub const fn exit_code(&self) -> u8 {
        self.code
    }
}

/// The exit code for an error that ended a daemon's `run`.
pub(crate) fn exit_code(error: &anyhow::Error) -> u8 {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return failure.exit_code();
    }
    // Tell supervisors that a restart would fail in the same way.
    let newer = matches!(error.downcast_ref(), Some(StateDirError::Newer { .. }));
    if newer || error.is::<TlsError>() { exit::CONFIG } else { exit::FAILED }
}
