//! The immutable catalog that serves lookups: each service's rings and prebuilt JSON.

use std::collections::HashMap;
use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use common::ring::{Algorithm, Ranking, Rings, Router as _, Spread};
use http::HeaderValue;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::error::Error;
use super::json::escape_into;
use super::spec::{ServiceSpec, Spec, implied_name};

/// All services from one load of the file.
#[derive(Debug)]
pub struct Catalog {
    /// In file order.
    services: Vec<Arc<Service>>,
    by_name: foldhash::HashMap<Box<str>, usize>,
    names_json: Bytes,
    node_count: usize,
}

impl Catalog {
    /// Builds the catalog for `spec`, reusing whatever is unchanged in `previous`.
    ///
    /// `default` is the algorithm for services that do not set one.
    ///
    /// # Errors
    /// A ring cannot be built from a service's nodes. This cannot happen if `spec` was parsed with the same
    /// `default`.
    pub fn build(
        spec: &Spec,
        default: Algorithm,
        previous: Option<&Self>,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let mut services = Vec::with_capacity(spec.services.len());
        let mut by_generation = HashMap::new();
        for service in &spec.services {
            let previous = previous.and_then(|catalog| catalog.service(&service.name));
            let algorithm = spec.algorithm_of(service, default);
            let built = Service::build(service, algorithm, previous, &by_generation, now)?;
            by_generation.entry(built.generation).or_insert_with(|| Arc::clone(&built));
            services.push(built);
        }
        let by_name = services.iter().enumerate().map(|(index, service)| (service.name.clone(), index));
        let mut names = vec![b'['];
        for service in &services {
            escape_into(&service.name, &mut names);
            names.push(b',');
        }
        close_list(&mut names);
        names.push(b'\n');
        Ok(Self {
            by_name: by_name.collect(),
            names_json: names.into(),
            node_count: spec.node_count(),
            services,
        })
    }

    /// Finds a service by name.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&Arc<Service>> {
        self.by_name.get(name).map(|&index| &self.services[index])
    }

    /// All services, in file order.
    #[must_use]
    pub fn services(&self) -> &[Arc<Service>] {
        &self.services
    }

    /// The service names in file order, as JSON with a newline: `["a","b"]`.
    #[must_use]
    pub fn names_json(&self) -> &Bytes {
        &self.names_json
    }

    /// Total number of nodes across all services.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.node_count
    }
}

/// One service, ready for lookups.
#[derive(Debug)]
pub struct Service {
    /// Its name, which may be empty.
    pub name: Box<str>,
    /// The hashing algorithm.
    pub algorithm: Algorithm,
    /// Fingerprint of the algorithm and nodes. It is the same on every machine and ignores node order.
    pub generation: u64,
    /// The generation as a header value.
    pub generation_header: HeaderValue,
    /// When the generation last changed.
    pub loaded_at: Timestamp,
    /// The rings of its nodes with non-zero weight. Shared by services with identical nodes.
    pub rings: Arc<Rings>,
    /// Its definition in the file.
    pub spec: Arc<ServiceSpec>,
    /// Set if zones or shared addresses reorder the rankings of `rings`.
    spread: Option<Spread>,
    /// Each node's address as a JSON string plus a comma, concatenated.
    fragments: Box<[u8]>,
    /// Start offset of each fragment, plus the end of the last.
    offsets: Box<[usize]>,
}

impl Service {
    fn build(
        spec: &Arc<ServiceSpec>,
        algorithm: Algorithm,
        previous: Option<&Arc<Self>>,
        others: &HashMap<u64, Arc<Self>>,
        now: Timestamp,
    ) -> Result<Arc<Self>, Error> {
        let previous = previous.filter(|service| service.algorithm == algorithm);
        if let Some(same) = previous.filter(|service| service.has_in_order(spec)) {
            return Ok(Arc::clone(same));
        }
        let generation = generation(algorithm, spec);
        let same_set = previous.filter(|service| service.generation == generation);
        let loaded_at = same_set.map_or(now, |service| service.loaded_at);
        let nodes: Vec<_> = spec.with_keys().collect();
        let alike = previous.into_iter().chain(others.get(&generation));
        let fits = |rings: &&Arc<Rings>| rings.hash_tag() == spec.hash_tag && has_nodes(rings, &nodes);
        let rings = match alike.map(|service| &service.rings).find(fits) {
            Some(rings) => Arc::clone(rings),
            None => {
                let built = match previous {
                    Some(previous) => previous.rings.rebuild(&nodes),
                    None => Rings::build(algorithm, &nodes),
                };
                let built = built.map_err(|source| Error::Roster { service: spec.name.clone(), source })?;
                Arc::new(built.with_hash_tag(spec.hash_tag))
            }
        };
        let has_places = !(spec.zones.is_empty() && spec.shards.is_empty());
        let places = nodes.iter().map(|(name, _)| (spec.address(name), spec.zone(name)));
        let spread = if has_places { Spread::new(places) } else { None };
        let mut fragments = Vec::new();
        let mut offsets = vec![0];
        for (name, _) in &nodes {
            escape_into(spec.address(name), &mut fragments);
            fragments.push(b',');
            offsets.push(fragments.len());
        }
        Ok(Arc::new(Self {
            name: spec.name.clone(),
            algorithm,
            generation,
            generation_header: HeaderValue::from(generation),
            loaded_at,
            rings,
            spec: Arc::clone(spec),
            spread,
            fragments: fragments.into(),
            offsets: offsets.into(),
        }))
    }

    /// The number of distinct addresses that own keys, which is the most that a lookup returns.
    #[must_use]
    pub fn hosts(&self) -> usize {
        self.spread.as_ref().map_or(self.rings.len(), Spread::hosts)
    }

