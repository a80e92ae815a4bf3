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
    /// A link is being established, or has been up for less than the join delay.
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
    /// Half the round-trip time of the last ping.
    pub lag: Option<Duration>,
    /// Messages received from it.
    pub packets: u64,
    /// Messages queued for it that it has not acknowledged.
    pub queue: usize,
    /// Their size in bytes, counting 64 of overhead each.
    pub queue_bytes: usize,
    /// Messages that were sent again after a link was lost.
    pub resent: u64,
    /// Times that a sender was blocked because this peer's window was full.
    pub refused: u64,
    /// Messages to it that were reported as undelivered.
    pub undelivered: u64,
    /// Messages from it that were lost.
    pub missed: u64,
    /// Whether it has stopped acknowledging, so that senders no longer wait for it.
    pub stalled: bool,
    /// Whether its link is administratively down (`admindown`).
    pub admin_down: bool,
}
