//! Decodes records, and checks the checksum of each. Pure.

use bytes::Bytes;
use common::queue::Sequence;
use http::Method;
use http1::Fields;

use super::layout::{SEQUENCE_BYTES, flag, kind, note};
use super::record::{
    Append, CloneSource, CloneTarget, DecodedWrite, FileEnd, KeyDigests, NoteChange, ParkedNode, Record,
    Slot, Snapshot, SpoolRef, SubscribedNode,
};
use crate::codec::{Corrupt, Decoded, Input};
use crate::{DeliveryState, Evidence, Unanswered};

/// Reads the next record. Callers derive its offset from the remaining length of `input`.
pub(crate) fn decode(input: &mut Input<'_>) -> Decoded<Record> {
    let remaining_before = input.0.len();
    let Envelope { kind, mut data } = envelope(input)?;

    if kind == kind::APPEND {
        // The unanswered set counts towards the length of its write, so that one read fetches both.
        if input.0.first() == Some(&kind::UNANSWERED) {
            envelope(input)?;
        }
        let len = remaining_before - input.0.len();
        return append_head(&mut data, len as u32).map(Record::Append);
    }

    let record = decode_small(kind, &mut data)?;
    if data.is_empty() { Ok(record) } else { Err(Corrupt("a record has trailing bytes")) }
}

/// Decodes a complete write; `bytes` must be exactly its record.
pub(crate) fn decode_write(bytes: &Bytes, expected: Sequence) -> Decoded<DecodedWrite> {
    let mut input = Input(bytes);
    let Envelope { kind, mut data } = envelope(&mut input)?;
    let unanswered = unanswered(&mut input, expected)?;
    if kind != kind::APPEND || !input.is_empty() {
        return Err(Corrupt("expected a write record"));
    }

    // No checksum of the record covers the sequence.
    let head = append_head(&mut data, bytes.len() as u32)?;
    if head.sequence != expected.0 {
        return Err(Corrupt("a write has the wrong sequence"));
    }

    let id = data.text()?.into();
    let method = Method::from_bytes(data.bytes()?).map_err(|_| Corrupt("invalid method"))?;
    let target = data.text()?.into();
    let headers = headers(&mut data)?;
    Ok(DecodedWrite { head, id, method, target, headers, body: bytes.slice_ref(data.0), unanswered })
}

/// A record whose checksum is right.
struct Envelope<'a> {
    kind: u8,
    data: Input<'a>,
}

fn envelope<'a>(input: &mut Input<'a>) -> Decoded<Envelope<'a>> {
    let kind = input.byte()?;
    let len = u32::from_le_bytes(input.array()?);
    let crc = u32::from_le_bytes(input.array()?);
    let data = input.take(len as usize)?;

    let covered = if kind == kind::APPEND { data.get(SEQUENCE_BYTES..).unwrap_or_default() } else { data };
    if crc != crc32c::crc32c(covered) {
        return Err(Corrupt("checksum mismatch in a record"));
    }
    Ok(Envelope { kind, data: Input(data) })
}

/// Reads the unanswered set that follows a write, if there is one.
fn unanswered(input: &mut Input<'_>, sequence: Sequence) -> Decoded<Unanswered> {
    if input.0.first() != Some(&kind::UNANSWERED) {
        return Ok(Unanswered::NONE);
    }
    Unanswered::decode(&mut envelope(input)?.data, sequence.0)
}

/// Reads the part of a write that recovery needs.
fn append_head(data: &mut Input<'_>, len: u32) -> Decoded<Append> {
    let sequence = u64::from_le_bytes(data.array()?);
    let received_ms = data.number()?;
    let flags = data.byte()?;
    if flags & !(flag::KEYED | flag::SPOOLED | flag::DELETE) != 0 {
        return Err(Corrupt("a write has unknown flags"));
    }

    let key = match flags & flag::KEYED {
        0 => None,
        _ => Some(KeyDigests { scope: data.array()?, body: data.array()? }),
    };
    let spooled = match flags & flag::SPOOLED {
        0 => None,
        _ => Some(SpoolRef {
            name: data.text()?.to_owned(),
            len: data.number()?,
            crc: u32::from_le_bytes(data.array()?),
        }),
    };
    Ok(Append { sequence, received_ms, key, spooled, delete: flags & flag::DELETE != 0, len })
}

