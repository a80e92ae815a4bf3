//! The wire format between a node and its applications. The first frame of a message is its kind. Pure.

use std::fmt::Write;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use cluster::{Event, Message, Names, Payload, Target};
use serde_json::{Value, json};
use zmq_link::Multipart;

use crate::event;

/// The protocol version, sent in the welcome.
pub const VERSION: u32 = 1;

/// Maximum number of payloads in one `messages` message. The byte limit below does not apply to a single
/// payload.
pub const MAX_COMBINED: usize = 512;
const MAX_COMBINED_BYTES: usize = 256 << 10;

/// A message from an application.
#[derive(Debug, PartialEq, Eq)]
pub enum AppMessage {
    /// `hello`: the application connects, and subscribes to these events.
    Hello(Subscription),
    /// It can take this many more events.
    Credit(u64),
    /// A message to be sent.
    Send(Target, Payload),
    /// Several messages to the same target.
    SendAll(Target, Vec<Bytes>),
}

/// Which events an application wants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// Number of events that it can take; `None`: it wants none yet.
    pub credit: Option<u64>,
    /// Whether consecutive messages may be combined.
    pub in_batches: bool,
    /// Whether messages to this node alone come under kinds of their own.
    pub marks_direct: bool,
    /// Its last cursor; empty: none yet. `None`: it wants no cursors.
    pub cursor: Option<String>,
}

/// Parses a message from an application.
///
/// # Errors
/// An error message for the application.
pub fn read(mut message: Multipart) -> Result<AppMessage, String> {
    match &message[..] {
        [kind] if *kind == "hello" => Ok(AppMessage::Hello(Subscription::default())),
        [kind, credit] if *kind == "hello" => {
            Ok(AppMessage::Hello(Subscription { credit: Some(number(credit)?), ..Subscription::default() }))
        }
        [kind, credit, how, cursor @ ..] if *kind == "hello" && cursor.len() < 2 && is_how(how) => {
            let cursor = cursor.first().map(|cursor| text(cursor).map(str::to_owned)).transpose()?;
            let credit = if credit.is_empty() { None } else { Some(number(credit)?) };
            let how = text(how)?;
            let (in_batches, marks_direct) = (how.contains("batches"), how.contains("direct"));
            Ok(AppMessage::Hello(Subscription { credit, in_batches, marks_direct, cursor }))
        }
        [kind, credit] if *kind == "credit" => Ok(AppMessage::Credit(number(credit)?)),
        [kind, target, _] if *kind == "send" => {
            let target = to(target)?;
            Ok(AppMessage::Send(target, message.take(2).into()))
        }
        [kind, target, _, content_type] if *kind == "send" => {
            let target = to(target)?;
            let content_type = Some(text(content_type)?).filter(|text| !text.is_empty()).map(Arc::from);
            Ok(AppMessage::Send(target, Payload { bytes: message.take(2), content_type }))
        }
        [kind, target, _, ..] if *kind == "messages" => {
            let target = to(target)?;
            Ok(AppMessage::SendAll(target, message.into_frames().skip(2).collect()))
        }
        [kind, rest @ ..] => Err(format!(
            "invalid request '{}' with {} more frames: expected hello [CREDIT [HOW [CURSOR]]], credit \
             N, send TARGET PAYLOAD [CONTENT-TYPE], or messages TARGET PAYLOAD...",
            String::from_utf8_lossy(&kind[..kind.len().min(32)]),
            rest.len()
        )),
        [] => Err("invalid request: the message has no frames".to_owned()),
    }
}

fn is_how(frame: &Bytes) -> bool {
    frame.split(|byte| *byte == b' ').all(|word| matches!(word, b"" | b"batches" | b"direct"))
}

fn text(frame: &Bytes) -> Result<&str, String> {
    std::str::from_utf8(frame).map_err(|_| "a text frame is not valid UTF-8".to_owned())
}

