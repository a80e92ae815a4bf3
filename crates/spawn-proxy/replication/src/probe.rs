//! Probes: the only requests that the proxy makes up. Each is a GET of something that a write has made or deleted, or that
//! the settings declare safe to read.

use std::collections::BTreeMap;
use std::time::Duration;

use common::node::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::fingerprint::Fingerprint;

/// Why a target may be read, and what is compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProbeKind {
    /// A write made it, so it must exist, or deleted it, so it must not.
    #[default]
    Made,
    /// A client has read it, so it must exist.
    Read,
    /// Nodes have answered a client's read of it differently. The fingerprint of its body counts too.
    Verified,
    /// It is among the probes, and a client has got 404 for it. That is only a reason for an audit.
    Missing,
    /// It is the state page, of which every byte counts.
    State,
}

/// A target that nodes are asked for. Its serialized form is stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Probe {
    /// Path and query.
    pub target: String,
    /// The `Host` header.
    pub host: Option<String>,
    /// It existed, or was gone, after the write with this sequence.
    pub sequence: u64,
    /// That write has deleted it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// Reading it does not use it up: a node has returned it twice, or the settings say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_harmless: bool,
    /// The CRC-32C of the body that a PUT stored there, unless a later write may have changed it.
    pub(crate) content: Option<u32>,
    /// The CRC-32C of the last bodies that it had before, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_contents: Vec<u32>,
    /// The client's other headers, in any encoding. They are never stored, because they hold its credentials.
    #[serde(skip)]
    pub headers: Vec<u8>,
    /// Why it may be read.
    #[serde(skip)]
    pub kind: ProbeKind,
    /// When it was last known to exist.
    #[serde(skip)]
    pub(crate) confirmed: Duration,
    /// When it was first known to exist.
    pub(crate) since: Duration,
    /// The nodes that got it late, and how late. It may expire that much later there.
    pub(crate) delays: BTreeMap<String, Duration>,
}

/// A write, and the answer that its client gets.
#[derive(Debug, Clone, Copy)]
pub struct Exchange<'a> {
    /// The write's method.
    pub method: &'a str,
    /// The write's path.
    pub path: &'a str,
    /// The write's body, unless it is large.
    pub request: Option<&'a [u8]>,
    /// The status of the answer.
    pub status: u16,
    /// Its `Location`.
    pub location: Option<&'a [u8]>,
    /// Its body, unless it is large.
    pub answer: Option<&'a [u8]>,
}

impl Exchange<'_> {
    /// Whether the service has created a resource, and has given it a number that the client has not chosen.
    pub fn has_new_number(self) -> bool {
        let made = Probe::made_by(0, self).filter(|made| made.number().is_some());
        self.method == "POST" && self.status == 201 && made.is_some_and(|made| self.is_new(made.place().1))
    }

    /// Whether the request is known not to name this id.
    fn is_new(self, id: &str) -> bool {
        let names_it = |text: &[u8]| text.split(|byte| !is_plain(byte)).any(|word| word == id.as_bytes());
        self.request.is_some_and(|request| !names_it(request)) && !names_it(self.path.as_bytes())
    }
}

fn is_plain(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_".contains(byte)
}

impl Probe {
    /// A probe without headers.
    pub fn new(kind: ProbeKind, target: &str, sequence: u64) -> Self {
        Self { kind, target: target.to_owned(), sequence, ..Self::default() }
    }

    /// The resource that a write has made, changed or deleted, if there is one.
    pub fn made_by(sequence: u64, exchange: Exchange<'_>) -> Option<Self> {
        let Exchange { method, path, status, .. } = exchange;
        let target = match (method, status, resource_location(exchange)) {
            (_, 201, Some(location)) => location.to_owned(),
            ("PUT" | "PATCH", 200..300, _) => path.to_owned(),
            ("DELETE", 200..300 | 404 | 410, _) => path.to_owned(),
            ("POST", 200 | 201, _) => item_path(path, &new_id(exchange)?),
            _ => return None,
        };

        let content = exchange.request.filter(|_| method == "PUT").map(crc32c::crc32c);
        Some(Self { target, sequence, content, is_deleted: method == "DELETE", ..Self::default() })
    }

    /// Whether a GET may use the resource up, as with a download that works once. Ask for such a probe twice, and
    /// report [both responses](Seen::followed_by).
    pub fn needs_trial(&self) -> bool {
        self.kind == ProbeKind::Made && !self.is_deleted && !self.is_harmless
    }

    /// The path of the resource's collection, and its name there.
    pub(crate) fn place(&self) -> (&str, &str) {
        self.target.trim_end_matches('/').rsplit_once('/').unwrap_or_default()
    }

    /// The name of the resource, if that is a number.
    pub(crate) fn number(&self) -> Option<u64> {
        self.place().1.parse().ok()
    }

    /// Whether both are the same version of one resource.
    pub(crate) fn is_same_version(&self, other: &Self) -> bool {
        self.sequence == other.sequence && self.target == other.target
    }

    pub(crate) fn delay_at(&self, node: &NodeId) -> Duration {
        self.delays.get(node.as_str()).copied().unwrap_or_default()
    }
}

