//! The format of a record: a header of fixed size, and perhaps a zstd frame. No I/O.
//!
//! The header is a frame that zstd skips. Its numbers have eight bytes each, least significant first.

use standby::Position;
use twox_hash::XxHash3_64;

use crate::mark::Mark;

pub(super) const FORMAT: u64 = 1;
pub(super) const HEADER_BYTES: usize = MAGIC.len() + 8 * (FIELDS + 1);
/// Before compression, and after.
pub(super) const LARGEST_PAYLOAD: usize = 256 << 20;

/// The magic number of a skippable frame, and the length of the rest.
const MAGIC: [u8; 8] = [0x5b, 0x2a, 0x4d, 0x18, 64, 0, 0, 0];
/// Beside the header's own checksum.
const FIELDS: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The first record of a file. `previous_length` is how much of the file before it counts, or zero if it begins a
    /// chain.
    Start { format: u64, number: u64, previous_length: u64 },
    /// The payload has encoded changes, each behind its length in four bytes.
    Changes,
    /// The changes so far lead to this state.
    Mark(Mark),
    /// The payload says what a machine needs to run the service from here on.
    Description,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) payload_length: u64,
    payload_checksum: u64,
    /// So much of the file was on the disk when this was written. A power cut explains no fault before that.
    pub(super) synced_length: u64,
}

impl Header {
    pub(super) fn new(kind: Kind, payload: &[u8], synced_length: u64) -> Self {
        Self {
            kind,
            payload_length: payload.len() as u64,
            payload_checksum: XxHash3_64::oneshot(payload),
            synced_length,
        }
    }

    pub(super) fn describes(&self, payload: &[u8]) -> bool {
        self.payload_checksum == XxHash3_64::oneshot(payload)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let of_kind = match self.kind {
            Kind::Start { format, number, previous_length } => [1, format, number, previous_length],
            Kind::Changes => [2, 0, 0, 0],
            Kind::Mark(Mark { position, time }) => [3, position.epoch, position.number, time.cast_unsigned()],
            Kind::Description => [4, 0, 0, 0],
        };
        let fields =
            of_kind.into_iter().chain([self.payload_length, self.payload_checksum, self.synced_length]);

        let mut bytes = MAGIC.to_vec();
        bytes.extend(fields.flat_map(u64::to_le_bytes));
        bytes.extend(XxHash3_64::oneshot(&bytes).to_le_bytes());
        bytes
    }

    /// `None` unless the bytes begin with a whole header.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.get(..HEADER_BYTES)?.split_last_chunk()?;
        let fields = content.strip_prefix(&MAGIC)?;
        if u64::from_le_bytes(*checksum) != XxHash3_64::oneshot(content) {
            return None;
        }

        let fields: [[u8; 8]; FIELDS] = fields.as_chunks().0.try_into().ok()?;
        let [kind, first, second, third, payload_length, payload_checksum, synced_length] =
            fields.map(u64::from_le_bytes);
        let kind = match kind {
            1 => Kind::Start { format: first, number: second, previous_length: third },
            2 => Kind::Changes,
            3 => Kind::Mark(Mark {
                position: Position { epoch: first, number: second },
                time: third.cast_signed(),
            }),
            4 => Kind::Description,
            _ => return None,
        };
        (payload_length <= LARGEST_PAYLOAD as u64).then_some(Self {
            kind,
            payload_length,
            payload_checksum,
            synced_length,
        })
    }
}

pub(super) fn push_change(payload: &mut Vec<u8>, change: &[u8]) {
    payload.extend((change.len() as u32).to_le_bytes());
    payload.extend(change);
}

pub(super) fn changes_in(mut payload: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = payload.split_first_chunk()?;
        let (change, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        payload = rest;
        Some(change)
    })
}