fn number(frame: &Bytes) -> Result<u64, String> {
    let text = text(frame)?;
    text.parse().map_err(|_| format!("'{text}' is not a number: write credit in decimal digits"))
}

fn to(frame: &Bytes) -> Result<Target, String> {
    let name = text(frame)?;
    // The answer repeats the name, so truncate it. A truncated name is still too long to match any node.
    let name = name.char_indices().nth(256).map_or(name, |(end, _)| &name[..end]);
    Ok(if name == "*" { Target::Cluster } else { Target::Node(name.into()) })
}

/// The answer to a hello.
#[derive(Debug)]
pub struct Welcome<'a> {
    /// This node.
    pub node: &'a str,
    /// The current members.
    pub members: Vec<Arc<str>>,
    /// Whether there is a quorum.
    pub quorum: bool,
    /// Maximum number of unanswered messages.
    pub messages: usize,
    /// Maximum number of unanswered bytes.
    pub bytes: usize,
    /// For an application that wants cursors: its start position, and whether it resumed there.
    pub cursor: Option<(String, bool)>,
}

impl Welcome<'_> {
    /// Encodes the welcome.
    pub fn frames(&self) -> Multipart {
        let members: Vec<&str> = self.members.iter().map(|name| &**name).collect();
        let mut data = json!({
            "version": VERSION,
            "node": self.node,
            "members": members,
            "quorum": self.quorum,
            "messages": self.messages,
            "bytes": self.bytes,
        });
        if let Some((cursor, resumed)) = &self.cursor {
            data["cursor"] = cursor.as_str().into();
            data["resumed"] = (*resumed).into();
        }
        pair("welcome", data.to_string())
    }
}

/// Payloads up to this size are copied next to the frames before them.
const SHORT: usize = 256;

/// Allocates short frames from one piece of memory: an allocation for each would cost more than the rest of the work.
#[derive(Debug)]
pub struct FrameArena(BytesMut);

impl Default for FrameArena {
    fn default() -> Self {
        // When it is used up, a new block of the same size is allocated.
        Self(BytesMut::with_capacity(16 << 10))
    }
}

impl FrameArena {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        self.0.extend_from_slice(bytes);
        self.0.split().freeze()
    }

    fn number(&mut self, number: u64) -> Bytes {
        // Writing to memory cannot fail.
        let _ = write!(self.0, "{number}");
        self.0.split().freeze()
    }

    fn payload(&mut self, message: &Message) -> Bytes {
        if message.payload.len() <= SHORT { self.copy(&message.payload) } else { message.payload.clone() }
    }
}

/// Encodes a message: kind, node, sequence, payload, and the content type if there is one.
pub fn of_message(message: &Message, marks_direct: bool, arena: &mut FrameArena) -> Multipart {
    let mut frames =
        Multipart::single(if marks_direct && message.direct { "direct-message" } else { "message" });
    frames.push(arena.copy(message.node.as_bytes()));
    frames.push(arena.number(message.sequence));
    frames.push(arena.payload(message));
    if let Some(content_type) = &message.content_type {
        frames.push(arena.copy(content_type.as_bytes()));
    }
    frames
}

/// Encodes a gap of `count` events.
pub fn gap(count: u64, at: SystemTime) -> Multipart {
    of_event(&Event::Gap(count), &event::data(&Event::Gap(count), at))
}

/// Encodes any other event: kind, node, an empty frame, data as JSON.
pub fn of_event(event: &Event, data: &Value) -> Multipart {
    let mut frames = Multipart::single(event::kind(event));
    frames.push(Bytes::copy_from_slice(event::node(event).as_bytes()));
    frames.push(Bytes::new());
    frames.push(data.to_string());
    frames
}

/// A `quorum` event with all members, for an application that may have missed changes of either.
pub fn membership(state: &(Vec<Arc<str>>, bool), at: SystemTime) -> Multipart {
    of_event(&Event::Quorum(state.1), &event::membership(state, at))
}

