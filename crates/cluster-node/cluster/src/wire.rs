//! The wire format between nodes: one ZeroMQ frame each. `docs/design/cluster.md` has the table.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::settings::LARGEST_MESSAGE;
use crate::tags;

/// Version of the protocol; others are refused with a message.
pub(crate) const VERSION: u8 = 1;
/// Records are gathered into frames of about this size.
pub(crate) const BATCH: usize = 64 * 1024;
/// Maximum frame size: the largest message plus its headers.
pub(crate) const LARGEST_FRAME: usize = LARGEST_MESSAGE + 4096;

const RECORD_HEAD: usize = 8 + 1 + 1 + 4;
const DATA_HEAD: usize = 2 + 8 + 8;

/// How both ends of a new link introduce themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handshake {
    /// Identifies this run of the sender; never 0.
    pub(crate) incarnation: u64,
    /// Increases with each handshake of this run, so that a stale one can be recognized.
    pub(crate) epoch: u64,
    /// The sender's stream to the receiver; never 0. A new one begins when the receiver is configured again.
    pub(crate) stream: u64,
    /// The sender's receive window in bytes. If it is 0, the other end waits for a [`Frame::Window`].
    pub(crate) window_bytes: u64,
    /// The sender's receive window in messages.
    pub(crate) window_messages: u64,
    /// How much of the receiver's stream the sender has.
    pub(crate) progress: Option<StreamProgress>,
}

/// The receiver's progress in a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StreamProgress {
    /// The stream's number.
    pub(crate) stream: u64,
    /// The next expected position.
    pub(crate) next: u64,
    /// All positions below were delivered to the application.
    pub(crate) acked: u64,
    pub(crate) custody: Custody,
}

/// What has become of the acknowledged messages of a stream. A node of 0.6.0 does not say, which reads as all taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Custody {
    /// How many the node holds for a program that does not have them yet.
    pub(crate) held: u64,
    /// The sequence number of the first of those.
    pub(crate) oldest: u64,
    /// How many it has given up, since the stream began.
    pub(crate) lost: u64,
}

impl Custody {
    fn put(self, out: &mut Vec<u8>) {
        [self.held, self.oldest, self.lost].into_iter().for_each(|number| out.put_u64(number));
    }

    fn get(bytes: &mut Bytes) -> Self {
        let mut number = || bytes.try_get_u64().unwrap_or_default();
        Self { held: number(), oldest: number(), lost: number() }
    }
}

/// Why a handshake was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The name is not configured.
    Unknown,
    /// The link is administratively down.
    AdminDown,
    /// Another link between the two is being established.
    Duplicate,
    /// This run of the node was replaced by a newer one of the same name.
    Replaced,
    /// The node is shutting down.
    Stopping,
    /// Sent over an established link, which stays: another process of the same name has tried to connect.
    DuplicateName,
    /// An unknown reason, from a newer version.
    Other(u8),
}

impl Refusal {
    const ALL: [Self; 6] = [
        Self::Unknown,
        Self::AdminDown,
        Self::Duplicate,
        Self::Replaced,
        Self::Stopping,
        Self::DuplicateName,
    ];

    fn code(self) -> u8 {
        match self {
            Self::Unknown => 1,
            Self::AdminDown => 2,
            Self::Duplicate => 3,
            Self::Replaced => 4,
            Self::Stopping => 6,
            Self::DuplicateName => 7,
            Self::Other(code) => code,
        }
    }

    fn of(code: u8) -> Self {
        Self::ALL.into_iter().find(|known| known.code() == code).unwrap_or(Self::Other(code))
    }

    /// The message for the refused peer.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Self::Unknown => "the peer does not know this node: add this node to its peers",
            Self::AdminDown => "the link is administratively down at the peer (admindown)",
            Self::Duplicate => "another link to the peer is being established",
            Self::Replaced => {
                "the name is used twice: a newer process with the same name is already connected; stop one \
                 of the two"
            }
            Self::DuplicateName => "another process tried to connect to the peer under this node's name",
            Self::Stopping => "the peer is shutting down",
            Self::Other(_) => "the peer refused the link for a reason unknown to this version",
        }
    }
}

/// What a record carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A message to all.
    Broadcast,
    /// A message to this node.
    Direct,
    /// An action requested of this node; its name takes the place of the content type.
    Api,
}

