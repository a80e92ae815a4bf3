//! Parses node patches from JSON. Every key is optional. Unknown keys are ignored, but misspelt ones are
//! rejected.

use common::node::{NodeId, NodeName};
use serde_json::{Map, Value};

use super::fault::Fault;

/// The keys of a node.
const KEYS: [&str; 7] = ["host", "port", "name", "priority", "active", "maintenance", "tls"];

/// What a patch does to the name of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NameChange {
    Set(NodeName),
    Remove,
}

/// The changes to one node; `None` leaves a value as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Patch {
    /// The new host.
    pub(super) host: Option<String>,
    /// The new port. 0 is accepted here and rejected later.
    pub(super) port: Option<u16>,
    /// The change of its name.
    pub(super) name: Option<NameChange>,
    /// The new priority.
    pub(super) priority: Option<i64>,
    /// Whether the node is active.
    pub(super) active: Option<bool>,
    /// Whether the node is in maintenance.
    pub(super) maintenance: Option<bool>,
    /// Whether the node is reached over TLS.
    pub(super) tls: Option<bool>,
}

/// Parses the patch for one node from a request body; `null` changes nothing.
///
/// # Errors
/// If the body is not a JSON object, a key is misspelt, or a value has the wrong type.
pub(super) fn one(body: &[u8]) -> Result<Patch, Fault> {
    match json(body)? {
        Value::Null => Ok(Patch::default()),
        Value::Object(map) => patch(&map, ""),
        other => Err(Fault::body(format!("The body is {}: send a JSON object", kind(&other)))),
    }
}

/// Parses an array of patches, and pairs each with its node.
///
/// # Errors
/// As [`one`], and when an item does not say which node it is for.
pub(super) fn many(body: &[u8]) -> Result<Vec<(NodeId, Patch)>, Fault> {
    let items = match json(body)? {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        other => {
            return Err(Fault::body(format!("The body is {}: send a JSON array of objects", kind(&other))));
        }
    };
    items.iter().enumerate().map(|(place, item)| identified(item, place)).collect()
}

fn identified(item: &Value, place: usize) -> Result<(NodeId, Patch), Fault> {
    let Value::Object(map) = item else {
        return Err(Fault::body(format!("Item {place} is {}: use a JSON object", kind(item))));
    };
    let patch = patch(map, &format!("item {place}: "))?;
    let (host, port) = (patch.host.clone().unwrap_or_default(), patch.port.unwrap_or_default());
    if host.is_empty() || port == 0 {
        return Err(Fault::empty("host/port"));
    }
    Ok((NodeId::new(&host, port).map_err(Fault::node)?, patch))
}

/// Parses a body as JSON.
///
/// # Errors
/// If it is not JSON.
pub(super) fn json(body: &[u8]) -> Result<Value, Fault> {
    if body.trim_ascii().is_empty() {
        return Err(Fault::body("The body is empty: send JSON"));
    }
    serde_json::from_slice(body).map_err(|error| Fault::body(format!("The body is not JSON: {error}")))
}

fn patch(map: &Map<String, Value>, place: &str) -> Result<Patch, Fault> {
    let wrong =
        |key: &str, value: &Value, want: &str| Fault::body(format!("{place}'{key}' is {value}: use {want}"));
    let mut patch = Patch::default();
    for (key, value) in map {
        // `null` changes nothing. The legacy program ignored the case of keys.
        let key = key.to_ascii_lowercase();
        match (key.as_str(), value) {
            (_, Value::Null) => {}
            ("host", Value::String(host)) => patch.host = Some(host.clone()),
            ("host", _) => return Err(wrong("host", value, "a string")),
            ("name", Value::String(name)) if name.is_empty() => patch.name = Some(NameChange::Remove),
            ("name", Value::String(name)) => {
                let name = name.parse().map_err(|error| Fault::body(format!("{place}{error}")))?;
                patch.name = Some(NameChange::Set(name));
            }
            ("name", _) => return Err(wrong("name", value, "a string")),
            ("port", _) => {
                let port = value.as_u64().and_then(|port| u16::try_from(port).ok());
                patch.port = Some(port.ok_or_else(|| wrong("port", value, "a number from 1 to 65535"))?);
            }
            ("priority", _) => {
                patch.priority =
                    Some(value.as_i64().ok_or_else(|| wrong("priority", value, "a whole number"))?);
            }
            ("active", Value::Bool(active)) => patch.active = Some(*active),
            ("maintenance", Value::Bool(maintenance)) => patch.maintenance = Some(*maintenance),
            ("tls", Value::Bool(tls)) => patch.tls = Some(*tls),
            ("active" | "maintenance" | "tls", _) => return Err(wrong(&key, value, "true or false")),
            _ => {
                let meant = KEYS.iter().find(|known| strsim::damerau_levenshtein(known, &key) == 1);
                if let Some(meant) = meant {
                    return Err(Fault::body(format!("{place}unknown key '{key}': did you mean '{meant}'?")));
                }
            }
        }
    }
    Ok(patch)
}

