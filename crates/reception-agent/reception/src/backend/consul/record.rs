//! Converts Consul services to instances, both in the legacy format and as other tools register them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use consul_client::agent::Status;
use consul_client::health;

use crate::backend::{Names, indexed_list};
use crate::instances::Snapshot;
use crate::service::{Attributes, Instance, Name, Scope, Service};
use crate::{record, tags};

/// Attribute that holds the Consul node of a service that another tool registered: by default, those use the
/// same id on every host.
const NODE: &str = "node";
/// Attribute that holds an instance's share of the work.
const WEIGHT: &str = "weight";

/// All tags for Consul. The instance's own follow the first, so that Consul's DNS and templates see them.
pub(super) fn all_tags(service: &Service) -> Vec<String> {
    std::iter::once(tag(service)).chain(service.tags().into_iter().map(Cow::into_owned)).collect()
}

/// Consul's own filter `passing` would also drop an instance for a warning, such as its machine's disk filling up.
pub(super) fn is_in(scope: Scope, instance: &health::Instance) -> bool {
    scope == Scope::All || instance.status != Status::Critical
}

/// The first tag: the attributes as JSON.
pub(super) fn tag(service: &Service) -> String {
    serde_json::to_string(&service.attributes).expect("strings are always JSON")
}

/// Parses a tag as the legacy library does: a JSON object of strings, or `null` for no attributes. `None` for
/// any other tag.
fn attributes(tag: &str) -> Option<Attributes> {
    serde_json::from_str::<Option<Attributes>>(tag).ok().map(Option::unwrap_or_default)
}

/// The instances of a name, and the ids of invalid ones.
pub(super) fn snapshot(name: &Name, found: Vec<health::Instance>) -> (Snapshot, Vec<String>) {
    let (mut instances, mut left_out) = (Vec::new(), Vec::new());
    for found in found {
        let port = u16::try_from(found.port).ok();
        match port
            .and_then(|port| record::foreign(name, &found.id, &found.address, port, attributes_of(&found)))
        {
            Some(service) => instances.push(Instance { service, created: found.created }),
            None => left_out.push(found.id),
        }
    }
    (indexed_list::snapshot(instances), left_out)
}

/// A service whose first tag holds no attributes was registered by another tool. Its attributes are then its
/// metadata and its node. Either kind keeps its other tags, and Consul's weight unless it states its own.
fn attributes_of(found: &health::Instance) -> Attributes {
    let in_first_tag = found.tags.first().and_then(|tag| attributes(tag));
    let other_tags = &found.tags[usize::from(in_first_tag.is_some())..];

    let mut attributes = in_first_tag.unwrap_or_else(|| {
        found.meta.clone().into_iter().chain([(NODE.to_owned(), found.node.clone())]).collect()
    });
    tags::add_foreign(&mut attributes, other_tags);
    if let Some(weight) = found.weight {
        attributes.entry(WEIGHT.to_owned()).or_insert_with(|| weight.to_string());
    }
    attributes
}

/// Whether `found` matches the registered service. A service without an address inherits its node's.
pub(super) fn shows(found: &health::Instance, service: &Service) -> bool {
    found.id == service.id
        && found.port == i64::from(service.port)
        && (found.address == service.address || service.address.is_empty())
        && found.tags.first() == Some(&tag(service))
}

/// Omits names that we cannot query, such as those with a slash, and the `consul` service that Consul's
/// servers register for themselves.
pub(super) fn names(services: BTreeMap<String, Vec<String>>) -> Names {
    let own =
        |name: &str, tags: &[String]| name == "consul" && !tags.iter().any(|tag| attributes(tag).is_some());
    let others = services.iter().filter(|(name, tags)| !own(name, tags));
    indexed_list::names(others.filter_map(|(name, _)| Name::new(name).ok()))
}
