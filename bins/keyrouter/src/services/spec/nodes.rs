//! Parses and validates the nodes of one service.

use std::collections::{HashMap, HashSet};

use common::ring::{Algorithm, MAX_NODES, MAX_NODES_KEYROUTER_02, MAX_WEIGHT, MIN_WEIGHT};
use toml::Spanned;
use toml::de::DeValue;

use super::super::quote::quoted;
use super::findings::Findings;
use super::reader::Reader;
use super::table::{Field, noun};
use super::types::{ServiceSpec, implied_name};

/// Whether `text` looks like several addresses in one string.
fn is_list(text: &str) -> bool {
    // One URL may name several hosts.
    text.matches("://").count() != 1
        && text.split([',', ';', '|', ' ', '\t']).filter(|part| part.contains(':')).count() > 1
}

/// Whether `text` is a server as twemproxy lists it: `HOST:PORT:WEIGHT`, perhaps followed by a name.
fn is_twemproxy_server(text: &str) -> bool {
    let is_number = |part: &str| part.parse::<u32>().is_ok();
    let server = text.split(' ').next().unwrap_or_default();

    matches!(server.split(':').collect::<Vec<_>>()[..], [_, port, weight] if is_number(port) && is_number(weight))
}

/// One node as written in the file.
#[derive(Clone, Copy)]
struct Node<'a> {
    /// Its `Name` or `Shard`.
    name: Option<&'a str>,
    is_shard: bool,
    address: &'a str,
    zone: Option<&'a str>,
    weight: f64,
    line: usize,
}

impl<'a> Node<'a> {
    /// The string that is hashed to decide which keys the node owns.
    fn key(&self) -> &'a str {
        self.name.unwrap_or(self.address)
    }

    /// The strings that no other node may use. A shard does not claim its address.
    fn claims(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        [(!self.is_shard).then_some(self.address), self.name].into_iter().flatten()
    }

    /// Whether `other`, which makes one of the same claims, is the same node listed again.
    fn is_repeated_by(&self, other: &Self) -> bool {
        (self.address, self.is_shard) == (other.address, other.is_shard)
    }
}

