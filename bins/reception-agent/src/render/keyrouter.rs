//! Renders keyrouter's services file. Pure.
//!
//! Nodes are sorted, so that registration order does not matter, and deduplicated, because keyrouter warns
//! about duplicates.

use std::collections::BTreeMap;
use std::fmt::Write;

use common::ring::{MAX_WEIGHT, MIN_WEIGHT};
use reception::Service;

use super::address::authority;
use super::schedule::ServicesSnapshot;

/// The attribute with an instance's relative share of the keys.
const WEIGHT: &str = "weight";

/// The attribute with an instance's zone.
const ZONE: &str = "zone";

/// The attribute with the Consul node of an instance that another tool registered. Its id is unique only on
/// that node.
const NODE: &str = "node";

/// Returns the file's content and warnings about the snapshot. With `names`, each node is named after its
/// instance's id and has its zone, and nodes of weight 0 are listed. Without, all that is omitted, because older
/// keyrouter versions reject it.
pub fn render(snapshot: &ServicesSnapshot, names: bool) -> (String, Vec<String>) {
    let mut odd = Vec::new();
    let mut text = "# Written by reception-agent: what is edited here is lost.\n".to_owned();
    for (name, instances) in snapshot {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n[[Services]]\nName = {}\nNodes = [", quoted(name));
        let mut nodes: BTreeMap<String, f64> = BTreeMap::new();
        let mut ids: BTreeMap<String, String> = BTreeMap::new();
        let mut zones: BTreeMap<String, &str> = BTreeMap::new();
        for service in instances.iter() {
            let weight = weight(service).unwrap_or_else(|problem| {
                odd.push(problem);
                1.0
            });
            let node = authority(service);
            if names {
                let id = unique_id(service);
                let first = ids.entry(id.clone()).or_insert_with(|| node.clone());
                if *first != node {
                    odd.push(format!(
                        "two instances of {name} have the id {id:?}: writing one without a node name"
                    ));
                }
            }
            let zone = service.attributes.get(ZONE).map(|zone| zone.trim());
            if let Some(zone) = zone.filter(|zone| names && !zone.is_empty()) {
                let first = zones.entry(node.clone()).or_insert(zone);
                if *first != zone {
                    *first = zone.min(*first);
                    odd.push(format!(
                        "instances of {name} at {node} have different zones: writing {first:?}"
                    ));
                }
            }
            let heaviest = nodes.entry(node).or_insert(weight);
            *heaviest = heaviest.max(weight);
        }
        fit_weights(&mut nodes);
        nodes.retain(|_, weight| names || *weight > 0.0);
        let mut ids: BTreeMap<String, String> = ids.into_iter().map(|(id, node)| (node, id)).collect();
        ids.retain(|node, id| {
            let is_free = node == id || !nodes.contains_key(id);
            if !is_free {
                odd.push(format!(
                    "the id {id:?} in {name} is another node's address: writing {node} without a name"
                ));
            }
            is_free
        });
        for (node, weight) in &nodes {
            let id = ids.get(node).map(|id| format!("Name = {}, ", quoted(id)));
            let weight = (*weight != 1.0).then(|| format!(", Weight = {weight}"));
            let zone = zones.get(node).map(|zone| format!(", Zone = {}", quoted(zone)));
            let node = quoted(node);
            let _ = if id.is_none() && zone.is_none() && weight.is_none() {
                write!(text, "\n    {node},")
            } else {
                let [id, zone, weight] = [id, zone, weight].map(Option::unwrap_or_default);
                write!(text, "\n    {{ {id}Address = {node}{zone}{weight} }},")
            };
        }
        text.push_str(if nodes.is_empty() { "]\n" } else { "\n]\n" });
    }
    (text, odd)
}

fn unique_id(service: &Service) -> String {
    service.attributes.get(NODE).map_or_else(|| service.id.clone(), |node| format!("{node}/{}", service.id))
}

fn weight(service: &Service) -> Result<f64, String> {
    let Some(text) = service.attributes.get(WEIGHT) else { return Ok(1.0) };
    let is_weight = |number: &f64| number.is_finite() && *number >= 0.0;
    let number = text.trim().parse().ok().filter(is_weight).map(f64::abs);
    number.ok_or_else(|| {
        format!(
            "the weight {text:?} of {} {} is not a number of 0 or more: using 1",
            service.name, service.id
        )
    })
}

/// Brings the weights of one service into keyrouter's range, and keeps their ratios as far as that range allows.
/// The factor is a power of ten, so it rarely changes when nodes come and go.
fn fit_weights(nodes: &mut BTreeMap<String, f64>) {
    let heaviest = nodes.values().copied().fold(0.0, f64::max);
    let mut divisor = 1.0;
    while heaviest / divisor > MAX_WEIGHT {
        divisor *= 10.0;
    }

    for weight in nodes.values_mut().filter(|weight| **weight > 0.0) {
        *weight = (*weight / divisor).max(MIN_WEIGHT);
    }
}

/// Quotes a TOML string. JSON's escapes are valid in TOML, but JSON leaves DEL and the control characters above it.
pub(super) fn quoted(text: &str) -> String {
    let mut quoted = String::new();
    for c in serde_json::Value::from(text).to_string().chars() {
        if c.is_control() {
            // Writing to a string cannot fail.
            let _ = write!(quoted, "\\u{:04x}", u32::from(c));
        } else {
            quoted.push(c);
        }
    }
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(name: &str, address: &str, port: u16, weight: Option<&str>) -> Service {
        let attributes = weight.map(|weight| (WEIGHT.to_owned(), weight.to_owned())).into_iter().collect();
        Service::new(name, address, port).unwrap().with_attributes(attributes).unwrap()
    }

    fn snapshot(name: &str, instances: Vec<Service>) -> ServicesSnapshot {
        [(name.to_owned(), instances.into())].into()
    }

    #[test]
    fn zones_come_with_names_and_an_address_has_only_one() {
        let zoned = |id, address, zone: &str| {
            let attributes = [(ZONE.to_owned(), zone.to_owned())].into();
            instance("web", address, 80, None).with_id(id).unwrap().with_attributes(attributes).unwrap()
        };
        let all =
            snapshot("web", vec![zoned("1", "a", "west"), zoned("1", "a", "east"), zoned("2", "b", " ")]);
        let (text, odd) = render(&all, true);
        let nodes = "{ Name = \"1\", Address = \"a:80\", Zone = \"east\" },\n    { Name = \"2\", Address = \"b:80\" },";
        assert!(text.contains(nodes), "{text}");
        assert_eq!(odd, ["instances of web at a:80 have different zones: writing \"east\""]);
        assert!(!render(&all, false).0.contains("Zone"));
    }

    #[test]
    fn nodes_are_sorted_single_and_weighted() {
        let instances = vec![
            instance("web", "b", 80, None),
            instance("web", "::1", 80, Some("2")),
            instance("web", "b", 80, Some("0.5")),
            instance("web", "a", 0, None),
        ];
        let (text, odd) = render(&snapshot("web", instances), false);
        let want = "# Written by reception-agent: what is edited here is lost.\n\n[[Services]]\nName = \"web\"\n\
                    Nodes = [\n    { Address = \"[::1]:80\", Weight = 2 },\n    \"a\",\n    \"b:80\",\n]\n";
        assert_eq!((text.as_str(), odd.len()), (want, 0));
        assert!(render(&snapshot("none", vec![]), false).0.ends_with("Name = \"none\"\nNodes = []\n"));
    }

    #[test]
    fn a_node_is_named_after_its_instance() {
        let named =
            |id: &str, address: &str, weight| instance("web", address, 80, weight).with_id(id).unwrap();
        let instances = vec![named("one", "a", None), named("two", "b", Some("2")), named("one", "c", None)];
        let (text, odd) = render(&snapshot("web", instances), true);
        let nodes = "    { Name = \"one\", Address = \"a:80\" },\n    \
                     { Name = \"two\", Address = \"b:80\", Weight = 2 },\n    \"c:80\",\n";
        assert!(text.contains(nodes), "{text}");
        assert_eq!(odd, ["two instances of web have the id \"one\": writing one without a node name"]);
    }

    #[test]
    fn an_id_of_another_tool_is_unique_with_its_node() {
        let on = |node: &str, address: &str| {
            let attributes =
                [("node", node), ("weight", "2000")].map(|(key, value)| (key.into(), value.into()));
            let web = Service::new("web", address, 80).unwrap().with_id("web").unwrap();
            web.with_attributes(attributes.into()).unwrap()
        };
        let (text, odd) = render(&snapshot("web", vec![on("n1", "a"), on("n2", "b")]), true);
        let nodes = "    { Name = \"n1/web\", Address = \"a:80\", Weight = 2000 },\n    \
                     { Name = \"n2/web\", Address = \"b:80\", Weight = 2000 },\n";
        assert!(text.contains(nodes) && odd.is_empty(), "{text} {odd:?}");
    }

    #[test]
    fn an_id_that_is_another_nodes_address_is_no_name() {
        let named = |id: &str, address: &str| instance("web", address, 80, None).with_id(id).unwrap();
        let instances = vec![named("b:80", "a"), named("b", "b"), named("c:80", "c")];
        let (text, odd) = render(&snapshot("web", instances), true);
        let nodes = "    \"a:80\",\n    { Name = \"b\", Address = \"b:80\" },\n    \
                     { Name = \"c:80\", Address = \"c:80\" },\n";
        assert!(text.contains(nodes), "{text}");
        assert_eq!(odd, ["the id \"b:80\" in web is another node's address: writing a:80 without a name"]);
    }

    #[test]
    fn a_drained_instance_has_no_keys() {
        let web = snapshot("web", vec![instance("web", "a", 1, Some("0")), instance("web", "b", 1, None)]);
        let (text, odd) = render(&web, false);
        assert!(text.ends_with("Nodes = [\n    \"b:1\",\n]\n") && odd.is_empty(), "{text} {odd:?}");
        let (text, _) = render(&web, true);
        assert!(text.contains("Address = \"a:1\", Weight = 0 },"), "{text}");
        let (text, _) = render(&snapshot("web", vec![instance("web", "a", 1, Some("0"))]), false);
        assert!(text.ends_with("Nodes = []\n"), "{text}");
    }

    #[test]
    fn an_invalid_weight_is_reported_and_counts_as_one() {
        for bad in ["", "many", "-1", "NaN", "inf"] {
            let (text, odd) = render(&snapshot("web", vec![instance("web", "a", 1, Some(bad))]), false);
            assert!(text.contains("\n    \"a:1\",\n") && odd.len() == 1, "{bad}: {text} {odd:?}");
        }
    }

    #[test]
    fn weights_beyond_the_range_keep_their_ratio() {
        for (names, given, written) in [
            (false, ["512", "4096"], ["512", "4096"]),
            (true, ["200000", "8000000"], ["200", "8000"]),
            (false, ["0.00001", "2"], ["0.001", "2"]),
        ] {
            let instances =
                vec![instance("web", "a", 1, Some(given[0])), instance("web", "b", 1, Some(given[1]))];
            let (text, odd) = render(&snapshot("web", instances), names);
            for (node, weight) in ["a:1", "b:1"].into_iter().zip(written) {
                assert!(text.contains(&format!("{node}\", Weight = {weight} ")) && odd.is_empty(), "{text}");
            }
        }
    }

    #[test]
    fn no_name_breaks_out_of_its_text() {
        for name in ["a\"b", "a\\", "ä😀", "]", "'''", "\u{7f}\u{1}\n\"]\n[[Services]]"] {
            let parsed: toml::Table = format!("a = {}", quoted(name)).parse().unwrap();
            assert_eq!(parsed["a"].as_str(), Some(name));
        }
    }
}
