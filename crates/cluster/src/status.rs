//! The status of each node.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The status of a node, as this one sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Status {
    /// No link.
    #[default]
    Offline,
    /// A link is being made, or is up for less than the join delay.
    Authenticating,
    /// It joined.
    Online,
    /// It said goodbye a moment ago.
    Leaving,
    /// This process is shutting down.
    Stopping,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "Offline",
            Self::Authenticating => "Authenticating",
            Self::Online => "Online",
            Self::Leaving => "Leaving",
            Self::Stopping => "Stopping",
        })
    }
}

/// The current status of a configured node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its name.
    pub name: Arc<str>,
    /// Its address, as it was configured.
    pub addr: String,
    /// Its status.
    pub status: Status,
    /// Why the last attempt or the last link failed; empty when it is online.
    pub error: String,
    /// When it joined, by the wall clock; `None` while it is not online.
    pub jointime: Option<SystemTime>,
    /// Half the time of the last ping and its answer.
    pub lag: Option<Duration>,
    /// Messages that came from it.
    pub packets: u64,
    /// Messages that were taken for it and that it has not acknowledged.
    pub queue: usize,
    /// Their bytes, with 64 for each.
    pub queue_bytes: usize,
    /// Messages that were sent again after a link was lost.
    pub resent: u64,
    /// Times that it held a sender up because its window was full.
    pub refused: u64,
    /// Messages from this node that it will not get.
    pub undelivered: u64,
    /// Messages of its that we did not get.
    pub missed: u64,
    /// Whether it has stopped acknowledging, so that senders no longer wait for it.
    pub stalled: bool,
    /// Whether it was taken down by hand.
    pub admin_down: bool,
}