/// Makes shards of the nodes that have one address under different names. To twemproxy each name is a server with
/// keys of its own, so ketama must not take them for one node that is listed twice.
fn make_shards_of_shared_addresses(nodes: &mut [Node<'_>]) {
    let mut first_keys = HashMap::new();
    let mut shared = HashSet::new();
    for node in nodes.iter().filter(|node| !node.is_shard) {
        let first_key = *first_keys.entry(node.address).or_insert(node.key());
        if first_key != node.key() {
            shared.insert(node.address);
        }
    }

    for node in nodes.iter_mut().filter(|node| shared.contains(node.address)) {
        node.name = Some(node.key());
        node.is_shard = true;
    }
}

/// A service that has these nodes and nothing else.
fn service_of(nodes: &[Node<'_>]) -> ServiceSpec {
    let named = nodes.iter().filter(|node| node.key() != node.address);
    ServiceSpec {
        nodes: nodes.iter().map(|node| (node.key().into(), node.weight)).collect(),
        addresses: named.map(|node| (node.key().into(), node.address.into())).collect(),
        zones: nodes
            .iter()
            .filter_map(|node| node.zone.map(|zone| (node.key().into(), zone.into())))
            .collect(),
        shards: nodes.iter().filter(|node| node.is_shard).map(|node| node.key().into()).collect(),
        omits_nodes: false,
        ..ServiceSpec::default()
    }
}

impl Reader<'_, '_> {
    /// Parses the nodes of `service`. If `algorithm` is `None`, skips the checks that depend on it.
    pub(super) fn nodes(
        &mut self,
        service: &str,
        field: Field<'_>,
        algorithm: Option<Algorithm>,
    ) -> ServiceSpec {
        let DeValue::Array(items) = field.value.get_ref() else {
            let message = format!("'Nodes' must be a list, not {}", noun(field.value.get_ref()));
            self.findings.error(field.line, message);
            return ServiceSpec::default();
        };
        let limit = match algorithm {
            Some(Algorithm::Keyrouter02) => MAX_NODES_KEYROUTER_02,
            _ => MAX_NODES,
        };
        let expected = items.len().min(limit);
        let mut nodes: Vec<Node<'_>> = Vec::with_capacity(expected);
        // Nodes by name and by address, each with its index in `nodes`. Neither may map to two addresses.
        let mut seen: HashMap<&str, (Node<'_>, usize)> = HashMap::with_capacity(expected);
        for node in self.listed_nodes(items, algorithm) {
            if self.findings.is_full() {
                break;
            }

            let known = node.claims().filter_map(|text| seen.get(text).copied());
            // Prefer a match with a different node, because that is an error.
            match known.max_by_key(|(first, _)| !first.is_repeated_by(&node)) {
                Some((first, at)) => {
                    self.repeated(service, &node, &first);
                    seen.extend(node.name.map(|name| (name, (node, at))));
                    // The lowest name wins, so that reordering the file moves no keys.
                    if node.key() < nodes[at].key() {
                        self.check(&node, algorithm);
                        nodes[at] = node;
                    }
                }
                None if nodes.len() == limit => {
                    let message =
                        format!("service {} exceeds its algorithm's limit of {limit} nodes", quoted(service));
                    self.findings.error(field.line, message);
                    break;
                }
                None => {
                    seen.extend(node.claims().map(|text| (text, (node, nodes.len()))));
                    self.check(&node, algorithm);
                    nodes.push(node);
                }
            }
        }
        if nodes.iter().any(|node| node.zone.is_some()) {
            self.check_zones(&nodes);
        }
        service_of(&nodes)
    }

    /// Parses every item of the list, including those that repeat a node.
    fn listed_nodes<'t>(
        &mut self,
        items: &'t [Spanned<DeValue<'t>>],
        algorithm: Option<Algorithm>,
    ) -> Vec<Node<'t>> {
        let mut nodes = Vec::new();
        for item in items {
            if self.findings.is_full() {
                break;
            }
            let Some(mut node) = self.node(item) else { continue };
            node.name = node.name.or_else(|| implied_name(algorithm?, node.address));
            nodes.push(node);
        }

        if matches!(algorithm, Some(Algorithm::Ketama(_))) {
            make_shards_of_shared_addresses(&mut nodes);
        }
        nodes
    }

    /// Parses `"a:1"` or `{ Name = "a", Address = "a:1", Weight = 2 }`.
    fn node<'t>(&mut self, item: &'t Spanned<DeValue<'t>>) -> Option<Node<'t>> {
        let line = self.line_of(item.span().start);
        match item.get_ref() {
            DeValue::String(address) => {
                Some(Node { name: None, is_shard: false, address, zone: None, weight: 1.0, line })
            }
            DeValue::Table(table) => {
                let [name, shard, address, zone, weight] =
                    self.fields(table, ["Name", "Shard", "Address", "Zone", "Weight"]);
                let weight = weight.map_or(Some(1.0), |field| self.weight(field));
                let Some(address) = address else {
                    let message = "node has no address: write { Address = \"...\" }";
                    self.findings.error(line, message.to_owned());
                    return None;
                };
                let [name, shard, zone] = [("Name", name), ("Shard", shard), ("Zone", zone)]
                    .map(|(key, field)| field.map_or(Some(None), |field| self.text(key, field).map(Some)));
                let address = self.text("Address", address)?;
                let (name, shard) = (name?, shard?);
                if name.is_some() && shard.is_some() {
                    let message = "node has both Name and Shard: keep Shard if others share its address, \
                                   and Name otherwise";
                    self.findings.error(line, message.to_owned());
                }
                let (name, is_shard) = (shard.or(name), shard.is_some());
                Some(Node { name, is_shard, address, zone: zone?, weight: weight?, line })
            }
            other => {
                let message = format!("'Nodes' must contain addresses, not {}", noun(other));
                self.findings.error(line, message);
                None
            }
        }
    }

    fn weight(&mut self, field: Field<'_>) -> Option<f64> {
        let number = match field.value.get_ref() {
            DeValue::Integer(number) => {
                // A number that overflows is out of range anyway.
                i64::from_str_radix(number.as_str(), number.radix())
                    .map_or(f64::INFINITY, |number| number as f64)
            }
            DeValue::Float(number) => number.as_str().parse().unwrap_or(f64::NAN),
            other => {
                let message = format!("'Weight' must be a number, not {}", noun(other));
                self.findings.error(field.line, message);
                return None;
            }
        };
        // The range check also rejects NaN.
        if number == 0.0 || (MIN_WEIGHT..=MAX_WEIGHT).contains(&number) {
            return Some(number.abs());
        }
        let message =
            format!("'Weight' must be a number from {MIN_WEIGHT} to {MAX_WEIGHT}, or 0 to drain the node");
        self.findings.error(field.line, message);
        None
    }

    fn check(&mut self, node: &Node<'_>, algorithm: Option<Algorithm>) {
        let legacy = algorithm == Some(Algorithm::Keyrouter02);
        // keyrouter 0.2 accepts any string as an address.
        let report: fn(&mut Findings, usize, String) =
            if legacy { Findings::warning } else { Findings::error };
        if legacy && node.weight != 1.0 {
            let message = format!(
                "node {} has weight {}, but keyrouter-0.2 does not support weights: remove the weight, or \
                 choose ring or rendezvous",
                quoted(node.address),
                node.weight
            );
            self.findings.error(node.line, message);
        }
        if node.address.is_empty() {
            let message = "node has an empty address: set one, or remove the node".to_owned();
            match algorithm {
                Some(Algorithm::Keyrouter02) => self.findings.warning(node.line, message),
                Some(_) => self.findings.error(node.line, message),
                None => {}
            }
        } else if is_list(node.address) {
            let message = format!(
                "node {} has several addresses in one string: write [\"a:1\", \"b:1\"]",
                quoted(node.address)
            );
            report(self.findings, node.line, message);
        } else if matches!(algorithm, Some(Algorithm::Ketama(_))) && is_twemproxy_server(node.address) {
            let message = format!(
                "node {} has a weight in its address: write {{ Address = \"HOST:PORT\", Weight = 1 }}, and any name as Name",
                quoted(node.address)
            );
            self.findings.error(node.line, message);
        }
        for text in [Some(node.address), node.name].into_iter().flatten() {
            if let Some(odd) = text_file::unseen(text) {
                // Only warn: a name may be a registered instance ID, and must not block the other services.
                let report = if text == node.address { report } else { Findings::warning };
                report(self.findings, node.line, format!("node {} has {odd}: retype it", quoted(text)));
            } else if text.trim() != text {
                let message = format!("node {} begins or ends with white space", quoted(text));
                self.findings.warning(node.line, message);
            }
        }
        if node.name == Some("") {
            let message = if node.is_shard {
                "shard has an empty name: set one"
            } else {
                "node has an empty name: omit Name"
            };
            self.findings.error(node.line, message.to_owned());
        }
    }

    /// Finds what would put two copies of a key into one zone unnoticed.
    fn check_zones(&mut self, nodes: &[Node<'_>]) {
        let (mut hosts, mut spellings) = (HashMap::new(), HashMap::new());
        for node in nodes {
            let first = *hosts.entry(node.address).or_insert(node);
            let Some(zone) = node.zone.filter(|_| first.zone == node.zone) else {
                if first.zone == node.zone {
                    let message = format!(
                        "node {} has no Zone, but others do: the nodes without one count as one more zone",
                        quoted(node.key())
                    );
                    self.findings.warning(node.line, message);
                } else {
                    self.two_zones(node, first);
                }
                continue;
            };
            let plain: String = zone.chars().filter(|sign| sign.is_alphanumeric()).collect();
            let (other, line) = *spellings.entry(plain.to_lowercase()).or_insert((zone, node.line));
            if zone.is_empty() {
                self.findings.error(node.line, "node has an empty zone: set one, or omit Zone".to_owned());
            } else if other != zone {
                let message = format!(
                    "zone {} looks like {} on line {line}, but counts as another zone: spell them alike",
                    quoted(zone),
                    quoted(other)
                );
                self.findings.warning(node.line, message);
            }
        }
    }

    fn two_zones(&mut self, node: &Node<'_>, first: &Node<'_>) {
        let (address, line) = (quoted(node.address), first.line);
        let message = format!("address {address} has another Zone on line {line}: give both the same");
        self.findings.error(node.line, message);
    }

    fn repeated(&mut self, service: &str, node: &Node<'_>, first: &Node<'_>) {
        let (service, line) = (quoted(service), first.line);
        if !first.is_repeated_by(node) {
            let name = quoted(node.key());
            let message = format!(
                "node {name} of service {service} reuses a name or address from line {line}: keep one"
            );
            return self.findings.error(node.line, message);
        }
        // An instance that was killed and restarted may be registered under two IDs.
        let address = quoted(if node.is_shard { node.key() } else { node.address });
        let has_two_names = first.key() != node.key();
        let advice =
            if has_two_names { "; if each name is to own keys, write Shard in place of Name" } else { "" };

        if first.zone != node.zone {
            self.two_zones(node, first);
        } else if first.weight == node.weight {
            let how = if has_two_names { ", under its lowest name" } else { "" };
            let message = format!(
                "node {address} of service {service} is already on line {line}: using it once{how}{advice}"
            );
            self.findings.warning(node.line, message);
        } else {
            let message = format!(
                "node {address} of service {service} has weight {}, but weight {} on line {line}: keep one{advice}",
                node.weight, first.weight
            );
            self.findings.error(node.line, message);
        }
    }
}
