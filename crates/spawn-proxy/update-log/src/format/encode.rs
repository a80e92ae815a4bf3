//! Encodes records. Pure.

use http::Method;
use http1::Fields;

use super::layout::{RECORD_HEADER, WRITE_HEADER, flag, kind, note};
use super::record::{CloneTarget, FileEnd, NoteChange, ParkedNode, Record, Snapshot, SubscribedNode};
use crate::codec::{put_bytes, put_number};
use crate::{ClientKey, DeliveryState, NewWrite, Unanswered, Write, WriteBody};

/// The data of a write's record is shorter than this.
const MAX_WRITE_BYTES: u32 = 1 << 30;

/// The borrowed fields of a [`NewWrite`] or a [`Write`].
pub(crate) struct WriteFields<'a> {
    pub(crate) id: &'a str,
    pub(crate) key: Option<ClientKey>,
    pub(crate) received_ms: u64,
    pub(crate) method: &'a Method,
    pub(crate) target: &'a str,
    pub(crate) headers: &'a Fields,
    pub(crate) body: &'a WriteBody,
}

impl<'a> From<&'a NewWrite> for WriteFields<'a> {
    fn from(write: &'a NewWrite) -> Self {
        let NewWrite { id, key, received_ms, method, target, headers, body } = write;
        Self { id, key: *key, received_ms: *received_ms, method, target, headers, body }
    }
}

impl<'a> From<&'a Write> for WriteFields<'a> {
    fn from(write: &'a Write) -> Self {
        let Write { id, key, received_ms, method, target, headers, body, .. } = write;
        Self { id, key: *key, received_ms: *received_ms, method, target, headers, body }
    }
}

/// Encodes a write without its sequence: kind, length, checksum, eight bytes for the sequence, data.
/// `None` when it is too large for a record.
pub(crate) fn encode_append(write: &WriteFields<'_>) -> Option<Vec<u8>> {
    let spooled = if let WriteBody::Spooled(spooled) = write.body { Some(spooled) } else { None };

    let mut out = vec![0; WRITE_HEADER];
    put_number(&mut out, write.received_ms);
    out.push(flags(write));
    if let Some(key) = write.key {
        out.extend_from_slice(&key.scope);
        out.extend_from_slice(&key.body);
    }
    if let Some(spooled) = spooled {
        put_bytes(&mut out, spooled.path.file_name()?.to_str()?.as_bytes());
        put_number(&mut out, spooled.len);
        out.extend_from_slice(&spooled.crc.to_le_bytes());
    }

    // Recovery reads no further than this.
    put_bytes(&mut out, write.id.as_bytes());
    put_bytes(&mut out, write.method.as_str().as_bytes());
    put_bytes(&mut out, write.target.as_bytes());
    put_headers(&mut out, write.headers);
    if let WriteBody::Memory(bytes) = write.body {
        out.extend_from_slice(bytes);
    }

    let len = u32::try_from(out.len() - RECORD_HEADER).ok().filter(|len| *len < MAX_WRITE_BYTES)?;
    let crc = crc32c::crc32c(&out[WRITE_HEADER..]);
    fill_header(&mut out, kind::APPEND, len, crc);
    Some(out)
}

fn flags(write: &WriteFields<'_>) -> u8 {
    let keyed = if write.key.is_some() { flag::KEYED } else { 0 };
    let spooled = if matches!(write.body, WriteBody::Spooled(_)) { flag::SPOOLED } else { 0 };
    let delete = if *write.method == Method::DELETE { flag::DELETE } else { 0 };
    keyed | spooled | delete
}

fn fill_header(record: &mut [u8], kind: u8, len: u32, crc: u32) {
    record[0] = kind;
    record[1..5].copy_from_slice(&len.to_le_bytes());
    record[5..RECORD_HEADER].copy_from_slice(&crc.to_le_bytes());
}

/// Fills in the sequence of an encoded write.
pub(crate) fn set_sequence(encoded: &mut [u8], sequence: u64) {
    encoded[RECORD_HEADER..WRITE_HEADER].copy_from_slice(&sequence.to_le_bytes());
}

/// Appends headers, repeated ones included.
pub(crate) fn put_headers(out: &mut Vec<u8>, headers: &Fields) {
    put_number(out, headers.len() as u64);
    for (name, value) in headers.iter() {
        put_bytes(out, name);
        put_bytes(out, value);
    }
}

fn state_code(state: DeliveryState) -> u8 {
    match state {
        DeliveryState::Pending => 0,
        DeliveryState::Delivered => 1,
        DeliveryState::Dead => 2,
        DeliveryState::Discarded => 3,
        DeliveryState::Rejected => 4,
    }
}

/// Appends a record to a frame. For writes, use [`encode_append`].
pub(crate) fn encode(out: &mut Vec<u8>, record: &Record) {
    enclose(out, |out| encode_data(out, record));
}

/// Appends the unanswered set of the preceding write in the frame.
pub(crate) fn encode_unanswered(out: &mut Vec<u8>, unanswered: &Unanswered, sequence: u64) {
    enclose(out, |out| {
        unanswered.encode(out, sequence);
        kind::UNANSWERED
    });
}

