//! Starts the command as a child under a guard.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use managed_service::Launch;
use runner::will::Will;
use supervise::{Child, Error, Io, Spec};

use super::messages::MessagePipes;
use super::state_machine::Event;

/// The child's descriptor for acknowledgements.
const ACK_DESCRIPTOR: i32 = 3;
/// The environment variable with the lock URL, which may contain a password.
const LOCK_VARIABLE: &str = "GONE_RUNNER_LOCK";

/// How the command is started.
#[derive(Clone, Debug)]
pub struct ChildCommand {
    /// The command with its arguments, and its fence.
    pub launch: Launch,
    /// The id of the job.
    pub id: String,
    /// The lease's expiry.
    pub expiry: Duration,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Time between SIGTERM and SIGKILL for a planned stop.
    pub stop_grace: Duration,
    /// Its limit of open files, if it differs from the runner's.
    pub open_files: Option<u64>,
    /// Where its stdin comes from; a pipe for messages.
    pub stdin: Io,
    /// Whether it acknowledges messages itself, on descriptor 3.
    pub acknowledges: bool,
    /// The time of the schedule that it is started for.
    pub scheduled_for: Option<Timestamp>,
    /// Has its guard release the lease if the runner is killed.
    pub will: Option<Arc<Will>>,
}

impl ChildCommand {
    /// Variables that the child gets in addition to the runner's environment.
    pub fn environment(&self, token: u64) -> Vec<(String, String)> {
        let mut variables = vec![
            ("GONE_ID".to_owned(), self.id.clone()),
            ("GONE_FENCING_TOKEN".to_owned(), token.to_string()),
            ("GONE_EXPIRY_MS".to_owned(), self.expiry.as_millis().to_string()),
        ];
        variables.extend(self.scheduled_for.map(|time| ("GONE_SCHEDULED_TIME".to_owned(), time.to_string())));
        variables
    }

    /// The specification of the child. `lock` is the descriptor that holds the lease, if there is one.
    pub fn spec(&self, token: u64, lock: Option<OwnedFd>) -> Spec {
        let mut spec = runner::service::spec(&self.launch, LOCK_VARIABLE)
            .stdin(self.stdin)
            .grace(self.grace)
            .stop_grace(self.stop_grace);
        if let Some(limit) = self.open_files {
            spec = spec.open_files(limit);
        }
        for (key, value) in self.environment(token) {
            spec = spec.env(key, value);
        }
        if self.launch.is_driver {
            // For its reports.
            spec = spec.stdout(Io::Pipe);
        }
        if self.acknowledges {
            spec = spec.output(ACK_DESCRIPTOR);
        }
        if let Some(will) = &self.will {
            spec = will.entrust(spec);
        }
        lock.map_or(spec.clone(), |lock| spec.unlock_last(lock))
    }
}

/// The pipes for messages. Only the first call returns them.
pub fn message_pipes(child: &mut Child) -> Option<MessagePipes> {
    Some(MessagePipes { stdin: child.stdin()?, acks: child.output(ACK_DESCRIPTOR) })
}

/// Maps a spawn error to an event of the state machine.
pub fn start_error_event(error: &Error) -> Event {
    match error {
        Error::TooLate { .. } => Event::TooLate,
        Error::NotFound { .. } => Event::NotStarted { code: 127 },
        Error::NotExecutable { .. } | Error::Exec { .. } | Error::Directory { .. } => {
            Event::NotStarted { code: 126 }
        }
        _ => Event::NotStarted { code: 1 },
    }
}