    /// Overwrites `ranking` with the first `count` nodes for `key`. Returns how many nodes it ranked for that.
    pub fn route(&self, key: &[u8], count: usize, ranking: &mut Ranking) -> usize {
        if let Some(spread) = &self.spread {
            return spread.route(&self.rings, key, count, ranking);
        }
        self.rings.route(key, count, ranking);
        count
    }

    /// The address of the node `name`.
    pub fn address<'a>(&'a self, name: &'a str) -> &'a str {
        self.spec.address(name)
    }

    /// What the node `name` is called under every algorithm: its address, if only ketama gave it that name.
    pub fn identity<'a>(&'a self, name: &'a str) -> &'a str {
        let address = self.address(name);
        if implied_name(self.algorithm, address) == Some(name) { address } else { name }
    }

    /// Node names and weights, in file order but with drained nodes last.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, f64)> {
        self.spec.with_keys().chain(self.spec.drained())
    }

    fn has_in_order(&self, spec: &Arc<ServiceSpec>) -> bool {
        Arc::ptr_eq(&self.spec, spec)
            || self.nodes().eq(spec.with_keys().chain(spec.drained()))
                && self.spec.hash_tag == spec.hash_tag
                && self.spec.addresses == spec.addresses
                && self.spec.zones == spec.zones
                && self.spec.shards == spec.shards
    }

    /// The address of the node at `index` as a JSON string.
    ///
    /// # Panics
    /// If `index` is out of range.
    #[must_use]
    pub fn fragment(&self, index: u32) -> &[u8] {
        let with_comma = self.with_comma(index);
        &with_comma[..with_comma.len() - 1]
    }

    /// Total length of all node addresses as JSON, with one comma each.
    #[must_use]
    pub fn addresses_length(&self) -> usize {
        self.fragments.len()
    }

    fn with_comma(&self, index: u32) -> &[u8] {
        let index = index as usize;
        &self.fragments[self.offsets[index]..self.offsets[index + 1]]
    }

    /// Appends the addresses of `nodes`, given as indices, as a JSON array. Allocates at most once.
    ///
    /// # Panics
    /// If an index is out of range.
    pub fn write_nodes(&self, nodes: &[u32], out: &mut Vec<u8>) {
        let length: usize = nodes.iter().map(|&index| self.with_comma(index).len()).sum();
        out.reserve(length + 2);
        out.push(b'[');
        nodes.iter().for_each(|&index| out.extend_from_slice(self.with_comma(index)));
        close_list(out);
    }

    /// The `/nodes/NAME` response: the service and its nodes in file order, as JSON with a newline.
    #[must_use]
    pub fn nodes_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.fragments.len() + 32 * self.rings.len() + 160);
        out.extend_from_slice(b"{\"name\":");
        escape_into(&self.name, &mut out);
        // Writing to a vector cannot fail.
        let _ = write!(
            out,
            ",\"algorithm\":\"{}\",\"generation\":{},\"loaded_at\":\"{}\"",
            self.algorithm, self.generation, self.loaded_at
        );
        if let Some(tag) = self.spec.hash_tag {
            out.extend_from_slice(b",\"hash_tag\":");
            escape_into(&String::from_iter(tag.characters()), &mut out);
        }
        out.extend_from_slice(b",\"nodes\":[");
        for (name, weight) in self.nodes() {
            out.push(b'{');
            let is_shard = self.spec.shards.contains(name);
            if is_shard || self.spec.addresses.contains_key(name) {
                out.extend_from_slice(if is_shard { b"\"shard\":" } else { b"\"name\":" });
                escape_into(name, &mut out);
                out.push(b',');
            }
            out.extend_from_slice(b"\"address\":");
            escape_into(self.address(name), &mut out);
            if let Some(zone) = self.spec.zone(name) {
                out.extend_from_slice(b",\"zone\":");
                escape_into(zone, &mut out);
            }
            let _ = write!(out, ",\"weight\":{weight}}},");
        }
        close_list(&mut out);
        out.extend_from_slice(b"}\n");
        out
    }
}

fn has_nodes(rings: &Rings, nodes: &[(&str, f64)]) -> bool {
    let members = (0u32..).map_while(|index| Some((rings.name(index)?, rings.weight(index)?)));
    members.eq(nodes.iter().copied())
}

/// Hashes the algorithm and nodes, identically on every machine. The result fits a JavaScript number.
fn generation(algorithm: Algorithm, spec: &ServiceSpec) -> u64 {
    let mut nodes: Vec<_> = spec.nodes.iter().collect();
    nodes.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let mut hash = Sha256::new();
    hash.update(algorithm.name());
    if let Some(tag) = spec.hash_tag {
        hash.update([3]);
        hash.update(String::from_iter(tag.characters()));
    }
    for (name, weight) in nodes {
        hash.update([0]);
        hash.update(name.as_bytes());
        hash.update([0]);
        hash.update(weight.to_le_bytes());
        if let Some(address) = spec.addresses.get(name) {
            hash.update([0]);
            hash.update(address.as_bytes());
        }
        if let Some(zone) = spec.zone(name) {
            hash.update([1]);
            hash.update(zone.as_bytes());
        }
        if spec.shards.contains(name) {
            hash.update([2]);
        }
    }
    let digest: [u8; 32] = hash.finalize().into();
    let first = digest.first_chunk().copied().unwrap_or_default();
    (u64::from_le_bytes(first) >> 11).max(1)
}

/// Closes a JSON array, replacing the trailing comma if there is one.
fn close_list(out: &mut Vec<u8>) {
    match out.last_mut() {
        Some(comma) if *comma == b',' => *comma = b']',
        _ => out.push(b']'),
    }
}

#[cfg(test)]
mod tests;
