//! Parses the messages that a node sends to its applications. Pure.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use zmq_link::Multipart;

use crate::event::{ApiCall, Event, Level, LogLine, Message, Names, Receipt, Undelivered};

/// A message from the node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NodeMessage {
    Welcome(Welcome),
    /// Events, and the credit that they used.
    Events(Vec<Event>, u64),
    /// Number of messages from a peer that were lost before the next one.
    Missed(u64),
    /// The current members and quorum, sent as an event after a gap.
    Membership(Membership),
    /// The outcome of each message, run-length encoded.
    Sent(Vec<Outcome>),
    /// The application's cursor from now on.
    Cursor(String),
    /// The node is shutting down and has sent everything for this application.
    Bye,
    Error(Arc<str>),
    /// A ping, or a message that this version cannot parse.
    Other,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Welcome {
    #[serde(flatten)]
    pub(super) membership: Membership,
    pub(super) messages: usize,
    pub(super) bytes: usize,
    pub(super) cursor: String,
    pub(super) resumed: bool,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) members: Vec<String>,
    pub(super) quorum: bool,
}

/// The outcome of a run of consecutive messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Refused { count: u64, error: Arc<str> },
    Sent { count: u64, sequence: u64, accepted: Names, queued: Names, undelivered: Names },
}

impl Outcome {
    fn read(json: &Value) -> Option<Self> {
        let count = json["count"].as_u64()?;
        if let Some(error) = json["error"].as_str() {
            return Some(Self::Refused { count, error: error.into() });
        }
        let names = |key: &str| -> Option<Names> {
            json[key].as_array()?.iter().map(|name| name.as_str().map(Arc::from)).collect()
        };
        let (accepted, undelivered) = (names("accepted")?, names("undelivered")?);
        let queued = names("queued").unwrap_or_default();
        Some(Self::Sent { count, sequence: json["sequence"].as_u64()?, accepted, queued, undelivered })
    }

    pub(super) fn count(&self) -> u64 {
        match self {
            Self::Refused { count, .. } | Self::Sent { count, .. } => *count,
        }
    }

    /// The outcome of the message at this offset in the run.
    pub(super) fn of(&self, at: u64) -> Result<Receipt, Arc<str>> {
        match self {
            Self::Refused { error, .. } => Err(Arc::clone(error)),
            Self::Sent { sequence, accepted, queued, undelivered, .. } => {
                let (accepted, undelivered) = (Arc::clone(accepted), Arc::clone(undelivered));
                Ok(Receipt { sequence: sequence + at, accepted, queued: Arc::clone(queued), undelivered })
            }
        }
    }
}

/// Parses a message from the node.
pub(super) fn read(message: Multipart) -> NodeMessage {
    let frames: Vec<Bytes> = message.into_frames().collect();
    parse(&frames).unwrap_or(NodeMessage::Other)
}

fn parse(frames: &[Bytes]) -> Option<NodeMessage> {
    let text = |at: usize| std::str::from_utf8(frames.get(at)?).ok();
    Some(match text(0)? {
        "welcome" => NodeMessage::Welcome(serde_json::from_slice(frames.get(1)?).ok()?),
        "sent" => {
            let outcomes: Vec<Value> = serde_json::from_slice(frames.get(1)?).ok()?;
            NodeMessage::Sent(outcomes.iter().map(Outcome::read).collect::<Option<_>>()?)
        }
        "cursor" => NodeMessage::Cursor(text(1)?.to_owned()),
        "bye" => NodeMessage::Bye,
        "error" => NodeMessage::Error(text(1)?.into()),
        "ping" => NodeMessage::Other,
        kind @ ("message" | "messages" | "direct-message" | "direct-messages") => {
            let direct = kind.starts_with("direct-");
            let (node, first): (Arc<str>, u64) = (text(1)?.into(), text(2)?.parse().ok()?);
            let (payloads, content_type) = match kind {
                "message" | "direct-message" => (frames.get(3..4)?, text(4).map(Arc::from)),
                _ => (frames.get(3..)?, None),
            };
            let message = |(payload, sequence): (&Bytes, u64)| {
                let (node, payload, content_type) =
                    (Arc::clone(&node), payload.clone(), content_type.clone());
                Event::Message(Message { node, sequence, missed: 0, direct, content_type, payload })
            };
            NodeMessage::Events(payloads.iter().zip(first..).map(message).collect(), payloads.len() as u64)
        }
        kind => {
            let data: Value = serde_json::from_slice(frames.get(3)?).ok()?;
            if kind == "gap" && !text(1)?.is_empty() {
                return Some(NodeMessage::Missed(data["count"].as_u64()?));
            }
            if kind == "quorum" && data["members"].is_array() {
                return Some(NodeMessage::Membership(serde_json::from_value(data).ok()?));
            }
            // An event of an unknown kind still uses credit.
            NodeMessage::Events(event(kind, &data).into_iter().collect(), 1)
        }
    })
}

