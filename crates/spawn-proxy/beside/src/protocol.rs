//! What proxies and wrappers say to each other.
//!
//! A request with a [`TICKET`] is for the service. Any other is a [`Command`] for the wrapper, as JSON.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// In a request: the ticket under which the service must run.
pub const TICKET: &str = "spawn-ticket";
/// In a write: its position in the log. Reads have none.
pub const SEQUENCE: &str = "spawn-sequence";
/// In a write: the log has durably finished all writes before this one at the node.
pub const SETTLED: &str = "spawn-settled";
/// In a response that is the wrapper's own: the [`Refusal`].
pub const REFUSAL: &str = "spawn-beside";

/// A random number that names a log, a start of a service, or a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub u64);

impl Id {
    /// One that nobody has used.
    pub fn random() -> Self {
        Self(rand::random())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Why a request has no response of the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The sender has not shown that it knows the secret.
    Stranger,
    /// The service does not run under this ticket.
    Closed,
    /// The write is older than what the wrapper remembers, or has the sequence of another one.
    Stale,
    /// The service was sent the request, and has not responded.
    Broke,
}

impl Refusal {
    /// The value of [`REFUSAL`].
    pub fn word(self) -> &'static str {
        match self {
            Self::Stranger => "stranger",
            Self::Closed => "closed",
            Self::Stale => "stale",
            Self::Broke => "broke",
        }
    }

    /// The inverse of [`Self::word`]. After a refusal that this version lacks, the service may have had the request.
    pub fn from_word(word: &str) -> Self {
        let harmless = [Self::Stranger, Self::Closed, Self::Stale];
        harmless.into_iter().find(|refusal| refusal.word() == word).unwrap_or(Self::Broke)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Stranger => {
                "it is a wrapper, which serves only a proxy that has its secret in --nodes-secret-file"
            }
            Self::Closed => "its service is not running",
            Self::Stale => "it has had later writes than this log knows of",
            Self::Broke => "its service has not responded",
        })
    }
}

/// Whether a response with this status ends a write. The others say that nothing was done, and permit another attempt.
/// That includes 412, after which the proxy may send the write without its conditions.
pub fn is_last_word(status: u16) -> bool {
    !matches!(status, 412 | 429 | 503)
}

/// What a wrapper knows of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Changes with `service` and with `data`, but not with the writes. A command names the state that it is meant for.
    pub state: Id,
    /// What the service does.
    pub service: Service,
    /// What its directory has.
    pub data: Data,
    /// The version of the service, if its owner has told it.
    pub version: Option<String>,
    /// The service had to be killed at its last stop.
    pub resists_stop: bool,
    /// How many bytes the last [`Command::Fetch`] has received, and how many the source has.
    pub fetched: (u64, u64),
}

/// What a service does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Service {
    /// It waits for the proxy.
    Stopped,
    /// Its port is not open yet.
    Starting,
    /// It gets requests.
    Running,
    /// It gets no more requests.
    Stopping,
}

/// What a directory has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Data {
    /// Neither files nor a record.
    Empty,
    /// Files without a record that can be read.
    Unrecorded,
    /// A record.
    Recorded(Recorded),
}

/// What a record says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recorded {
    /// Under which the service has last run.
    pub admission: Admission,
    /// Whether the files are still what that run has made.
    pub condition: Condition,
    /// How far it has come.
    pub progress: Progress,
}

/// The proxy's permission for one run of the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The proxy's log.
    pub log: Id,
    /// New for each run.
    pub ticket: Id,
}

/// What has happened to the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The service runs, or has stopped in order and nothing has changed since.
    Intact,
    /// The service has not stopped in order.
    Crashed,
    /// Somebody has changed or removed them.
    Changed,
}

/// How far a node has come with the writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The highest [`SETTLED`] that it was told.
    pub settled: u64,
    /// The newest write to which it has responded.
    pub newest: u64,
}

/// What a wrapper can be told. It responds with its [`Report`] once that is done, or with 409 and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// Only respond.
    Report,
    /// Start the service, and respond when it listens.
    Start {
        /// Of the last report.
        state: Id,
        /// For the record.
        admission: Admission,
        /// Whether the log goes on from the record's progress. Otherwise that is forgotten.
        keeps_progress: bool,
    },
    /// Stop the service.
    Stop {
        /// Of the last report.
        state: Id,
    },
    /// Copy the files of another wrapper, beside the own ones.
    Fetch {
        /// The other's `HOST:PORT`.
        source: String,
        /// Which copy it is.
        pass: Pass,
    },
    /// The source's side of `Fetch`. The response is the archive.
    Send {
        /// Which copy it is.
        pass: Pass,
        /// Where the files will be.
        directory: PathBuf,
    },
    /// Put the fetched files in the place of the own ones.
    Install {
        /// Of the last report.
        state: Id,
        /// Of the passes.
        copy: Id,
        /// For the record.
        admission: Admission,
        /// The old files stay until a person deletes them, and not only until the next refill.
        keeps_old_for_good: bool,
    },
}

/// One of the two passes of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// The same in both.
    pub copy: Id,
    /// In the last pass, the ticket under which the source has stopped. In the first, it may run.
    pub stopped_with: Option<Id>,
}