/// Appends a record. `put_data` appends its data, and returns its kind.
fn enclose(out: &mut Vec<u8>, put_data: impl FnOnce(&mut Vec<u8>) -> u8) {
    let start = out.len();
    out.extend_from_slice(&[0; RECORD_HEADER]);
    let kind = put_data(out);

    let data = &out[start + RECORD_HEADER..];
    let len = data.len() as u32;
    let crc = crc32c::crc32c(data);
    fill_header(&mut out[start..], kind, len, crc);
}

fn put_all(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        put_number(out, *number);
    }
}

/// Appends the data of a record, and returns its kind.
fn encode_data(out: &mut Vec<u8>, record: &Record) -> u8 {
    match record {
        Record::Append(append) => {
            debug_assert!(false, "write {} must be encoded by encode_append", append.sequence);
            0
        }
        Record::Failed { slot, sequence, attempts, failures, status, error } => {
            let numbers =
                [(*slot).into(), *sequence, (*attempts).into(), (*failures).into(), (*status).into()];
            put_all(out, &numbers);
            put_bytes(out, error.as_bytes());
            kind::FAILED
        }
        Record::Finished { slot, sequence, state, attempts, status, digest, error } => {
            put_all(out, &[(*slot).into(), *sequence]);
            out.push(state_code(*state));
            put_all(out, &[(*attempts).into(), (*status).into()]);
            out.extend_from_slice(&digest.to_le_bytes());
            put_bytes(out, error.as_bytes());
            kind::FINISHED
        }
        Record::Rejected { sequence, status } => {
            put_all(out, &[*sequence, (*status).into()]);
            kind::REJECTED
        }
        Record::Subscribe { slot, name } | Record::Rename { slot, name } => {
            put_number(out, (*slot).into());
            put_bytes(out, name.as_bytes());
            if matches!(record, Record::Subscribe { .. }) { kind::SUBSCRIBE } else { kind::RENAME }
        }
        Record::Unsubscribe { slot } => {
            put_number(out, (*slot).into());
            kind::UNSUBSCRIBE
        }
        Record::Discard { slot, until } => {
            put_all(out, &[(*slot).into(), *until]);
            kind::DISCARD
        }
        Record::Snapshot(snapshot) => {
            encode_snapshot(out, snapshot);
            kind::SNAPSHOT
        }
        Record::Trim { segment } => {
            put_number(out, *segment);
            kind::TRIM
        }
        Record::Reopened => kind::REOPENED,
        Record::Closed => kind::CLOSED,
        Record::Rewind { slot, from } => {
            put_all(out, &[(*slot).into(), *from]);
            kind::REWIND
        }
        Record::Park { slot } => {
            put_number(out, (*slot).into());
            kind::PARK
        }
        Record::Clone { slot, from, at_ms } => {
            put_all(out, &[(*slot).into(), from.map_or(0, |from| u64::from(from) + 1), *at_ms]);
            kind::CLONE
        }
        Record::Sending { slot, sequence, sent } => {
            put_all(out, &[(*slot).into(), *sequence, (*sent).into()]);
            kind::SENDING
        }
        Record::Evidence { slot, sequence, evidence } => {
            put_all(out, &[(*slot).into(), *sequence]);
            out.extend_from_slice(&evidence.fingerprint.to_le_bytes());
            out.push(evidence.flags());
            kind::EVIDENCE
        }
        Record::Reference { sequence, bytes } => {
            put_number(out, *sequence);
            put_bytes(out, bytes);
            kind::REFERENCE
        }
        Record::Note { version, slot, change } => {
            put_all(out, &[*version, (*slot).into()]);
            encode_note_change(out, change);
            kind::NOTE
        }
        Record::Boot(boot) => {
            put_bytes(out, boot.as_bytes());
            kind::BOOT
        }
        Record::PowerCut => kind::POWER_CUT,
    }
}

fn encode_note_change(out: &mut Vec<u8>, change: &NoteChange) {
    match change {
        NoteChange::Set { key, value } => {
            out.push(note::SET);
            put_bytes(out, key);
            put_bytes(out, value);
        }
        NoteChange::Remove { key } => {
            out.push(note::REMOVE);
            put_bytes(out, key);
        }
        NoteChange::CopyOf(from) => put_all(out, &[note::COPY_OF.into(), (*from).into()]),
    }
}

fn encode_snapshot(out: &mut Vec<u8>, snapshot: &Snapshot) {
    put_all(out, &[snapshot.next, snapshot.next_slot.into(), snapshot.trim]);
    match snapshot.previous {
        None => out.push(0),
        Some(FileEnd { number, len }) => {
            out.push(1);
            put_all(out, &[number, len]);
        }
    }

    put_number(out, snapshot.nodes.len() as u64);
    for SubscribedNode { slot, name, since } in &snapshot.nodes {
        put_number(out, (*slot).into());
        put_bytes(out, name.as_bytes());
        put_number(out, *since);
    }

    // Empty lists at the end are omitted.
    if !snapshot.parked.is_empty() || !snapshot.clones.is_empty() {
        put_number(out, snapshot.parked.len() as u64);
        for ParkedNode { slot, until } in &snapshot.parked {
            put_all(out, &[(*slot).into(), *until]);
        }
    }
    if !snapshot.clones.is_empty() {
        put_number(out, snapshot.clones.len() as u64);
        for CloneTarget { slot, source } in &snapshot.clones {
            put_all(out, &[(*slot).into(), source.slot.into(), source.begun_ms]);
        }
    }
}