fn event(kind: &str, data: &Value) -> Option<Event> {
    let name = |key: &str| data[key].as_str().map(Arc::from);
    Some(match kind {
        "join" => Event::Join(name("node")?),
        "leave" => Event::Leave(name("node")?),
        "quorum" => Event::Quorum(data["quorum"].as_bool()?),
        "gap" => Event::Gap(data["count"].as_u64()?),
        "undelivered" => {
            let number = |key: &str| data[key].as_u64();
            let (from, to, count) = (number("from")?, number("to")?, number("count")?);
            Event::Undelivered(Undelivered { node: name("node")?, from, to, count })
        }
        "log" => {
            let level = data["level"].as_str()?;
            let level = [Level::Debug, Level::Info].into_iter().find(|known| known.as_str() == level);
            let message = data["message"].as_str()?.to_owned();
            Event::Log(LogLine { level: level.unwrap_or(Level::Warn), message })
        }
        "api" => {
            let bytes = match (data["data"].as_str(), data["data_base64"].as_str()) {
                (Some(text), _) => text.to_owned().into(),
                (None, text) => STANDARD.decode(text?).ok()?.into(),
            };
            Event::Api(ApiCall { from: name("from")?, action: name("action")?, data: bytes })
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(frames: &[&str]) -> NodeMessage {
        read(frames.iter().map(|frame| frame.as_bytes().to_vec()).collect())
    }

    #[test]
    fn what_a_node_says_is_read() {
        let NodeMessage::Events(events, 2) = of(&["messages", "n1", "7", "x", "y"]) else { panic!() };
        let Event::Message(last) = &events[1] else { panic!() };
        assert_eq!((&*last.node, last.sequence, &last.payload[..]), ("n1", 8, &b"y"[..]));
        let NodeMessage::Events(events, 1) = of(&["message", "n1", "7", "x", "text/plain"]) else { panic!() };
        assert!(matches!(&events[0], Event::Message(Message { content_type: Some(_), .. })));
        let call =
            Event::Api(ApiCall { from: "n2".into(), action: "go".into(), data: Bytes::from_static(b"\xff") });
        let json = r#"{"from":"n2","action":"go","data_base64":"/w==","time":"x"}"#;
        assert_eq!(of(&["api", "n2", "", json]), NodeMessage::Events(vec![call], 1));
        assert_eq!(of(&["gap", "n2", "", r#"{"count":3,"node":"n2"}"#]), NodeMessage::Missed(3));
        assert_eq!(of(&["gap", "", "", r#"{"count":3}"#]), NodeMessage::Events(vec![Event::Gap(3)], 1));
        let membership = Membership { members: vec!["n2".to_owned()], quorum: false };
        let json = r#"{"quorum":false,"time":"x","members":["n2"]}"#;
        assert_eq!(of(&["quorum", "", "", json]), NodeMessage::Membership(membership));
        assert_eq!(
            of(&["unknown", "", "", "{}"]),
            NodeMessage::Events(vec![], 1),
            "it counts, whatever it is"
        );
        assert_eq!(of(&["welcome"]), NodeMessage::Other);
        let sent =
            r#"[{"count":2,"sequence":5,"accepted":["n2"],"undelivered":[]},{"count":1,"error":"no"}]"#;
        let NodeMessage::Sent(outcomes) = of(&["sent", sent]) else { panic!() };
        assert_eq!(outcomes[0].of(1).unwrap().sequence, 6);
        assert_eq!(outcomes[1].of(0), Err("no".into()));
    }
}