/// The `Location`, unless it has a query, which may name an action (invariant 2). For the same reason only that of a 201
/// is used: a redirect names the client's next step.
fn resource_location(exchange: Exchange<'_>) -> Option<&str> {
    let location = str::from_utf8(translate::without_origin(exchange.location?)).ok()?;
    (location.starts_with('/') && !location.contains(['?', '#', ' '])).then_some(location)
}

/// An item's path ends with a slash if that of its collection does, as in Django.
fn item_path(collection: &str, id: &str) -> String {
    if collection.len() > 1 && collection.ends_with('/') {
        format!("{collection}{id}/")
    } else {
        format!("{}/{id}", collection.trim_end_matches('/'))
    }
}

/// The id of what a POST has created.
fn new_id(exchange: Exchange<'_>) -> Option<String> {
    let json: Value = serde_json::from_slice(exchange.answer?).ok()?;
    let id = match ["id", "_id", "uuid", "uid", "pk"].iter().find_map(|name| json.get(name))? {
        Value::String(text) => text.clone(),
        number => number.as_u64()?.to_string(),
    };

    // An action on an existing item, such as `POST /delete`, repeats the id that it was given.
    let is_new = exchange.status == 201 || exchange.is_new(&id);

    (is_new && !id.is_empty() && id.as_bytes().iter().all(is_plain)).then_some(id)
}

/// Whether a read with this status may come from a node that has lost the target. With 401, 403 and 410, a service
/// refuses on purpose.
pub fn may_show_loss(status: u16) -> bool {
    status == 404
}

/// A node's response to a probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Seen {
    /// Its status.
    pub status: u16,
    /// The CRC-32C of its body.
    pub content: u32,
    /// The fingerprint of its body.
    pub fingerprint: Fingerprint,
    /// See [`Probe::needs_trial`].
    pub is_used_up: bool,
}

impl Seen {
    /// Whether it has the resource.
    pub fn exists(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The result of a trial, if this response has the resource. A failure of the second request shows nothing.
    #[must_use]
    pub fn followed_by(self, second: Self) -> Self {
        if second.is_failure() { second } else { Self { is_used_up: !second.exists(), ..self } }
    }

    pub(crate) fn is_missing(&self) -> bool {
        may_show_loss(self.status)
    }

    /// Whether the resource is missing, or refused because it has been removed.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_missing() || self.status == 410
    }

    /// Whether the node has failed to look the resource up, so that the response says nothing about its data.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self.status, ..200 | 408 | 425 | 429 | 500..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_write_has_made_is_probed() {
        for (method, path, request, status, location, answer, expected) in [
            ("PUT", "/a", "", 204, "", "", Some("/a")),
            ("PUT", "/uploads/1", "", 201, "http://node/blobs/7", "", Some("/blobs/7")),
            ("POST", "/items", "7", 201, "", r#"{"id":7}"#, Some("/items/7")),
            ("POST", "/items/", "", 200, "", r#"{"uuid":"a-b"}"#, Some("/items/a-b/")),
            ("POST", "/delete", "id=7", 200, "", r#"{"id":7}"#, None),
            ("POST", "/items", "", 201, "", r#"{"id":"../logout"}"#, None),
            ("POST", "/orders", "", 303, "/orders/7/pay", "", None),
            ("POST", "/orders", "", 201, "/orders?confirm=7", "", None),
            ("PATCH", "/a", "", 200, "", "", Some("/a")),
            ("DELETE", "/a", "", 204, "", "", Some("/a")),
            ("PUT", "/a", "", 403, "", "", None),
        ] {
            let [request, location, answer] = [request, location, answer].map(|text| Some(text.as_bytes()));
            let made = Probe::made_by(1, Exchange { method, path, request, status, location, answer });
            assert_eq!(made.map(|probe| probe.target).as_deref(), expected, "{method} {path} {status}");
        }
    }

    #[test]
    fn a_number_is_new_only_if_the_service_has_drawn_it_for_a_new_resource() {
        for (path, request, status, location, answer, expected) in [
            ("/orders", "pen", 201, "", r#"{"id":7}"#, true),
            ("/users/3/orders", "pen", 201, "/orders/7/", "", true),
            ("/orders", r#"{"id":7}"#, 201, "", r#"{"id":7}"#, false),
            ("/orders/7/items", "pen", 201, "/orders/7", "", false),
            ("/cart", "pen", 200, "", r#"{"id":7}"#, false),
            ("/payments", "rent", 201, "", r#"{"amount":50}"#, false),
            ("/tags", "red", 201, "", r#"{"id":"c2f1"}"#, false),
        ] {
            let [request, location, answer] = [request, location, answer].map(|text| Some(text.as_bytes()));
            let exchange = Exchange { method: "POST", path, request, status, location, answer };
            assert_eq!(exchange.has_new_number(), expected, "{exchange:?}");
        }
    }

    #[test]
    fn the_stored_form_reads_back_and_has_no_credentials() {
        let stored = r#"{"target":"/a","host":"shop","sequence":7,"content":9,"since":{"secs":5,"nanos":0},"delays":{"h:1":{"secs":2,"nanos":0}}}"#;
        let probe = Probe { headers: b"cookie:secret".into(), ..serde_json::from_str(stored).unwrap() };
        assert_eq!(serde_json::to_string(&probe).unwrap(), stored);
    }
}