/// Combines messages from the start of `events`, whose first is `first`, and returns how many: up to `most`
/// from one node, with consecutive numbers, no content type and no loss between them. The frames are kind,
/// node, first sequence number, payloads.
///
/// With small messages, libzmq takes twice as much processor time as our own code, and its cost depends on the number
/// of frames. A message by itself takes four frames, and each further one in a batch adds only one.
pub fn combine(
    first: &Message,
    events: &[Event],
    most: u64,
    marks_direct: bool,
    arena: &mut FrameArena,
) -> (Multipart, usize) {
    let mut frames =
        Multipart::single(if marks_direct && first.direct { "direct-messages" } else { "messages" });
    frames.push(arena.copy(first.node.as_bytes()));
    frames.push(arena.number(first.sequence));
    frames.push(arena.payload(first));
    let (mut count, mut bytes) = (1, first.payload.len());
    let most = usize::try_from(most).unwrap_or(usize::MAX).min(MAX_COMBINED);
    for (event, sequence) in events.iter().zip(first.sequence..).take(most).skip(1) {
        let Event::Message(message) = event else { break };
        bytes += message.payload.len();
        let in_a_row = message.sequence == sequence && message.missed == 0 && message.node == first.node;
        let other_kind = message.content_type.is_some() || marks_direct && message.direct != first.direct;
        if !in_a_row || other_kind || bytes > MAX_COMBINED_BYTES {
            break;
        }
        frames.push(arena.payload(message));
        count += 1;
    }
    (frames, count)
}

/// Encodes a `gap` for messages from `node` that were lost before its next one.
pub fn missed(node: &str, count: u64, at: SystemTime) -> Multipart {
    let mut frames = Multipart::single("gap");
    frames.push(Bytes::copy_from_slice(node.as_bytes()));
    frames.push(Bytes::new());
    frames.push(json!({ "count": count, "node": node, "time": event::time(at) }).to_string());
    frames
}

/// Outcome of a run of messages from an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Messages that were accepted, with consecutive sequence numbers.
    Sent {
        /// Number of messages.
        count: u64,
        /// The first sequence number.
        sequence: u64,
        /// Peers for which they were queued.
        accepted: Names,
        /// Those of them that are offline.
        queued: Names,
        /// Peers that will not get them.
        undelivered: Names,
    },
    /// Messages that were refused for the same reason.
    Refused {
        /// Number of messages.
        count: u64,
        /// The reason.
        error: String,
    },
}

impl Outcome {
    /// Merges the next outcome into this one if they are of the same kind.
    pub fn join(&mut self, next: &Self) -> bool {
        match (self, next) {
            (
                Self::Sent { count, sequence, accepted, queued, undelivered },
                Self::Sent {
                    count: more,
                    sequence: from,
                    accepted: also,
                    queued: also_queued,
                    undelivered: nor,
                },
            ) if *from == *sequence + *count
                && same(accepted, also)
                && same(queued, also_queued)
                && same(undelivered, nor) =>
            {
                *count += more;
                true
            }
            (Self::Refused { count, error }, Self::Refused { count: more, error: why }) if error == why => {
                *count += more;
                true
            }
            _ => false,
        }
    }

    fn json(&self) -> Value {
        let names = |names: &Names| names.iter().map(|name| Value::from(&**name)).collect::<Vec<_>>();
        match self {
            Self::Sent { count, sequence, accepted, queued, undelivered } => {
                let mut json = json!({
                    "count": count,
                    "sequence": sequence,
                    "accepted": names(accepted),
                    "undelivered": names(undelivered),
                });
                if !queued.is_empty() {
                    json["queued"] = names(queued).into();
                }
                json
            }
            Self::Refused { count, error } => json!({ "count": count, "error": error }),
        }
    }
}

fn same(one: &Names, other: &Names) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

/// The answer to messages.
pub fn sent(outcomes: &[Outcome]) -> Multipart {
    pair("sent", Value::from(outcomes.iter().map(Outcome::json).collect::<Vec<_>>()).to_string())
}