/// A message within a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Its place in the stream.
    pub(crate) position: u64,
    /// The sender's sequence number.
    pub(crate) sequence: u64,
    pub(crate) kind: Kind,
    /// Content type, or action.
    pub(crate) label: Option<Arc<str>>,
    pub(crate) payload: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    /// The dialing end's handshake.
    Hello(Handshake),
    /// The answer to it: the link is up.
    Welcome(Handshake),
    /// Refuses a handshake. Over an established link it says that another process wants the peer's name, or that this
    /// node is shutting down.
    Refuse(Refusal),
    /// This connection no longer carries a link.
    Closed,
    /// The start position for a peer that has nothing of this stream.
    Start(u64),
    /// Records; see [`Records`].
    Data(Bytes),
    /// All positions below were delivered to the application.
    Ack(u64, Custody),
    /// Requests a pong. Carries a number to echo, and the position after the last record sent, so that the
    /// receiver detects a lost frame. The sender's encoded tags follow: older versions send none and ignore
    /// them, and repeating them makes up for any ping that is lost.
    Ping(u64, u64, Option<Bytes>),
    /// Answers a ping with its number.
    Pong(u64),
    /// A clean leave, with a last acknowledgement.
    Goodbye(u64, Custody),
    /// Updates the sender's receive window: bytes and messages.
    Window(u64, u64),
}

/// A protocol violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    #[error("the peer uses protocol version {0}, but this node uses version 1")]
    Version(u8),
    #[error("the peer sent a malformed frame")]
    Malformed,
    #[error("the peer acknowledged messages that were never sent")]
    Acknowledged,
}

impl Frame {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(96);
        out.put_u8(VERSION);
        match self {
            Self::Hello(handshake) => put_handshake(&mut out, 1, handshake),
            Self::Welcome(handshake) => put_handshake(&mut out, 2, handshake),
            Self::Refuse(refusal) => out.extend([3, refusal.code()]),
            Self::Closed => out.put_u8(4),
            Self::Data(records) => {
                out.put_u8(5);
                out.extend_from_slice(records);
            }
            Self::Ack(position, custody) => {
                put_number(&mut out, 6, *position);
                custody.put(&mut out);
            }
            Self::Ping(number, position, tags) => {
                put_number(&mut out, 7, *number);
                out.put_u64(*position);
                if let Some(tags) = tags {
                    out.put_u16(u16::try_from(tags.len()).unwrap_or(u16::MAX));
                    out.extend_from_slice(tags);
                }
            }
            Self::Pong(number) => put_number(&mut out, 8, *number),
            Self::Goodbye(position, custody) => {
                put_number(&mut out, 9, *position);
                custody.put(&mut out);
            }
            Self::Start(position) => put_number(&mut out, 10, *position),
            Self::Window(bytes, messages) => {
                put_number(&mut out, 11, *bytes);
                out.put_u64(*messages);
            }
        }
        out.into()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, WireError> {
        let version = bytes.try_get_u8().map_err(|_| WireError::Malformed)?;
        if version != VERSION {
            return Err(WireError::Version(version));
        }
        let kind = bytes.try_get_u8().map_err(|_| WireError::Malformed)?;
        Self::body(kind, bytes).ok_or(WireError::Malformed)
    }

    fn body(kind: u8, mut bytes: Bytes) -> Option<Self> {
        let frame = match kind {
            1 => Self::Hello(get_handshake(&mut bytes)?),
            2 => Self::Welcome(get_handshake(&mut bytes)?),
            3 => Self::Refuse(Refusal::of(bytes.try_get_u8().ok()?)),
            4 => Self::Closed,
            5 => return (!bytes.is_empty()).then_some(Self::Data(bytes)),
            6 => Self::Ack(bytes.try_get_u64().ok()?, Custody::get(&mut bytes)),
            7 => Self::Ping(bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?, get_tags(&mut bytes)),
            8 => Self::Pong(bytes.try_get_u64().ok()?),
            9 => Self::Goodbye(bytes.try_get_u64().ok()?, Custody::get(&mut bytes)),
            10 => Self::Start(bytes.try_get_u64().ok()?),
            11 => Self::Window(bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?),
            _ => return None,
        };
        Some(frame)
    }
}

fn put_number(out: &mut Vec<u8>, kind: u8, number: u64) {
    out.put_u8(kind);
    out.put_u64(number);
}

fn get_tags(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    // A copy, because it is kept, and must not keep the rest of a large frame.
    bytes.get(..length).filter(|_| length <= tags::LARGEST).map(Bytes::copy_from_slice)
}

fn put_handshake(out: &mut Vec<u8>, kind: u8, handshake: &Handshake) {
    out.put_u8(kind);
    let progress = handshake.progress.unwrap_or_default();
    for number in [
        handshake.incarnation,
        handshake.epoch,
        handshake.stream,
        handshake.window_bytes,
        handshake.window_messages,
        progress.stream,
        progress.next,
        progress.acked,
    ] {
        out.put_u64(number);
    }
    progress.custody.put(out);
}

