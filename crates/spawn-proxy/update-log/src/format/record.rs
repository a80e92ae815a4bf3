//! The log's record types and their decoding. Pure.
//!
//! A record consists of kind, length, checksum and data. The checksum of an append excludes its sequence, so
//! that it can be encoded before the sequence is assigned.

use std::sync::Arc;

use bytes::Bytes;
use common::queue::Sequence;
use http::Method;
use http1::Fields;

use crate::codec::{Corrupt, Decoded, Input};
use crate::{ClientKey, DeliveryState, Evidence, Unanswered};

/// The length of kind, length and checksum together.
pub(crate) const RECORD_HEADER: usize = 9;

/// Identifies a subscription. Unlike a node's name, it is never reused.
pub(crate) type Slot = u32;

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
    /// What judging needs of a node's answer.
    Evidence { slot: Slot, sequence: u64, evidence: Evidence },
    /// What the other nodes need of the answer that the client got.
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
    pub(crate) previous: Option<(u64, u64)>,
    /// Each subscribed node: slot, name, and the first sequence it gets.
    pub(crate) nodes: Vec<(Slot, String, u64)>,
    /// Parked nodes: slot, and the first sequence it does not get.
    pub(crate) parked: Vec<(Slot, u64)>,
    /// Clone targets: slot, the source's slot, and start time.
    pub(crate) clones: Vec<(Slot, Slot, u64)>,
}

/// What recovery needs of a write; the rest is read when a node needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Append {
    /// Its position in the log.
    pub(crate) sequence: u64,
    /// When it was received, in milliseconds since the Unix epoch.
    pub(crate) received_ms: u64,
    /// Scope and body digests of the client's idempotency key.
    pub(crate) key: Option<(crate::Digest, crate::Digest)>,
    /// File name, length and checksum of a spooled body.
    pub(crate) spooled: Option<(String, u64, u32)>,
    /// Whether it is a DELETE, which queues count separately.
    pub(crate) delete: bool,
    /// The length of the whole record.
    pub(crate) len: u32,
}

pub(super) const APPEND: u8 = 1;
/// Follows a write and belongs to it: lists the earlier writes that were [unanswered](Unanswered).
pub(super) const UNANSWERED: u8 = 15;
pub(super) const KEYED: u8 = 1;
pub(super) const SPOOLED: u8 = 2;
pub(super) const DELETE: u8 = 4;

/// Reads what [`put_headers`](super::encode::put_headers) wrote.
pub(crate) fn headers(input: &mut Input<'_>) -> Decoded<Fields> {
    let mut headers = Fields::default();
    for _ in 0..input.number()? {
        let (name, value) = (input.bytes()?, input.bytes()?);
        headers.take(name, value).ok_or(Corrupt("invalid HTTP header"))?;
    }
    Ok(headers)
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
        self.head.key.map(|(scope, body)| ClientKey { scope, body, legacy_body: None })
    }
}

/// Decodes a complete write; `bytes` must be exactly its record.
pub(crate) fn decode_write(bytes: &Bytes, expected: Sequence) -> Decoded<DecodedWrite> {
    let mut input = Input(bytes);
    let (kind, data) = envelope(&mut input)?;
    let unanswered = unanswered(&mut input, expected)?;
    if kind != APPEND || !input.is_empty() {
        return Err(Corrupt("expected a write record"));
    }
    let mut input = Input(data);
    let head = append_head(&mut input, bytes.len() as u32)?;
    if head.sequence != expected.0 {
        return Err(Corrupt("a write has the wrong sequence"));
    }
    let id = input.text()?.into();
    let method = Method::from_bytes(input.bytes()?).map_err(|_| Corrupt("invalid method"))?;
    let target = input.text()?.into();
    let headers = headers(&mut input)?;
    Ok(DecodedWrite { head, id, method, target, headers, body: bytes.slice_ref(input.0), unanswered })
}

/// Reads the unanswered set that follows a write, if there is one.
fn unanswered(input: &mut Input<'_>, sequence: Sequence) -> Decoded<Unanswered> {
    if input.0.first() != Some(&UNANSWERED) {
        return Ok(Unanswered::NONE);
    }
    let (_, data) = envelope(input)?;
    Unanswered::decode(&mut Input(data), sequence.0)
}

/// Reads the next record. Callers derive its offset from the remaining length of `input`.
pub(crate) fn decode(input: &mut Input<'_>) -> Decoded<Record> {
    let before = input.0.len();
    let (kind, data) = envelope(input)?;
    if kind == APPEND && input.0.first() == Some(&UNANSWERED) {
        envelope(input)?;
    }
    let len = before - input.0.len();
    let mut data = Input(data);
    if kind == APPEND {
        return append_head(&mut data, len as u32).map(Record::Append);
    }
    let record = decode_small(kind, &mut data)?;
    if data.is_empty() { Ok(record) } else { Err(Corrupt("a record has trailing bytes")) }
}