/// A ping.
pub fn ping() -> Multipart {
    Multipart::single("ping")
}

/// Moves the application's cursor to just after this event; it counts further events from there.
pub fn cursor(id: String) -> Multipart {
    pair("cursor", id)
}

/// The node is shutting down, and has sent the application all its events or reported them as a gap.
pub fn bye() -> Multipart {
    Multipart::single("bye")
}

/// Tells the application that its message was invalid or refused.
pub fn error(sentence: &str) -> Multipart {
    pair("error", sentence.to_owned())
}

fn pair(kind: &'static str, rest: String) -> Multipart {
    let mut frames = Multipart::single(kind);
    frames.push(rest);
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(frames: &[&'static [u8]]) -> Result<AppMessage, String> {
        read(frames.iter().copied().collect())
    }

    #[test]
    fn what_applications_say_is_read() {
        assert_eq!(said(&[b"hello"]), Ok(AppMessage::Hello(Subscription::default())));
        let hello = |in_batches, cursor: Option<&str>| {
            let cursor = cursor.map(str::to_owned);
            Ok(AppMessage::Hello(Subscription { credit: Some(500), in_batches, marks_direct: false, cursor }))
        };
        assert_eq!(said(&[b"hello", b"500"]), hello(false, None));
        assert_eq!(said(&[b"hello", b"500", b"batches"]), hello(true, None));
        assert_eq!(said(&[b"hello", b"500", b"", b""]), hello(false, Some("")));
        assert_eq!(said(&[b"hello", b"500", b"batches", b"a-7+1"]), hello(true, Some("a-7+1")));
        let only_sends = Subscription { cursor: Some(String::new()), ..Subscription::default() };
        assert_eq!(said(&[b"hello", b"", b"", b""]), Ok(AppMessage::Hello(only_sends)));
        assert_eq!(said(&[b"credit", b"7"]), Ok(AppMessage::Credit(7)));
        let all = AppMessage::Send(Target::Cluster, "x".into());
        assert_eq!(said(&[b"send", b"*", b"x"]), Ok(all));
        let one = AppMessage::Send(Target::Node("n2".into()), Payload::from("x").of_type("text/plain"));
        assert_eq!(said(&[b"send", b"n2", b"x", b"text/plain"]), Ok(one));
    }

    #[test]
    fn unknown_messages_get_an_error() {
        for bad in [
            &[b"hello".as_slice(), b"many"] as &[&'static [u8]],
            &[b"hello", b"1", b"what"],
            &[b"hello", b"1", b"batches", b"", b""],
            &[b"credit"],
            &[b"credit", b"-1"],
            &[b"messages", b"*"],
            &[b"send", b"*"],
            &[b"send", b"\xff", b"x"],
            &[b""],
        ] {
            assert!(said(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn outcomes_in_a_row_are_one() {
        let all: Names = ["n2".into(), "n3".into()].into();
        let none: Names = [].into();
        let sent = |sequence, accepted: &Names, undelivered: &Names| Outcome::Sent {
            count: 1,
            sequence,
            queued: Names::default(),
            accepted: accepted.clone(),
            undelivered: undelivered.clone(),
        };
        let mut first = sent(7, &all, &none);
        assert!(first.join(&sent(8, &["n2".into(), "n3".into()].into(), &none)));
        assert!(!first.join(&sent(10, &all, &none)), "not in a row");
        assert!(!first.join(&sent(9, &none, &all)), "not of the same");
        assert_eq!(first.json(), json!({"count":2,"sequence":7,"accepted":["n2","n3"],"undelivered":[]}));
        let refused = |error: &str| Outcome::Refused { count: 1, error: error.to_owned() };
        let mut first = refused("a");
        assert!(first.join(&refused("a")) && !first.join(&refused("b")));
        assert_eq!(first.json(), json!({"count":2,"error":"a"}));
    }
}
