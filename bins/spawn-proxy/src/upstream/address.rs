//! Resolves the addresses of nodes, and makes placeholders for nodes that have none.

use std::io;
use std::net::SocketAddr;

use common::node::NodeId;

/// No host has such a name (RFC 6761).
const PLACEHOLDER_DOMAIN: &str = ".displaced.invalid";

/// The first placeholder that is not taken, for a node whose address has passed to another.
pub fn placeholder(old: &NodeId, is_taken: impl Fn(&NodeId) -> bool) -> NodeId {
    let numbered = |number: u64| NodeId::new(&format!("{number}{PLACEHOLDER_DOMAIN}"), old.port());
    let mut placeholders = (1..u64::MAX).map_while(|number| numbered(number).ok());
    placeholders.find(|id| !is_taken(id)).expect("the hosts are valid, and only few are taken")
}

/// The socket addresses of a node now.
///
/// # Errors
/// If its host cannot be resolved. No resolver is asked for a placeholder, since some have an answer for any name.
pub async fn resolve(node: &NodeId) -> io::Result<Vec<SocketAddr>> {
    if node.host().ends_with(PLACEHOLDER_DOMAIN) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "its address has passed to another node"));
    }
    Ok(tokio::net::lookup_host((node.host(), node.port())).await?.collect())
}
