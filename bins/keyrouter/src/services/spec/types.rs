//! The content of a services file, as plain data.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use common::ring::{Algorithm, HashTag};

/// The name under which twemproxy and libmemcached hash a node that has none, if that is not its address:
/// they leave out memcached's usual port.
#[must_use]
pub fn implied_name(algorithm: Algorithm, address: &str) -> Option<&str> {
    address.strip_suffix(":11211").filter(|_| matches!(algorithm, Algorithm::Ketama(_)))
}

/// A parsed services file.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Spec {
    /// The file's default for services that do not set an algorithm.
    pub algorithm: Option<Algorithm>,
    /// In file order; names are unique.
    pub services: Vec<Arc<ServiceSpec>>,
    /// The file has no list of services, not even an empty one.
    pub omits_services: bool,
}

/// One service as defined in the file.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServiceSpec {
    /// Its name, which may be empty.
    pub name: Box<str>,
    /// Overrides the default algorithm.
    pub algorithm: Option<Algorithm>,
    /// Encloses the part of a key that is hashed.
    pub hash_tag: Option<HashTag>,
    /// Each node's name and weight, in file order. Names are unique; an unnamed node uses its address.
    pub nodes: Vec<(Box<str>, f64)>,
    /// Addresses of the named nodes, by name. Only shards share an address.
    pub addresses: HashMap<Box<str>, Box<str>>,
    /// Zones of the nodes that have one, by name.
    pub zones: HashMap<Box<str>, Box<str>>,
    /// The names that the file gives as `Shard`.
    pub shards: HashSet<Box<str>>,
    /// The service has no list of nodes, not even an empty one.
    pub omits_nodes: bool,
}

impl ServiceSpec {
    /// Names and weights of the nodes that own keys, that is, those with non-zero weight.
    pub fn with_keys(&self) -> impl Iterator<Item = (&str, f64)> {
        self.nodes.iter().filter(|node| node.1 > 0.0).map(|(name, weight)| (&**name, *weight))
    }

    /// The nodes with weight 0.
    pub fn drained(&self) -> impl Iterator<Item = (&str, f64)> {
        self.nodes.iter().filter(|node| node.1 == 0.0).map(|(name, weight)| (&**name, *weight))
    }

    /// The address of the node `name`.
    #[must_use]
    pub fn address<'a>(&'a self, name: &'a str) -> &'a str {
        self.addresses.get(name).map_or(name, |address| address)
    }

    /// The zone of the node `name`.
    #[must_use]
    pub fn zone(&self, name: &str) -> Option<&str> {
        self.zones.get(name).map(|zone| &**zone)
    }
}

impl Spec {
    /// The effective algorithm for `service`.
    #[must_use]
    pub fn algorithm_of(&self, service: &ServiceSpec, default: Algorithm) -> Algorithm {
        service.algorithm.or(self.algorithm).unwrap_or(default)
    }

    /// Total number of nodes across all services.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.services.iter().map(|service| service.nodes.len()).sum()
    }
}
