//! The lists of the last snapshot, as JSON beside the file: a restarted agent goes on from them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use reception::{Attributes, Name, Service};
use serde::Deserialize;

use super::schedule::ServicesSnapshot;

#[derive(Deserialize)]
struct Instance {
    id: String,
    address: String,
    port: u16,
    attributes: Attributes,
}

/// The same for the same lists.
pub fn encode(snapshot: &ServicesSnapshot) -> Vec<u8> {
    let lists: BTreeMap<&str, &[Service]> =
        snapshot.iter().map(|(name, list)| (name.as_str(), list.as_slice())).collect();
    // Maps of texts to lists of texts and numbers: there is nothing in them that JSON lacks.
    serde_json::to_vec(&lists).unwrap_or_default()
}

/// None, if the bytes are invalid: then nothing is remembered.
pub fn decode(bytes: &[u8]) -> Option<ServicesSnapshot> {
    let lists: BTreeMap<String, Vec<Instance>> = serde_json::from_slice(bytes).ok()?;
    let list = |(name, list): (String, Vec<Instance>)| {
        let of = Name::new(&name).ok()?;
        let service = |Instance { id, address, port, attributes }| Service {
            name: of.clone(),
            id,
            address,
            port,
            attributes,
        };
        Some((name, Arc::new(list.into_iter().map(service).collect())))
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
            [("web".to_owned(), Arc::new(vec![web])), ("db".to_owned(), Arc::default())].into();
        assert_eq!(decode(&encode(&snapshot)), Some(snapshot));
        assert_eq!(decode(b"{\"web\":[{\"id\":"), None);
    }
}