/// Reads what [`put_headers`](super::encode::put_headers) wrote.
pub(crate) fn headers(input: &mut Input<'_>) -> Decoded<Fields> {
    let mut headers = Fields::default();
    for _ in 0..input.number()? {
        let name = input.bytes()?;
        let value = input.bytes()?;
        headers.take(name, value).ok_or(Corrupt("invalid HTTP header"))?;
    }
    Ok(headers)
}

/// Decodes the data of any record but a write. The fields are read in the order in which they stand here.
fn decode_small(kind: u8, data: &mut Input<'_>) -> Decoded<Record> {
    Ok(match kind {
        kind::FAILED => Record::Failed {
            slot: data.small()?,
            sequence: data.number()?,
            attempts: data.small()?,
            failures: data.small()?,
            status: data.small()?,
            error: data.text()?.to_owned(),
        },
        kind::FINISHED => Record::Finished {
            slot: data.small()?,
            sequence: data.number()?,
            state: state(data.byte()?)?,
            attempts: data.small()?,
            status: data.small()?,
            digest: u64::from_le_bytes(data.array()?),
            error: data.text()?.to_owned(),
        },
        kind::REJECTED => Record::Rejected { sequence: data.number()?, status: data.small()? },
        kind::SUBSCRIBE => Record::Subscribe { slot: data.small()?, name: data.text()?.to_owned() },
        kind::UNSUBSCRIBE => Record::Unsubscribe { slot: data.small()? },
        kind::RENAME => Record::Rename { slot: data.small()?, name: data.text()?.to_owned() },
        kind::DISCARD => Record::Discard { slot: data.small()?, until: data.number()? },
        kind::SNAPSHOT => Record::Snapshot(snapshot(data)?),
        kind::TRIM => Record::Trim { segment: data.number()? },
        kind::REOPENED => Record::Reopened,
        kind::CLOSED => Record::Closed,
        kind::REWIND => Record::Rewind { slot: data.small()?, from: data.number()? },
        kind::PARK => Record::Park { slot: data.small()? },
        kind::CLONE => Record::Clone {
            slot: data.small()?,
            // The slot plus one, or 0 for none.
            from: data.small::<Slot>()?.checked_sub(1),
            at_ms: data.number()?,
        },
        kind::SENDING => {
            Record::Sending { slot: data.small()?, sequence: data.number()?, sent: data.byte()? == 1 }
        }
        kind::EVIDENCE => Record::Evidence {
            slot: data.small()?,
            sequence: data.number()?,
            evidence: Evidence::new(u64::from_le_bytes(data.array()?), data.byte()?),
        },
        kind::REFERENCE => Record::Reference { sequence: data.number()?, bytes: data.owned()? },
        kind::NOTE => {
            Record::Note { version: data.number()?, slot: data.small()?, change: note_change(data)? }
        }
        kind::BOOT => Record::Boot(data.text()?.to_owned()),
        kind::POWER_CUT => Record::PowerCut,
        _ => return Err(Corrupt("unknown record type")),
    })
}

fn note_change(data: &mut Input<'_>) -> Decoded<NoteChange> {
    Ok(match data.byte()? {
        note::SET => NoteChange::Set { key: data.owned()?, value: data.owned()? },
        note::REMOVE => NoteChange::Remove { key: data.owned()? },
        note::COPY_OF => NoteChange::CopyOf(data.small()?),
        _ => return Err(Corrupt("unknown change of a note")),
    })
}

fn snapshot(data: &mut Input<'_>) -> Decoded<Snapshot> {
    let next = data.number()?;
    let next_slot = data.small()?;
    let trim = data.number()?;
    let previous = match data.byte()? {
        0 => None,
        _ => Some(FileEnd { number: data.number()?, len: data.number()? }),
    };

    let mut nodes = Vec::new();
    for _ in 0..data.number()? {
        nodes.push(SubscribedNode {
            slot: data.small()?,
            name: data.text()?.to_owned(),
            since: data.number()?,
        });
    }

    // Empty lists at the end are omitted.
    let mut parked = Vec::new();
    if !data.is_empty() {
        for _ in 0..data.number()? {
            parked.push(ParkedNode { slot: data.small()?, until: data.number()? });
        }
    }

    let mut clones = Vec::new();
    if !data.is_empty() {
        for _ in 0..data.number()? {
            let slot = data.small()?;
            let source = CloneSource { slot: data.small()?, begun_ms: data.number()? };
            clones.push(CloneTarget { slot, source });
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
