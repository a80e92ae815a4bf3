//! Parses request bodies. Pure.

use std::time::Duration;

use daemon::http::Refusal;
use daemon::settings::parse_duration;
use reception::{Attributes, Service, Tag};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::serve::keyed_tasks::InstanceKey;

/// Minimum ttl of registrations and candidates.
const SHORTEST: Duration = Duration::from_secs(1);
/// Maximum ttl.
const LONGEST: Duration = Duration::from_secs(86_400);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody {
    address: String,
    port: u16,
    attributes: Option<Attributes>,
    tags: Option<Vec<String>>,
    ttl: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CandidateBody {
    id: String,
    ttl: Option<String>,
    address: Option<String>,
    port: Option<u16>,
    attributes: Option<Attributes>,
}

/// Parses an instance and its ttl, after which it is removed unless renewed.
///
/// # Errors
/// 400 for an invalid body.
pub fn put(key: &InstanceKey, body: &[u8], default: Duration) -> Result<(Service, Duration), Refusal> {
    let body: PutBody = json(body)?;
    let tags: Vec<Tag> = body.tags.iter().flatten().map(|text| tag(text)).collect::<Result<_, _>>()?;
    let (name, id) = key;
    let service = Service::new(name.as_str(), &body.address, body.port)
        .and_then(|service| service.with_id(id))
        .and_then(|service| service.with_attributes(body.attributes.unwrap_or_default()))
        .and_then(|service| service.with_tags(&tags))
        .map_err(|error| Refusal::bad(error.to_string()))?;
    if service.address.is_empty() {
        return Err(Refusal::bad(
            "the address is empty: set it to the host at which clients reach the instance",
        ));
    }
    Ok((service, ttl(body.ttl.as_deref(), default)?))
}

/// Parses a candidate. Also returns whether only its id was given, and its ttl, after which it is removed
/// unless renewed.
///
/// # Errors
/// 400 for an invalid body.
pub fn candidate(name: &str, body: &[u8], default: Duration) -> Result<(Service, bool, Duration), Refusal> {
    let body: CandidateBody = json(body)?;
    let brief = body.address.is_none() && body.port.is_none() && body.attributes.is_none();
    let service = Service::new(name, body.address.as_deref().unwrap_or_default(), body.port.unwrap_or(0))
        .and_then(|service| service.with_id(&body.id))
        .and_then(|service| service.with_attributes(body.attributes.unwrap_or_default()))
        .map_err(|error| Refusal::bad(error.to_string()))?;
    Ok((service, brief, ttl(body.ttl.as_deref(), default)?))
}

/// Parses a tag from a query or body.
///
/// # Errors
/// 400 for an invalid tag.
pub fn tag(text: &str) -> Result<Tag, Refusal> {
    Tag::new(text).map_err(|error| Refusal::bad(error.to_string()))
}

/// Parses a duration from a query or body, such as `10s`.
///
/// # Errors
/// 400 for an invalid duration.
pub fn time(what: &str, text: &str) -> Result<Duration, Refusal> {
    parse_duration(text, None).map_err(|error| Refusal::bad(format!("{what}: {error}")))
}

fn ttl(text: Option<&str>, default: Duration) -> Result<Duration, Refusal> {
    let ttl = text.map_or(Ok(default), |text| time("ttl", text))?;
    if (SHORTEST..=LONGEST).contains(&ttl) {
        return Ok(ttl);
    }
    Err(Refusal::bad(format!("the ttl {ttl:?} is out of range: it must be from 1s to 24h")))
}

fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::bad(format!("invalid JSON body: {error}")))
}

#[cfg(test)]
mod tests {
    use reception::Name;

    use super::*;

    const DEFAULT: Duration = Duration::from_secs(10);

    fn key() -> InstanceKey {
        (Name::new("web").unwrap(), "a".to_owned())
    }

    #[test]
    fn an_instance_is_read() {
        let (service, ttl) =
            put(&key(), br#"{"address":"h","port":80,"attributes":{"k":"v"},"ttl":"30s"}"#, DEFAULT).unwrap();
        assert_eq!((service.id.as_str(), service.port, &service.attributes["k"]), ("a", 80, &"v".to_owned()));
        assert_eq!(ttl, Duration::from_secs(30));
        let (bare, ttl) = put(&key(), br#"{"address":"h","port":80,"attributes":null}"#, DEFAULT).unwrap();
        assert_eq!((bare.attributes.len(), ttl), (0, DEFAULT));
    }

    #[test]
    fn invalid_body_is_400_with_a_reason() {
        for (body, part) in [
            (r#"{"port":80}"#, "address"),
            (r#"{"address":"h","port":65536}"#, "65536"),
            (r#"{"address":"","port":80}"#, "address is empty"),
            (r#"{"address":"a b","port":80}"#, "cannot be used"),
            (r#"{"address":"h","port":80,"ttl":"1"}"#, "ttl"),
            (r#"{"address":"h","port":80,"ttl":"500ms"}"#, "from 1s"),
            (r#"{"address":"h","port":80,"tll":"5s"}"#, "tll"),
            ("", "JSON"),
        ] {
            let refusal = put(&key(), body.as_bytes(), DEFAULT).unwrap_err();
            assert_eq!(refusal.status, 400, "{body}");
            assert!(refusal.sentence.contains(part), "{body}: {}", refusal.sentence);
        }
    }

    #[test]
    fn candidate_body_needs_only_an_id() {
        let (service, brief, _) = candidate("job", br#"{"id":"a","ttl":"10s"}"#, DEFAULT).unwrap();
        assert!(brief && service.id == "a" && service.port == 0);
        let (_, brief, _) = candidate("job", br#"{"id":"a","port":1}"#, DEFAULT).unwrap();
        assert!(!brief);
        assert_eq!(candidate("job", br#"{"id":"a/b"}"#, DEFAULT).unwrap_err().status, 400);
    }
}
