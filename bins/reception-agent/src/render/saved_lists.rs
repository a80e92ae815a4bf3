//! Encodes the last snapshot as JSON. It is saved next to the file, so that a restarted agent can resume from
//! it. Pure.

use std::collections::BTreeMap;

use reception::{Attributes, Name, Service};
use serde::Deserialize;

use super::schedule::{ServicesSnapshot, election_of};

#[derive(Deserialize)]
struct Instance {
    id: String,
    address: String,
    port: u16,
    attributes: Attributes,
}

/// Deterministic: equal lists give equal bytes.
pub fn encode(snapshot: &ServicesSnapshot) -> Vec<u8> {
    // Strings, numbers, lists and string-keyed maps always serialize.
    serde_json::to_vec(snapshot).unwrap_or_default()
}

/// Returns `None` for invalid input, which is treated as no saved lists.
pub fn decode(bytes: &[u8]) -> Option<ServicesSnapshot> {
    let lists: BTreeMap<String, Vec<Instance>> = serde_json::from_slice(bytes).ok()?;
    let list = |(name, list): (String, Vec<Instance>)| {
        let of = Name::new(election_of(&name).unwrap_or(&name)).ok()?;
        let service = |Instance { id, address, port, attributes }| Service {
            name: of.clone(),
            id,
            address,
            port,
            attributes,
        };
        Some((name, list.into_iter().map(service).collect()))
    };
    lists.into_iter().map(list).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_lists_are_restored() {
        let web = Service::new("web", "::1", 80)
            .unwrap()
            .with_attributes([("a".into(), "b\n".into())].into())
            .unwrap();
        let snapshot: ServicesSnapshot =
            [("web".to_owned(), vec![web].into()), ("db".to_owned(), vec![].into())].into();
        assert_eq!(decode(&encode(&snapshot)), Some(snapshot));
        assert_eq!(decode(b"{\"web\":[{\"id\":"), None);
    }
}