fn get_handshake(bytes: &mut Bytes) -> Option<Handshake> {
    let mut number = || bytes.try_get_u64().ok();
    let (incarnation, epoch, stream) = (number()?, number()?, number()?);
    let (window_bytes, window_messages) = (number()?, number()?);
    let (known_stream, next, acked) = (number()?, number()?, number()?);
    let progress = StreamProgress { stream: known_stream, next, acked, custody: Custody::get(bytes) };
    let sound = incarnation != 0 && stream != 0 && progress.acked <= progress.next;
    let progress = (progress.stream != 0).then_some(progress);
    sound.then_some(Handshake { incarnation, epoch, stream, window_bytes, window_messages, progress })
}

/// Collects records into a data frame of at most [`BATCH`] bytes, or of one record of any size. Positions
/// within a frame are consecutive: a gap starts a new frame, whose header declares it.
#[derive(Debug)]
pub(crate) struct Batch {
    out: Vec<u8>,
}

impl Batch {
    /// Starts a frame at position `first`. Positions from `after`, the end of the previous frame, up to
    /// `first` were lost at the sender.
    pub(crate) fn new(after: u64, first: u64, capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity + DATA_HEAD + RECORD_HEAD);
        out.extend([VERSION, 5]);
        out.put_u64(after);
        out.put_u64(first);
        Self { out }
    }

    /// Adds a record.
    pub(crate) fn push(&mut self, sequence: u64, kind: Kind, label: Option<&str>, payload: &[u8]) {
        self.out.put_u64(sequence);
        self.out.put_u8(match kind {
            Kind::Broadcast => 0,
            Kind::Direct => 1,
            Kind::Api => 2,
        });
        let label = label.unwrap_or_default().as_bytes();
        self.out.put_u8(u8::try_from(label.len()).unwrap_or(u8::MAX));
        // A payload is no longer than `LARGEST_MESSAGE`.
        self.out.put_u32(u32::try_from(payload.len()).unwrap_or(u32::MAX));
        self.out.extend_from_slice(label);
        self.out.extend_from_slice(payload);
    }

    /// Whether one more record with this label and payload fits in the frame.
    pub(crate) fn fits(&self, label: Option<&str>, payload: &[u8]) -> bool {
        let record = RECORD_HEAD + label.map_or(0, str::len) + payload.len();
        self.out.len() <= DATA_HEAD || self.out.len() + record <= BATCH
    }

    pub(crate) fn finish(self) -> Bytes {
        self.out.into()
    }
}

/// The records of a data frame, one after the other.
#[derive(Debug)]
pub(crate) struct Records {
    bytes: Bytes,
    /// Where the sender's previous frame ended.
    pub(crate) after: u64,
    next: u64,
    /// The frame exceeds the batch size, which is only allowed for a single record.
    is_large: bool,
}

impl Records {
    pub(crate) fn new(mut bytes: Bytes) -> Result<Self, WireError> {
        let is_large = bytes.len() + 2 > BATCH;
        let after = bytes.try_get_u64().map_err(|_| WireError::Malformed)?;
        let next = bytes.try_get_u64().map_err(|_| WireError::Malformed)?;
        Ok(Self { bytes, after, next, is_large })
    }

    /// The next one; `None` at the end.
    pub(crate) fn next(&mut self) -> Option<Result<Record, WireError>> {
        (!self.bytes.is_empty()).then(|| self.record().ok_or(WireError::Malformed))
    }

    fn record(&mut self) -> Option<Record> {
        let bytes = &mut self.bytes;
        if bytes.len() < RECORD_HEAD {
            return None;
        }
        let sequence = bytes.get_u64();
        let kind = match bytes.get_u8() {
            0 => Kind::Broadcast,
            1 => Kind::Direct,
            2 => Kind::Api,
            _ => return None,
        };
        let (label, payload) = (usize::from(bytes.get_u8()), usize::try_from(bytes.get_u32()).ok()?);
        if bytes.len() < label + payload {
            return None;
        }
        let text = bytes.split_to(label);
        let label = if text.is_empty() { None } else { Some(std::str::from_utf8(&text).ok()?.into()) };
        let payload = bytes.split_to(payload);
        if self.is_large && !bytes.is_empty() {
            return None;
        }
        let position = self.next;
        self.next = position.checked_add(1)?;
        Some(Record { position, sequence, kind, label, payload })
    }
}

#[cfg(test)]
mod tests;
