//! Parses and validates the nodes of one service.

use std::collections::HashMap;

use common::ring::{Algorithm, MAX_NODES, MAX_NODES_KEYROUTER_02, MAX_WEIGHT, MIN_WEIGHT};
use toml::Spanned;
use toml::de::DeValue;

use super::super::quote::quoted;
use super::findings::Findings;
use super::reader::Reader;
use super::table::{Field, noun};

/// Each node's name and weight, and the addresses of named nodes.
pub(super) type Nodes = (Vec<(Box<str>, f64)>, HashMap<Box<str>, Box<str>>);

/// Whether `text` looks like several addresses in one string.
fn is_list(text: &str) -> bool {
    // One URL may name several hosts.
    text.matches("://").count() != 1
        && text.split([',', ';', '|', ' ', '\t']).filter(|part| part.contains(':')).count() > 1
}

/// One node as written in the file.
#[derive(Clone, Copy)]
struct Node<'a> {
    name: Option<&'a str>,
    address: &'a str,
    weight: f64,
    line: usize,
}

impl<'a> Node<'a> {
    /// The string that is hashed to decide which keys the node owns.
    fn key(&self) -> &'a str {
        self.name.unwrap_or(self.address)
    }

    /// Its name and address, if they differ.
    fn named(&self) -> Option<(Box<str>, Box<str>)> {
        (self.key() != self.address).then(|| (self.key().into(), self.address.into()))
    }
}

impl Reader<'_, '_> {
    /// Parses the nodes of `service`. If `algorithm` is `None`, skips the checks that depend on it.
    pub(super) fn nodes(&mut self, service: &str, field: Field<'_>, algorithm: Option<Algorithm>) -> Nodes {
        let DeValue::Array(items) = field.value.get_ref() else {
            let message = format!("'Nodes' must be a list, not {}", noun(field.value.get_ref()));
            self.findings.error(field.line, message);
            return Default::default();
        };
        let limit = match algorithm {
            Some(Algorithm::Keyrouter02) => MAX_NODES_KEYROUTER_02,
            _ => MAX_NODES,
        };
        let expected = items.len().min(limit);
        let (mut nodes, mut addresses) = (Vec::with_capacity(expected), HashMap::new());
        // Nodes by name and by address, each with its index in `nodes`. Neither may map to two addresses.
        let mut seen: HashMap<&str, (Node<'_>, usize)> = HashMap::with_capacity(expected);
        for item in items.iter() {
            if self.findings.is_full() {
                break;
            }
            let Some(node) = self.node(item) else { continue };
            let known = [Some(node.address), node.name].into_iter().flatten();
            let known = known.filter_map(|text| seen.get(text).copied());
            // Prefer a match with a different address, because that is an error.
            let first = known.max_by_key(|(first, _)| first.address != node.address);
            match first {
                Some((first, at)) => {
                    self.repeated(service, &node, &first);
                    seen.extend(node.name.map(|name| (name, (node, at))));
                    // The lowest name wins, so that reordering the file moves no keys.
                    let (kept, _): &mut (Box<str>, f64) = &mut nodes[at];
                    if node.key() < &**kept {
                        self.check(&node, algorithm);
                        addresses.remove(kept);
                        addresses.extend(node.named());
                        *kept = node.key().into();
                    }
                }
                None if nodes.len() == limit => {
                    let message =
                        format!("service {} exceeds its algorithm's limit of {limit} nodes", quoted(service));
                    self.findings.error(field.line, message);
                    break;
                }
                None => {
                    seen.insert(node.address, (node, nodes.len()));
                    seen.extend(node.name.map(|name| (name, (node, nodes.len()))));
                    self.check(&node, algorithm);
                    addresses.extend(node.named());
                    nodes.push((node.key().into(), node.weight));
                }
            }
        }
        (nodes, addresses)
    }

    /// Parses `"a:1"` or `{ Name = "a", Address = "a:1", Weight = 2 }`.
    fn node<'t>(&mut self, item: &'t Spanned<DeValue<'t>>) -> Option<Node<'t>> {
        let line = self.line_of(item.span().start);
        match item.get_ref() {
            DeValue::String(address) => Some(Node { name: None, address, weight: 1.0, line }),
            DeValue::Table(table) => {
                let [name, address, weight] = self.fields(table, ["Name", "Address", "Weight"]);
                let weight = weight.map_or(Some(1.0), |field| self.weight(field));
                let Some(address) = address else {
                    let message = "node has no address: write { Address = \"...\" }";
                    self.findings.error(line, message.to_owned());
                    return None;
                };
                let name = name.map(|field| self.text("Name", field));
                let address = self.text("Address", address)?;
                Some(Node {
                    name: name.map_or(Some(None), |name| name.map(Some))?,
                    address,
                    weight: weight?,
                    line,
                })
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
            self.findings.error(node.line, "node has an empty name: omit Name".to_owned());
        }
    }

    fn repeated(&mut self, service: &str, node: &Node<'_>, first: &Node<'_>) {
        let (service, line) = (quoted(service), first.line);
        if first.address != node.address {
            let name = quoted(node.key());
            let message = format!(
                "node {name} of service {service} reuses a name or address from line {line}: keep one"
            );
            return self.findings.error(node.line, message);
        }
        // An instance that was killed and restarted may be registered under two IDs.
        let address = quoted(node.address);
        if first.weight == node.weight {
            let how = if first.key() == node.key() { "" } else { ", under its lowest name" };
            let message =
                format!("node {address} of service {service} is already on line {line}: using it once{how}");
            self.findings.warning(node.line, message);
        } else {
            let message = format!(
                "node {address} of service {service} has weight {}, but weight {} on line {line}: keep one",
                node.weight, first.weight
            );
            self.findings.error(node.line, message);
        }
    }
}
