//! Queries and replies as the data of calls between nodes: a line of JSON, and then the payload. Pure.

use std::time::Duration;

use bytes::Bytes;
use cluster::ApiCall;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The action of a call that is a query.
pub const QUERY: &str = "cluster-node/query";
/// The action of a call that is a reply.
pub const REPLY: &str = "cluster-node/reply";

/// Maximum size of the payload of a query, and of each reply.
pub const LARGEST_PAYLOAD: usize = 64 << 10;
/// The longest time for which replies are collected.
pub const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum length of a name or an id.
const LONGEST_NAME: usize = 64;

/// A request to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// Random; the reply repeats it.
    pub id: String,
    /// What is asked for.
    pub name: String,
    /// How long the asking node waits.
    pub timeout_ms: u64,
    /// Any bytes.
    #[serde(skip)]
    pub payload: Bytes,
}

/// What a node has to say to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The id of the query that this replies to.
    pub id: String,
    /// Why the node could not do what was asked.
    pub error: Option<String>,
    /// Any bytes.
    #[serde(skip)]
    pub payload: Bytes,
}

/// Whether this can be the name or the id of a query. Such text means the same in a shell, a path and a log.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let begins_plainly = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    begins_plainly && text.len() <= LONGEST_NAME && text.bytes().all(is_allowed)
}

/// # Errors
/// A message with the rules of [`is_name`].
pub fn check_name(text: &str) -> Result<(), String> {
    if is_name(text) {
        return Ok(());
    }

    let shown: String = text.chars().take(40).collect();
    Err(format!(
        "{shown:?} cannot name a query: use 1 to {LONGEST_NAME} letters, digits, '-', '_' or '.', beginning with a \
         letter or digit, and put anything else into the payload"
    ))
}

impl Query {
    /// The data of its call.
    pub fn encode(&self) -> Bytes {
        encode(self, &self.payload)
    }

    /// `None` for any other call, and for a query beyond the limits.
    pub fn in_call(call: &ApiCall) -> Option<Self> {
        let (query, payload): (Self, _) = decode(call, QUERY)?;
        (is_name(&query.id) && is_name(&query.name)).then_some(Self { payload, ..query })
    }

    /// How long a reply is of use.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms).min(LONGEST_TIMEOUT)
    }

    /// A reply that has only this error.
    pub fn failed(&self, error: String) -> Reply {
        Reply { id: self.id.clone(), error: Some(error), payload: Bytes::new() }
    }
}

impl Reply {
    /// The data of its call.
    pub fn encode(&self) -> Bytes {
        encode(self, &self.payload)
    }

    /// `None` for any other call, and for a reply beyond the limits.
    pub fn in_call(call: &ApiCall) -> Option<Self> {
        let (reply, payload): (Self, _) = decode(call, REPLY)?;
        Some(Self { payload, ..reply })
    }
}

fn encode(head: &impl Serialize, payload: &[u8]) -> Bytes {
    let head = serde_json::to_vec(head).expect("strings and numbers always serialize");
    [&head[..], b"\n", payload].concat().into()
}

fn decode<T: DeserializeOwned>(call: &ApiCall, action: &str) -> Option<(T, Bytes)> {
    if &*call.action != action {
        return None;
    }

    let end = call.data.iter().take(LARGEST_PAYLOAD).position(|&byte| byte == b'\n')?;
    let payload = call.data.slice(end + 1..);
    let head = serde_json::from_slice(&call.data[..end]).ok()?;
    (payload.len() <= LARGEST_PAYLOAD).then_some((head, payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(action: &str, data: impl Into<Bytes>) -> ApiCall {
        ApiCall { from: "n1".into(), action: action.into(), data: data.into() }
    }

    #[test]
    fn the_bytes_are_those_of_the_design() {
        let query = Query { id: "7f".into(), name: "load".into(), timeout_ms: 5000, payload: "a\n\0".into() };
        assert_eq!(query.encode(), "{\"id\":\"7f\",\"name\":\"load\",\"timeout_ms\":5000}\na\n\0");
        assert_eq!(Query::in_call(&call(QUERY, query.encode())), Some(query.clone()));

        let reply = query.failed("two\nlines".into());
        assert_eq!(Reply::in_call(&call(REPLY, reply.encode())), Some(reply));
    }

    #[test]
    fn a_peer_cannot_exceed_the_limits() {
        let query =
            Query { id: "7f".into(), name: "load".into(), timeout_ms: u64::MAX, payload: Bytes::new() };
        assert_eq!(query.timeout(), LONGEST_TIMEOUT);

        let too_large = Query { payload: vec![0; LARGEST_PAYLOAD + 1].into(), ..query.clone() };
        let no_name = Query { name: "$(reboot)".into(), ..query.clone() };
        for data in [too_large.encode(), no_name.encode(), "{}\n".into(), Bytes::new()] {
            assert_eq!(Query::in_call(&call(QUERY, data)), None);
        }
        assert_eq!(Query::in_call(&call("other", query.encode())), None);
    }
}
