//! The log's record types. Replaying the records in order rebuilds the log's state.

use std::sync::Arc;

use bytes::Bytes;
use http::Method;
use http1::Fields;

use crate::{ClientKey, DeliveryState, Digest, Evidence, Unanswered};

/// Identifies a subscription. Unlike a node's name, it is never reused.
pub(crate) type Slot = u32;

/// One write on one node: the node's slot and the write's sequence. Maps with this key are ordered by node.
pub(crate) type DeliveryKey = (Slot, u64);

/// One change of the log's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record {
    /// A new write.
    Append(Append),
    /// An attempt failed.
    Failed { slot: Slot, sequence: u64, attempts: u32, failures: u32, status: u16, error: String },
    /// A node finished a write.
    Finished {
        slot: Slot,
        sequence: u64,
        state: DeliveryState,
        attempts: u32,
        status: u16,
        digest: u64,
        error: String,
    },
    /// Every node that had not finished a write refused it.
    Rejected { sequence: u64, status: u16 },
    /// A node gets all writes from now on.
    Subscribe { slot: Slot, name: String },
    /// A node gets nothing more; what it had not finished is discarded.
    Unsubscribe { slot: Slot },
    /// A node was renamed.
    Rename { slot: Slot, name: String },
    /// Everything before `until` that the node had not finished is discarded.
    Discard { slot: Slot, until: u64 },
    /// All stored writes from `from` on are pending for the node again.
    Rewind { slot: Slot, from: u64 },
    /// What the node had not finished is discarded, and it gets nothing for now.
    Park { slot: Slot },
    /// The node is a clone target of `from` since `at_ms`; `None` ends the clone.
    Clone { slot: Slot, from: Option<Slot>, at_ms: u64 },
    /// The first record of a segment.
    Snapshot(Snapshot),
    /// Segments numbered below this are no longer needed.
    Trim { segment: u64 },
    /// The log was opened after an exit without [`Record::Closed`]: each pending write may have been
    /// attempted.
    Reopened,
    /// The log was closed cleanly, with no attempt in flight.
    Closed,
    /// An attempt is about to be sent; or, without `sent`, it never was.
    Sending { slot: Slot, sequence: u64, sent: bool },
    /// What judging needs of a node's response.
    Evidence { slot: Slot, sequence: u64, evidence: Evidence },
    /// What the other nodes need of the response that the client got.
    Reference { sequence: u64, bytes: Bytes },
    /// A node's notes change. Versions count the changes of all nodes, from 1.
    Note { version: u64, slot: Slot, change: NoteChange },
    /// Follows a snapshot: identifies the run of the kernel whose page cache holds the unsynced records.
    Boot(String),
    /// Follows [`Record::Reopened`] if unsynced records may have been lost.
    PowerCut,
}

/// A change to the notes of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoteChange {
    Set {
        key: Bytes,
        value: Bytes,
    },
    Remove {
        key: Bytes,
    },
    /// They become a copy of another node's.
    CopyOf(Slot),
}

impl NoteChange {
    /// Sets a note, or removes it if there is no value.
    pub(crate) fn of(key: Bytes, value: Option<Bytes>) -> Self {
        match value {
            Some(value) => Self::Set { key, value },
            None => Self::Remove { key },
        }
    }
}

/// The state before a segment's first record, as far as the segment and those after it need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The sequence that the next append gets.
    pub(crate) next: u64,
    /// The slot that the next subscription gets.
    pub(crate) next_slot: Slot,
    /// Segments numbered below this are no longer needed.
    pub(crate) trim: u64,
    /// Number and valid length of the previous segment; anything beyond that was abandoned.
    pub(crate) previous: Option<FileEnd>,
    /// Includes the parked nodes and the clone targets.
    pub(crate) nodes: Vec<SubscribedNode>,
    pub(crate) parked: Vec<ParkedNode>,
    pub(crate) clones: Vec<CloneTarget>,
}

/// A numbered file, and where its frames end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileEnd {
    pub(crate) number: u64,
    pub(crate) len: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubscribedNode {
    pub(crate) slot: Slot,
    pub(crate) name: String,
    /// The first sequence that it gets.
    pub(crate) since: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ParkedNode {
    pub(crate) slot: Slot,
    /// The first sequence that it does not get.
    pub(crate) until: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CloneTarget {
    pub(crate) slot: Slot,
    pub(crate) source: CloneSource,
}

/// The node whose data is being copied to a clone target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CloneSource {
    pub(crate) slot: Slot,
    /// When the clone began, in log time.
    pub(crate) begun_ms: u64,
}

/// What recovery needs of a write; the rest is read when a node needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Append {
    /// Its position in the log.
    pub(crate) sequence: u64,
    /// When it was received, in milliseconds since the Unix epoch.
    pub(crate) received_ms: u64,
    /// Set if the client sent an idempotency key.
    pub(crate) key: Option<KeyDigests>,
    /// Set if the body is in a file of its own.
    pub(crate) spooled: Option<SpoolRef>,
    /// Whether it is a DELETE, which queues count separately.
    pub(crate) delete: bool,
    /// The length of the whole record.
    pub(crate) len: u32,
}

impl Append {
    /// The length of the spooled body; 0 if there is none.
    pub(crate) fn spooled_len(&self) -> u64 {
        self.spooled.as_ref().map_or(0, |spooled| spooled.len)
    }

    /// The space that the write takes: its record plus a spooled body.
    pub(crate) fn size(&self) -> u64 {
        u64::from(self.len) + self.spooled_len()
    }
}

/// The stored part of a [`ClientKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyDigests {
    pub(crate) scope: Digest,
    pub(crate) body: Digest,
}

/// How a record refers to a spooled body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SpoolRef {
    /// The name of its file, without the folder.
    pub(crate) name: String,
    pub(crate) len: u64,
    pub(crate) crc: u32,
}

/// A decoded write. A spooled body is referenced by name.
pub(crate) struct DecodedWrite {
    pub(crate) head: Append,
    pub(crate) id: Arc<str>,
    pub(crate) method: Method,
    pub(crate) target: Arc<str>,
    pub(crate) headers: Fields,
    pub(crate) body: Bytes,
    pub(crate) unanswered: Unanswered,
}

impl DecodedWrite {
    /// The client's key.
    pub(crate) fn key(&self) -> Option<ClientKey> {
        self.head.key.map(|KeyDigests { scope, body }| ClientKey { scope, body, legacy_body: None })
    }
}
