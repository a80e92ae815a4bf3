//! A peer's configuration, and validation of node names and addresses.

use std::net::Ipv6Addr;
use std::sync::Arc;

use zmq_link::PublicKey;

use crate::error::NodeError;

/// Longest name of a node, in characters.
const LONGEST_NAME: usize = 128;

/// A peer: its name, its address, and its public key if that is not derived from the secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its name, which is its identity.
    pub name: Arc<str>,
    /// `tcp://HOST:PORT` or `ipc://PATH`; names are resolved at each connect.
    pub addr: String,
    /// Its public key. `None`: derived from the secret and its name.
    pub key: Option<PublicKey>,
}

impl Node {
    /// A node whose key is derived from the secret.
    pub fn new(name: impl Into<Arc<str>>, addr: impl Into<String>) -> Self {
        Self { name: name.into(), addr: addr.into(), key: None }
    }

    /// Pins the node's public key.
    #[must_use]
    pub fn with_key(mut self, key: PublicKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Validates the name and address.
    ///
    /// # Errors
    ///
    /// [`NodeError::Name`] or [`NodeError::Address`].
    pub fn check(&self) -> Result<(), NodeError> {
        check_name(&self.name)?;
        if is_address(&self.addr) {
            return Ok(());
        }
        Err(NodeError::Address { name: Arc::clone(&self.name), address: self.addr.clone() })
    }
}

fn is_address(addr: &str) -> bool {
    if addr.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return false;
    }
    if let Some(path) = addr.strip_prefix("ipc://") {
        return !path.is_empty();
    }
    let Some((host, port)) = addr.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':')) else {
        return false;
    };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match bracketed {
        // A link-local address may have a zone; the system validates that.
        Some(ip) => ip.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok()),
        None => !host.is_empty() && !host.contains(['*', '/', ':', '[', ']']),
    };
    is_host && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Validates a node name.
///
/// # Errors
///
/// [`NodeError::Name`].
pub fn check_name(name: &str) -> Result<(), NodeError> {
    let good = |c: char| !c.is_whitespace() && !c.is_control() && c != '/' && c != '*';
    if name.is_empty() || name.chars().count() > LONGEST_NAME || !name.chars().all(good) {
        return Err(NodeError::Name(name.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_nodes_are_refused() {
        assert!(Node::new("n2", "tcp://[::1]:9654").check().is_ok());
        assert!(Node::new("n2", "tcp://[fe80::1%eth0]:9654").check().is_ok());
        assert!(Node::new("n2", "ipc:///run/n2.sock").check().is_ok());
        for name in ["", "a b", "a/b", "*", "a\n", &"x".repeat(129)] {
            assert!(matches!(Node::new(name, "tcp://h:1").check(), Err(NodeError::Name(_))), "{name}");
        }
        for addr in [
            "",
            "h:1",
            "tcp://h",
            "tcp://:1",
            "tcp://h:0",
            "tcp://h:99999",
            "tcp://*:1",
            "tcp://::1:9",
            "tcp://[h]:9",
            "tcp://a b:1",
            "tcp://h/x:1",
            "ipc://",
            "http://h:1",
        ] {
            assert!(matches!(Node::new("n2", addr).check(), Err(NodeError::Address { .. })), "{addr}");
        }
    }
}
