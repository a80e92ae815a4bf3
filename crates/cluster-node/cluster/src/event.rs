//! The events that the application receives, and the types for sending messages.

use std::sync::Arc;

use bytes::Bytes;

use crate::settings::MESSAGE_COST;

/// Names of nodes.
pub type Names = Arc<[Arc<str>]>;

/// A cluster event. [`Manager::events`](crate::Manager::events) yields all kinds in a single order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A message came in.
    Message(Message),
    /// A node joined.
    Join(Arc<str>),
    /// A node left: cleanly, or it died, hangs or cannot be reached.
    /// [`Events::leave_reason`](crate::Events::leave_reason) says which.
    Leave(Arc<str>),
    /// Whether there is a quorum: at start and at each change.
    Quorum(bool),
    /// Messages from this node that a peer did not get, or may not have got.
    Undelivered(Undelivered),
    /// A node requests an action of this process.
    Api(ApiCall),
    /// A human-readable log line.
    Log(LogLine),
    /// The reader was too slow: this many events were dropped here. Messages are never among them.
    Gap(u64),
}

/// Why a node is no longer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaveReason {
    /// On purpose: it shut down, or was removed or taken down (`admindown`) at this node.
    Left,
    /// Without notice: it died, hangs or cannot be reached.
    Failed,
}

impl LeaveReason {
    /// Its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

/// A message that came in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The sending node, identified by the key of its link.
    pub node: Arc<str>,
    /// The sender's sequence number, as in its [`Receipt`]. It increases within one run of the sender, and
    /// skips the numbers of messages sent to other nodes.
    pub sequence: u64,
    /// Number of messages to this node that were lost just before this one. The sender knows of the loss.
    pub missed: u64,
    /// Whether it was sent to us alone.
    pub direct: bool,
    /// The payload's content type, if the sender gave one.
    pub content_type: Option<Arc<str>>,
    /// The bytes.
    pub payload: Bytes,
}

/// What has become of a message or call that was delivered. See [`Manager::settle`](crate::Manager::settle).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The program for which it is meant has it.
    Taken,
    /// That program did not get it, or may not have.
    Lost,
}

/// A range of messages that a peer did not get, or may not have got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undelivered {
    /// The node.
    pub node: Arc<str>,
    /// The first affected sequence number.
    pub from: u64,
    /// The last one.
    pub to: u64,
    /// How many messages in this range were lost for this peer.
    pub count: u64,
}

/// An action that another node requests of this process: `shutdown`, `reload`, or any other that it passed to
/// [`Manager::admin`](crate::Manager::admin).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiCall {
    /// The node that requests it.
    pub from: Arc<str>,
    /// The name of the action.
    pub action: Arc<str>,
    /// The arguments of the action.
    pub data: Bytes,
}

/// Severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Details.
    Debug,
    /// Normal operation.
    Info,
    /// Needs an operator's attention.
    Warn,
}

impl Level {
    /// Its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
        }
    }
}

/// A human-readable log line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Its severity.
    pub level: Level,
    /// Its text.
    pub message: String,
}

/// The content of a message: bytes and an optional content type.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Payload {
    /// The bytes.
    pub bytes: Bytes,
    /// The content type, at most 255 bytes long.
    pub content_type: Option<Arc<str>>,
}

impl Payload {
    /// Bytes that it occupies in a window.
    pub(crate) fn cost(&self) -> usize {
        self.bytes.len() + self.content_type.as_ref().map_or(0, |text| text.len()) + MESSAGE_COST
    }

    /// The same bytes with this content type.
    #[must_use]
    pub fn of_type(mut self, content_type: impl Into<Arc<str>>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }
}

impl<B: Into<Bytes>> From<B> for Payload {
    fn from(bytes: B) -> Self {
        Self { bytes: bytes.into(), content_type: None }
    }
}

/// The recipients of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// All configured nodes but this one.
    Cluster,
    /// One of them.
    Node(Arc<str>),
}

/// Outcome of an accepted message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// Its sequence number, which increases with each message that this process sends.
    pub sequence: u64,
    /// Peers for which it was queued. Each gets it in order, or an `undelivered` event reports that it may
    /// not have.
    pub accepted: Names,
    /// Those of the accepted peers that are offline. For them, the message exists only in this process.
    pub queued: Names,
    /// Peers that will not get it.
    pub undelivered: Names,
}
