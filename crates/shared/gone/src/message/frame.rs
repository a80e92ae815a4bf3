//! Frames between sender and holder. `docs/reference/gone-wire.md` specifies the bytes.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use zmq_link::Multipart;

/// The protocol version.
pub const VERSION: u8 = 1;
/// Maximum number of messages in one frame.
pub const MAX_MESSAGES: usize = 1024;
/// Maximum length of an id, in bytes.
pub const MAX_ID: usize = 200;
/// Size of the header that all frames share.
pub(crate) const COMMON: usize = 32;

/// Identifies a sender: random, one per process. Its messages are numbered per id.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct SenderId(pub [u8; 16]);

impl fmt::Display for SenderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for SenderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SenderId({self})")
    }
}

/// Fields that every frame has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct About {
    /// The id of the lease.
    pub id: Arc<str>,
    /// The sender; echoed in the holder's answers.
    pub sender: SenderId,
    /// The fencing token of the lease; 0 when unknown.
    pub token: u64,
    /// Counts the attempts of this sender; echoed by the holder.
    pub attempt: u32,
}

/// A frame: two parts for messages, one for everything else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Fields that every frame has.
    pub about: About,
    /// Content of this kind of frame.
    pub body: Body,
}

/// Content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Messages, from the sender.
    Data {
        /// The message before `first` that is neither acknowledged nor given up; 0 when there is none.
        previous: u64,
        /// The sequence number of the first message; the others are consecutive.
        first: u64,
        /// The payloads; never empty.
        messages: Vec<Bytes>,
    },
    /// The sender asks for an acknowledgement.
    Probe {
        /// The last sequence number sent before this probe.
        sent: u64,
    },
    /// The holder's progress with this sender.
    Ack {
        /// All messages up to this sequence number are acknowledged.
        acked: u64,
        /// All messages up to this sequence number were passed to the child.
        taken: u64,
        /// The number of the probe that this answers; 0 when it answers none.
        probed: u64,
    },
    /// The holder refuses one message, or all of them.
    Refused {
        /// The reason.
        why: Refusal,
        /// The sequence number of the refused message; 0 if the refusal is not about a single message.
        sequence: u64,
    },
}

/// Why a holder refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// This node does not hold the lease, or a newer lease exists.
    NotHolder,
    /// The child is being stopped or started.
    Stopping,
    /// An earlier message is missing; the sequence is the next one expected.
    Gap,
    /// The frame is for an earlier lease. The token is that of the current one.
    Turn,
    /// This message has a newline, and the child reads lines.
    Newline,
    /// This message is larger than the holder allows.
    TooLarge,
    /// The holder uses a different protocol version.
    Version,
    /// The child closed its stdin, so it accepts no more messages.
    StdinClosed,
    /// The child closed its descriptor for acknowledgements, so it gets no more messages.
    AcksClosed,
}

const REFUSALS: [Refusal; 9] = [
    Refusal::NotHolder,
    Refusal::Stopping,
    Refusal::Gap,
    Refusal::Turn,
    Refusal::Newline,
    Refusal::TooLarge,
    Refusal::Version,
    Refusal::StdinClosed,
    Refusal::AcksClosed,
];

/// Why a frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// An unsupported protocol version.
    #[error("unsupported protocol version {0}, expected {VERSION}")]
    Version(u8),
    /// The frame is malformed.
    #[error("malformed frame: {0}")]
    Malformed(&'static str),
}

impl Body {
    fn kind(&self) -> u8 {
        match self {
            Self::Data { .. } => 1,
            Self::Probe { .. } => 2,
            Self::Ack { .. } => 3,
            Self::Refused { .. } => 4,
        }
    }
}

impl Frame {
    /// The answer to a peer with another protocol version, whose id and sender cannot be read.
    pub(crate) fn other_version() -> Self {
        let about = About { id: "".into(), sender: SenderId::default(), token: 0, attempt: 0 };
        Self { about, body: Body::Refused { why: Refusal::Version, sequence: 0 } }
    }

    /// Encodes the frame as a ZeroMQ multipart message.
    pub fn encode(&self) -> Multipart {
        let id = self.about.id.as_bytes();
        let lengths = if let Body::Data { messages, .. } = &self.body { messages.len() } else { 0 };
        let mut head = BytesMut::with_capacity(COMMON + 25 + id.len() + 4 * lengths);
        head.put_u8(VERSION);
        head.put_u8(self.body.kind());
        head.put_u16_le(u16::try_from(id.len()).unwrap_or(u16::MAX));
        head.put_u32_le(self.about.attempt);
        head.put_u64_le(self.about.token);
        head.put_slice(&self.about.sender.0);
        match &self.body {
            Body::Data { previous, first, messages } => {
                head.put_u64_le(*previous);
                head.put_u64_le(*first);
                head.put_slice(id);
                for message in messages {
                    head.put_u32_le(u32::try_from(message.len()).unwrap_or(u32::MAX));
                }
                let mut frame = Multipart::single(head.freeze());
                frame.push(joined(messages));
                return frame;
            }
            Body::Probe { sent } => head.put_u64_le(*sent),
            Body::Ack { acked, taken, probed } => {
                head.put_u64_le(*acked);
                head.put_u64_le(*taken);
                head.put_u64_le(*probed);
            }
            Body::Refused { why, sequence } => {
                head.put_u64_le(*sequence);
                let number = REFUSALS.iter().position(|refusal| refusal == why).unwrap_or_default();
                head.put_u8(u8::try_from(number).unwrap_or_default() + 1);
            }
        }
        head.put_slice(id);
        Multipart::single(head.freeze())
    }