fn envelope<'a>(input: &mut Input<'a>) -> Decoded<(u8, &'a [u8])> {
    let kind = input.byte()?;
    let len = u32::from_le_bytes(input.array()?);
    let crc = u32::from_le_bytes(input.array()?);
    let data = input.take(len as usize)?;
    let covered = if kind == APPEND { data.get(8..).unwrap_or_default() } else { data };
    if crc != crc32c::crc32c(covered) {
        return Err(Corrupt("checksum mismatch in a record"));
    }
    Ok((kind, data))
}

fn append_head(data: &mut Input<'_>, len: u32) -> Decoded<Append> {
    let sequence = u64::from_le_bytes(data.array()?);
    let received_ms = data.number()?;
    let flags = data.byte()?;
    if flags & !(KEYED | SPOOLED | DELETE) != 0 {
        return Err(Corrupt("a write has unknown flags"));
    }
    let key = if flags & KEYED != 0 { Some((data.array()?, data.array()?)) } else { None };
    let spooled = match flags & SPOOLED {
        0 => None,
        _ => Some((data.text()?.to_owned(), data.number()?, u32::from_le_bytes(data.array()?))),
    };
    Ok(Append { sequence, received_ms, key, spooled, delete: flags & DELETE != 0, len })
}

fn decode_small(kind: u8, data: &mut Input<'_>) -> Decoded<Record> {
    Ok(match kind {
        2 => Record::Failed {
            slot: data.small()?,
            sequence: data.number()?,
            attempts: data.small()?,
            failures: data.small()?,
            status: data.small()?,
            error: data.text()?.to_owned(),
        },
        3 => Record::Finished {
            slot: data.small()?,
            sequence: data.number()?,
            state: state(data.byte()?)?,
            attempts: data.small()?,
            status: data.small()?,
            digest: u64::from_le_bytes(data.array()?),
            error: data.text()?.to_owned(),
        },
        4 => Record::Rejected { sequence: data.number()?, status: data.small()? },
        5 => Record::Subscribe { slot: data.small()?, name: data.text()?.to_owned() },
        6 => Record::Unsubscribe { slot: data.small()? },
        7 => Record::Rename { slot: data.small()?, name: data.text()?.to_owned() },
        8 => Record::Discard { slot: data.small()?, until: data.number()? },
        9 => Record::Snapshot(snapshot(data)?),
        10 => Record::Trim { segment: data.number()? },
        11 => Record::Reopened,
        12 => Record::Closed,
        13 => Record::Rewind { slot: data.small()?, from: data.number()? },
        14 => Record::Park { slot: data.small()? },
        16 => {
            let (slot, from, at_ms) = (data.small()?, data.small::<Slot>()?, data.number()?);
            Record::Clone { slot, from: from.checked_sub(1), at_ms }
        }
        17 => Record::Sending { slot: data.small()?, sequence: data.number()?, sent: data.byte()? == 1 },
        18 => Record::Evidence {
            slot: data.small()?,
            sequence: data.number()?,
            evidence: Evidence::new(u64::from_le_bytes(data.array()?), data.byte()?),
        },
        19 => Record::Reference { sequence: data.number()?, bytes: data.owned()? },
        20 => Record::Note { version: data.number()?, slot: data.small()?, change: note_change(data)? },
        21 => Record::Boot(data.text()?.to_owned()),
        22 => Record::PowerCut,
        _ => return Err(Corrupt("unknown record type")),
    })
}

fn note_change(data: &mut Input<'_>) -> Decoded<NoteChange> {
    Ok(match data.byte()? {
        0 => NoteChange::Set { key: data.owned()?, value: data.owned()? },
        1 => NoteChange::Remove { key: data.owned()? },
        2 => NoteChange::CopyOf(data.small()?),
        _ => return Err(Corrupt("unknown change of a note")),
    })
}

fn snapshot(data: &mut Input<'_>) -> Decoded<Snapshot> {
    let (next, next_slot, trim) = (data.number()?, data.small()?, data.number()?);
    let previous = match data.byte()? {
        0 => None,
        _ => Some((data.number()?, data.number()?)),
    };
    let mut nodes = Vec::new();
    for _ in 0..data.number()? {
        nodes.push((data.small()?, data.text()?.to_owned(), data.number()?));
    }
    let (mut parked, mut clones) = (Vec::new(), Vec::new());
    // Both lists are omitted if empty.
    if !data.is_empty() {
        for _ in 0..data.number()? {
            parked.push((data.small()?, data.number()?));
        }
    }
    if !data.is_empty() {
        for _ in 0..data.number()? {
            clones.push((data.small()?, data.small()?, data.number()?));
        }
    }
    Ok(Snapshot { next, next_slot, trim, previous, nodes, parked, clones })
}

fn state(code: u8) -> Decoded<DeliveryState> {
    Ok(match code {
        1 => DeliveryState::Delivered,
        2 => DeliveryState::Dead,
        3 => DeliveryState::Discarded,
        4 => DeliveryState::Rejected,
        _ => return Err(Corrupt("unknown delivery state")),
    })
}
