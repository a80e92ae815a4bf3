//! Errors about children, written for the user.

use std::ffi::OsStr;
use std::io;

use crate::protocol::StartStep;

/// Why a child was not started, or could not be controlled.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The child could not change its user, or drop its capabilities.
    #[error(
        "{program}: cannot drop privileges: {source}; to change the user, run as root or with CAP_SETUID, \
         CAP_SETGID and CAP_KILL"
    )]
    Privileges {
        /// The command.
        program: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The program's `main` does not call [`crate::enter`] first.
    #[error("cannot start a command: this program's main does not begin with supervise::enter()")]
    NotEntered,
    /// The specification of the child is invalid.
    #[error("{program} cannot be started: {what}")]
    Spec {
        /// The command.
        program: String,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The guard could not be started.
    #[error(
        "cannot start the guard for {program} ({source}); it needs /proc, Linux 5.9, and free processes \
         and descriptors"
    )]
    NoGuard {
        /// The command.
        program: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The guard ended before it started the child.
    #[error(
        "the guard exited before it could start {program}; something on this host killed it, or the \
         kernel is older than Linux 5.9"
    )]
    GuardLost {
        /// The command.
        program: String,
    },
    /// No such command.
    #[error("{program}: command not found; {}", not_found(program))]
    NotFound {
        /// The command.
        program: String,
    },
    /// Permission to execute the command was denied.
    #[error(
        "{program}: permission denied; make it executable (chmod +x), and check that its file system is \
         not mounted noexec"
    )]
    NotExecutable {
        /// The command.
        program: String,
    },
    /// The command could not be executed for another reason.
    #[error("{program} could not be executed: {source}")]
    Exec {
        /// The command.
        program: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The working directory could not be entered.
    #[error("{program} was not started: cannot enter its working directory {directory}: {source}")]
    Directory {
        /// The command.
        program: String,
        /// The working directory.
        directory: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The time for SIGTERM (the deadline minus the grace period) passed before the child could be started.
    #[error("{program} was not started: its stop deadline has already passed")]
    TooLate {
        /// The command.
        program: String,
    },
    /// The guard is gone, and the child is dead or about to be; `wait` returns when it is.
    #[error("the command's guard has exited")]
    Gone,
    /// The guard is not reading commands. Earlier ones still apply, including the deadline.
    #[error("the command's guard is not reading requests; the last deadline that it received still applies")]
    Unresponsive,
    /// Not a signal that can be forwarded.
    #[error("{0} is not a supported signal number")]
    Signal(i32),
}

/// Advice for a command that was not found.
fn not_found(program: &str) -> &'static str {
    if program.contains(|c: char| c.is_whitespace() || "|&;<>()$`".contains(c)) {
        "this looks like a shell command line: write sh -c 'LINE'"
    } else {
        "check its spelling and PATH, or give its full path; for a script, check its #! line"
    }
}

/// Converts the guard's report of a failed start into an error.
pub(crate) fn failed(step: StartStep, number: i32, program: &OsStr, directory: Option<&OsStr>) -> Error {
    let source = io::Error::from_raw_os_error(number);
    let directory = directory.map(|path| path.display().to_string()).unwrap_or_default();
    let program = program.display().to_string();
    match (step, source.kind()) {
        (StartStep::Deadline, _) => Error::TooLate { program },
        (StartStep::Setup, _) => Error::NoGuard { program, source },
        (StartStep::Privileges, _) => Error::Privileges { program, source },
        (StartStep::Directory, _) => Error::Directory { program, directory, source },
        (StartStep::Exec, io::ErrorKind::NotFound) => Error::NotFound { program },
        (StartStep::Exec, io::ErrorKind::PermissionDenied) => Error::NotExecutable { program },
        (StartStep::Exec, _) => Error::Exec { program, source },
    }
}