/// The name of a value's JSON type, for error messages.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parts(fault: Fault) -> (u16, String, String) {
        let data = fault.data();
        (
            fault.status().as_u16(),
            data["message"].as_str().unwrap().into(),
            data["info"].as_str().unwrap().into(),
        )
    }

    #[test]
    fn only_what_is_named_changes() {
        assert_eq!(one(b"null").unwrap(), Patch::default());
        assert_eq!(one(b"{}").unwrap(), Patch::default());
        assert_eq!(one(br#" {"color":"red","priority":null} "#).unwrap(), Patch::default());
        let patch =
            one(br#"{"priority":-3,"Active":true,"maintenance":false,"tls":true,"host":"h","port":0}"#)
                .unwrap();
        let want = Patch {
            host: Some("h".into()),
            port: Some(0),
            name: None,
            priority: Some(-3),
            active: Some(true),
            maintenance: Some(false),
            tls: Some(true),
        };
        assert_eq!(patch, want);
        assert!(many(b"null").unwrap().is_empty() && many(b"[]").unwrap().is_empty());
    }

    #[test]
    fn what_cannot_be_understood_is_named_without_the_names_of_types() {
        let bodies: [&[u8]; 12] = [
            b"",
            b"  ",
            b"{",
            b"[]",
            b"7",
            b"{} x",
            br#"{"port":-1}"#,
            br#"{"port":65536}"#,
            br#"{"port":"80"}"#,
            br#"{"priority":1.5}"#,
            br#"{"active":"yes"}"#,
            b"\xff\xfe",
        ];
        for body in bodies {
            let (status, message, info) = parts(one(body).unwrap_err());
            assert_eq!((status, message.as_str()), (400, "Could not recognize parameters"), "{body:?}");
            assert!(!info.is_empty() && !info.contains("u64") && !info.contains("Go "), "{info}");
        }
        let (_, _, info) = parts(one(br#"{"port":65536}"#).unwrap_err());
        assert_eq!(info, "'port' is 65536: use a number from 1 to 65535");
        let (_, _, info) = parts(one(br#"{"maintenence":true}"#).unwrap_err());
        assert_eq!(info, "unknown key 'maintenence': did you mean 'maintenance'?");
    }

    #[test]
    fn items_of_an_array_say_which_node_they_are_for() {
        let items = many(br#"[{"host":"::1","port":80},{"host":"h","port":81,"priority":2}]"#).unwrap();
        assert_eq!(items.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["[::1]:80", "h:81"]);
        let without: [&[u8]; 4] = [
            br#"[{"port":80}]"#,
            br#"[{"host":"h"}]"#,
            br#"[{"host":"","port":80}]"#,
            br#"[{"host":"h","port":0}]"#,
        ];
        for body in without {
            let (status, message, _) = parts(many(body).unwrap_err());
            assert_eq!((status, message.as_str()), (400, "The parameter 'host/port' could not be empty"));
        }
        let (_, message, info) = parts(many(br#"[{"host":"ho st","port":80}]"#).unwrap_err());
        assert_eq!(
            (message.as_str(), info.as_str()),
            ("Could not recognize ho st parameter", "ho st parameter is not alpha-numeric")
        );
        let wrong: [&[u8]; 4] = [b"{}", b"[1]", b"[null]", br#"[{"host":"h","port":70000}]"#];
        for body in wrong {
            assert_eq!(parts(many(body).unwrap_err()).1, "Could not recognize parameters");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bodies_do_not_panic(body in "[\\[\\]{}:,\"a-z0-9. -]{0,60}") {
            let _ = one(body.as_bytes());
            let _ = many(body.as_bytes());
        }
    }
}
