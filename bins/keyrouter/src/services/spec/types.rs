//! The content of a file of services, as plain data.

use std::collections::HashMap;
use std::sync::Arc;

use common::ring::Algorithm;

/// What a file says.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Spec {
    /// For services that name none.
    pub algorithm: Option<Algorithm>,
    /// In the order of the file; no two have one name.
    pub services: Vec<Arc<ServiceSpec>>,
}

/// What a file says about one service.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceSpec {
    /// Its name, which may be empty.
    pub name: Box<str>,
    /// Its own algorithm.
    pub algorithm: Option<Algorithm>,
    /// Name and weight of each node, in the order of the file; no two have one name. Without one it is the address.
    pub nodes: Vec<(Box<str>, f64)>,
    /// Where the nodes are that have a name, by that name; no two have one address.
    pub addresses: HashMap<Box<str>, Box<str>>,
}

impl ServiceSpec {
    /// The names of its nodes that have keys, with their weights.
    pub fn with_keys(&self) -> impl Iterator<Item = (&str, f64)> {
        self.nodes.iter().filter(|node| node.1 > 0.0).map(|(name, weight)| (&**name, *weight))
    }

    /// Those of weight 0.
    pub fn drained(&self) -> impl Iterator<Item = (&str, f64)> {
        self.nodes.iter().filter(|node| node.1 == 0.0).map(|(name, weight)| (&**name, *weight))
    }

    /// Where the node of this name is.
    #[must_use]
    pub fn address<'a>(&'a self, name: &'a str) -> &'a str {
        self.addresses.get(name).map_or(name, |address| address)
    }
}

impl Spec {
    /// The algorithm that counts for `service`.
    #[must_use]
    pub fn algorithm_of(&self, service: &ServiceSpec, default: Algorithm) -> Algorithm {
        service.algorithm.or(self.algorithm).unwrap_or(default)
    }

    /// How many nodes all services have together.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.services.iter().map(|service| service.nodes.len()).sum()
    }
}
