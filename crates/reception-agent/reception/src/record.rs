//! Encodes and decodes record values in etcd, ZooKeeper and files: the legacy JSON, and other tools' formats.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::service::{Attributes, Name, Service, checked_address};

#[derive(Serialize, Deserialize)]
struct Value {
    address: String,
    port: u16,
    /// The legacy library writes `null` if there are no attributes.
    #[serde(default)]
    attributes: Option<Attributes>,
}

/// `{"address":"127.0.0.1","port":1000,"attributes":{"k":"v"}}`.
pub(crate) fn encode(service: &Service) -> Vec<u8> {
    let value = Value {
        address: service.address.clone(),
        port: service.port,
        attributes: Some(service.attributes.clone()),
    };
    serde_json::to_vec(&value).expect("strings and a number are always JSON")
}

/// Marks a candidate that records its terms. Its value is null, which no reader takes for an attribute.
const RECORDS_TERMS: &str = "term";

/// Like [`encode`], with the mark of a candidate that records its terms.
pub(crate) fn encode_candidate(service: &Service) -> Vec<u8> {
    let Service { address, port, attributes, .. } = service;
    let value = json!({ "address": address, "port": port, "attributes": attributes, RECORDS_TERMS: null });
    value.to_string().into_bytes()
}

/// Whether this is the value of a candidate that records its terms.
pub(crate) fn records_terms(value: &[u8]) -> bool {
    serde_json::from_slice::<Json>(value).is_ok_and(|value| value.get(RECORDS_TERMS).is_some())
}

/// Decodes the legacy JSON; `None` for any other format.
pub(crate) fn decode(name: &Name, id: &str, value: &[u8]) -> Option<Service> {
    let value: Value = serde_json::from_slice(value).ok()?;
    Some(Service {
        name: name.clone(),
        id: id.to_owned(),
        address: value.address,
        port: value.port,
        attributes: value.attributes.unwrap_or_default(),
    })
}

/// Like [`decode`], but also accepts other tools' formats: `HOST:PORT` as text (registrator), or JSON with an
/// `address` and a `port` or `sslPort` (Curator), whose other fields become attributes. `None` if the value
/// is not an instance.
pub(crate) fn decode_any(name: &Name, id: &str, value: &[u8]) -> Option<Service> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let Ok(Json::Object(mut fields)) = serde_json::from_str(text) else {
        let (address, port) = text.rsplit_once(':')?;
        return foreign(name, id, address, port.parse().ok()?, Attributes::new());
    };
    let address = fields.remove("address")?;
    let ports = [fields.remove("port"), fields.remove("sslPort")];
    let port = ports.iter().flatten().find_map(|port| text_of(port)?.parse().ok())?;
    let mut attributes = Attributes::new();
    for (key, value) in fields.into_iter().filter(|(key, _)| key != "name" && key != "id") {
        match value {
            // User data: Curator calls it `payload`, other tools `attributes`.
            Json::Object(inner) if key == "payload" || key == "attributes" => {
                attributes
                    .extend(inner.iter().filter_map(|(key, value)| Some((key.clone(), text_of(value)?))));
            }
            value => attributes.extend(text_of(&value).map(|text| (key, text))),
        }
    }
    foreign(name, id, address.as_str()?, port, attributes)
}

fn text_of(value: &Json) -> Option<String> {
    match value {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Validates an instance read from a store, where other tools may write anything. `None` if its address is
/// invalid or its id has control characters.
pub(crate) fn foreign(
    name: &Name,
    id: &str,
    address: &str,
    port: u16,
    attributes: Attributes,
) -> Option<Service> {
    let address = checked_address(address).ok().filter(|_| !id.chars().any(char::is_control))?;
    Some(Service { name: name.clone(), id: id.to_owned(), address, port, attributes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_has_the_legacy_format() {
        let name = Name::new("web").unwrap();
        let web = Service::new("web", "127.0.0.1", 1000).unwrap().with_id("a").unwrap();
        let web = web.with_attributes([("k".to_owned(), "v\u{1F600}\n".to_owned())].into()).unwrap();
        let value = encode(&web);
        assert_eq!(
            String::from_utf8(value.clone()).unwrap(),
            "{\"address\":\"127.0.0.1\",\"port\":1000,\"attributes\":{\"k\":\"v\u{1F600}\\n\"}}"
        );
        assert_eq!(decode_any(&name, "a", &value).as_ref(), Some(&web));
        assert_eq!(decode(&name, "a", &value), Some(web));
        let bare = decode(&name, "a", br#"{"address":"h","port":1,"attributes":null}"#).unwrap();
        assert!(bare.attributes.is_empty());
        assert_eq!(decode(&name, "a", b"something else"), None);
    }

    #[test]
    fn what_other_tools_write_is_read_as_well() {
        let name = Name::new("web").unwrap();
        let read = |value: &str| decode_any(&name, "a", value.as_bytes());
        let plain = read("10.0.0.1:8080").unwrap();
        assert_eq!((plain.address.as_str(), plain.port, plain.attributes.len()), ("10.0.0.1", 8080, 0));
        assert_eq!(read("[::1]:80").unwrap().address, "::1");
        for (ports, port) in [(r#""port":null,"sslPort":443"#, 443), (r#""port":80,"sslPort":null"#, 80)] {
            let curator = format!(
                r#"{{"name":"web","id":"a","address":"[::1]",{ports},"payload":{{"@class":"x","zone":"b","n":1}},
                "registrationTimeUTC":1,"serviceType":"DYNAMIC","uriSpec":null}}"#
            );
            let curator = read(&curator).unwrap();
            let attributes: Vec<_> =
                curator.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
            assert_eq!((curator.address.as_str(), curator.port), ("::1", port));
            assert_eq!(
                attributes,
                ["@class=x", "n=1", "registrationTimeUTC=1", "serviceType=DYNAMIC", "zone=b"]
            );
        }
        for bad in
            ["", "text", "a b:80", "h:80000", "{}", r#"{"address":"h"}"#, r#"{"address":"h;\n x","port":1}"#]
        {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