    /// Decodes a frame from untrusted bytes. Memory use is bounded by their length.
    ///
    /// # Errors
    /// [`FrameError`].
    pub fn decode(frame: &Multipart) -> Result<Self, FrameError> {
        let head = frame.first().ok_or(FrameError::Malformed("no part"))?;
        let mut fields = Fields(head);
        let version = fields.take::<1>()?[0];
        if version != VERSION {
            return Err(FrameError::Version(version));
        }
        let kind = fields.take::<1>()?[0];
        let id_length = usize::from(u16::from_le_bytes(fields.take()?));
        let attempt = u32::from_le_bytes(fields.take()?);
        let token = fields.number()?;
        let sender = SenderId(fields.take()?);
        if (kind == 1) != (frame.len() == 2) || frame.len() > 2 {
            return Err(FrameError::Malformed("wrong number of parts"));
        }
        let body = match kind {
            1 => Body::Data { previous: fields.number()?, first: fields.number()?, messages: Vec::new() },
            2 => Body::Probe { sent: fields.number()? },
            3 => Body::Ack { acked: fields.number()?, taken: fields.number()?, probed: fields.number()? },
            4 => {
                let sequence = fields.number()?;
                let number = usize::from(fields.take::<1>()?[0]);
                let why = number.checked_sub(1).and_then(|index| REFUSALS.get(index));
                Body::Refused { why: *why.ok_or(FrameError::Malformed("unknown refusal reason"))?, sequence }
            }
            _ => return Err(FrameError::Malformed("unknown frame kind")),
        };
        let id = fields.id(id_length)?;
        let about = About { id, sender, token, attempt };
        let body = match body {
            Body::Data { previous, first, .. } => {
                if first == 0 || previous >= first {
                    return Err(FrameError::Malformed("invalid sequence numbers"));
                }
                Body::Data { previous, first, messages: parted(fields.0, &frame[1])? }
            }
            _ if !fields.0.is_empty() => return Err(FrameError::Malformed("trailing bytes")),
            other => other,
        };
        Ok(Self { about, body })
    }
}

/// Concatenates messages, without a copy if there is only one.
fn joined(messages: &[Bytes]) -> Bytes {
    if let [single] = messages {
        return single.clone();
    }
    let mut all = BytesMut::with_capacity(messages.iter().map(Bytes::len).sum());
    messages.iter().for_each(|message| all.put_slice(message));
    all.freeze()
}

/// Splits the payload into messages of these lengths.
fn parted(lengths: &[u8], payload: &Bytes) -> Result<Vec<Bytes>, FrameError> {
    let (lengths, rest) = lengths.as_chunks::<4>();
    if !rest.is_empty() || lengths.is_empty() || lengths.len() > MAX_MESSAGES {
        return Err(FrameError::Malformed("invalid length table"));
    }
    let mut messages = Vec::with_capacity(lengths.len());
    let mut from = 0_usize;
    for length in lengths {
        let to = from.saturating_add(u32::from_le_bytes(*length) as usize);
        if to > payload.len() {
            return Err(FrameError::Malformed("the payload is shorter than its length table says"));
        }
        messages.push(payload.slice(from..to));
        from = to;
    }
    if from != payload.len() {
        return Err(FrameError::Malformed("the payload is longer than its length table says"));
    }
    Ok(messages)
}

/// The remaining bytes of the header.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let (field, rest) = self.0.split_first_chunk().ok_or(FrameError::Malformed("too short"))?;
        self.0 = rest;
        Ok(*field)
    }

    fn number(&mut self) -> Result<u64, FrameError> {
        self.take().map(u64::from_le_bytes)
    }

    fn id(&mut self, length: usize) -> Result<Arc<str>, FrameError> {
        let id = if length <= MAX_ID { self.0.split_at_checked(length) } else { None };
        let (id, rest) = id.ok_or(FrameError::Malformed("the id is too long or truncated"))?;
        self.0 = rest;
        std::str::from_utf8(id).map(Arc::from).map_err(|_| FrameError::Malformed("the id is not valid UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn about() -> About {
        About { id: "job".into(), sender: SenderId([7; 16]), token: 9, attempt: 3 }
    }

    fn roundtrip(body: Body) {
        let frame = Frame { about: about(), body };
        assert_eq!(Frame::decode(&frame.encode()), Ok(frame));
    }

    #[test]
    fn every_kind_comes_back() {
        roundtrip(Body::Data {
            previous: 4,
            first: 6,
            messages: vec!["one".into(), "".into(), "three".into()],
        });
        roundtrip(Body::Data { previous: 0, first: 1, messages: vec!["".into()] });
        roundtrip(Body::Probe { sent: 5 });
        roundtrip(Body::Ack { acked: 1, taken: 2, probed: 3 });
        REFUSALS.into_iter().for_each(|why| roundtrip(Body::Refused { why, sequence: 8 }));
    }

    #[test]
    fn the_bytes_are_those_of_the_reference() {
        let body = Body::Data { previous: 4, first: 6, messages: vec!["ab".into(), "c".into()] };
        let encoded = Frame { about: about(), body }.encode();
        let mut expected = vec![1, 1, 3, 0, 3, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0];
        expected.extend([7; 16]);
        expected.extend([4, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend(b"job\x02\0\0\0\x01\0\0\0");
        assert_eq!((&encoded[0][..], &encoded[1][..]), (&expected[..], &b"abc"[..]));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(
            mut head in prop::collection::vec(any::<u8>(), 0..80),
            kind in 0_u8..6,
            payload in prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
        ) {
            if head.len() > 4 {
                head[0] = VERSION;
                head[1] = kind;
                head[2] %= 8;
                head[3] = 0;
            }
            let frame: Multipart = std::iter::once(head).chain(payload).collect();
            if let Ok(read) = Frame::decode(&frame) {
                prop_assert_eq!(Frame::decode(&read.encode()), Ok(read));
            }
        }
    }
}
