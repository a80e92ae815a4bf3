//! A node: one instance of a service, its address, and the order in which nodes are preferred.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The identity of a node: its configured address, `host:port`, as written.
///
/// A name is never resolved for identity: `localhost:80` and `127.0.0.1:80` are two nodes.
/// An IPv6 host is written in brackets. Cheap to clone; ordered as text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// The identity of `host:port`. `host` is a name, an IPv4 address, or an IPv6 address with or
    /// without brackets.
    ///
    /// # Errors
    /// If the host is empty or contains an invalid character, or the port is 0.
    pub fn new(host: &str, port: u16) -> Result<Self, NodeIdError> {
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        if bare.is_empty() {
            return Err(NodeIdError::EmptyHost);
        }
        if port == 0 {
            return Err(NodeIdError::Port("0".into()));
        }
        if bare.contains(':') {
            if bare.parse::<std::net::Ipv6Addr>().is_err() {
                return Err(NodeIdError::Host(host.into()));
            }
            return Ok(Self(format!("[{bare}]:{port}").into()));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if host.starts_with('[') || !bare.chars().all(allowed) {
            return Err(NodeIdError::Host(host.into()));
        }
        Ok(Self(format!("{bare}:{port}").into()))
    }

    /// Rejects hosts that break DNS length limits. Use it for new input only: a node that is already stored
    /// stays valid.
    ///
    /// # Errors
    /// If the host is longer than 253 characters, or a label is not 1 to 63 characters long.
    pub fn checked(self) -> Result<Self, NodeIdError> {
        let host = self.host();
        let labels = host.strip_suffix('.').unwrap_or(host).split('.');
        if host.len() <= 253 && labels.into_iter().all(|label| (1..=63).contains(&label.len())) {
            return Ok(self);
        }
        Err(NodeIdError::Length(host.chars().take(63).collect()))
    }

    /// `host:port`, with an IPv6 host in brackets: suitable for a Host header or a URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The host, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        let host = &self.0[..self.colon()];
        host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host)
    }

    /// The port, never 0.
    pub fn port(&self) -> u16 {
        self.0[self.colon() + 1..].parse().unwrap_or_default()
    }

    fn colon(&self) -> usize {
        self.0.rfind(':').unwrap_or(self.0.len() - 1)
    }
}

impl FromStr for NodeId {
    type Err = NodeIdError;

    fn from_str(text: &str) -> Result<Self, NodeIdError> {
        let (host, port) = text.rsplit_once(':').ok_or_else(|| NodeIdError::NoPort(text.into()))?;
        if host.contains(':') && !host.starts_with('[') {
            return Err(NodeIdError::Host(host.into()));
        }
        let number = port.parse::<u16>().map_err(|_| NodeIdError::Port(port.into()))?;
        Self::new(host, number)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a string is not a valid node address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeIdError {
    /// No colon between host and port.
    NoPort(String),
    /// The host is empty.
    EmptyHost,
    /// The host is not a valid host name or IP address.
    Host(String),
    /// The host is too long, or has an empty or overlong label. Holds the truncated host.
    Length(String),
    /// The port is not a number from 1 to 65535.
    Port(String),
}

impl fmt::Display for NodeIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPort(text) => write!(f, "'{text}' has no port: write HOST:PORT"),
            Self::EmptyHost => f.write_str("the host is empty: write HOST:PORT"),
            Self::Host(host) => write!(
                f,
                "'{host}' is not a host: use letters, digits, '.', '-', '_', or an IPv6 address in brackets"
            ),
            Self::Length(host) => write!(
                f,
                "'{host}' is not a host: the limit is 253 characters in total, and 1 to 63 per label"
            ),
            Self::Port(port) => write!(f, "'{port}' is not a port: use a number from 1 to 65535"),
        }
    }
}

impl std::error::Error for NodeIdError {}

/// A name that stands for the data of a node, and outlives its address. Any text of 1 to 512 bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeName(Arc<str>);

impl NodeName {
    const MAX_BYTES: usize = 512;

    /// The name as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for NodeName {
    type Err = NodeNameError;

    fn from_str(text: &str) -> Result<Self, NodeNameError> {
        if (1..=Self::MAX_BYTES).contains(&text.len()) { Ok(Self(text.into())) } else { Err(NodeNameError) }
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A name is empty or too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeNameError;

impl fmt::Display for NodeNameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the name of a node is empty or too long: use 1 to {} bytes", NodeName::MAX_BYTES)
    }
}

impl std::error::Error for NodeNameError {}

/// One instance of a service as an operator configures it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its address, which also identifies it unless it has a name.
    pub id: NodeId,
    /// A name that stays when the address changes.
    pub name: Option<NodeName>,
    /// Rank among the nodes; see [`Priority`].
    pub priority: Priority,
    /// Whether the node is in use: an inactive node gets neither reads nor writes.
    pub active: bool,
    /// Whether the node is in maintenance: it gets no reads, and its writes wait.
    pub maintenance: bool,
    /// Whether connections to the node use TLS. Not part of its identity.
    pub tls: bool,
}

impl Node {
    /// An active node, not in maintenance, with priority 0 and without TLS or a name.
    pub fn new(id: NodeId) -> Self {
        Self { id, name: None, priority: Priority(0), active: true, maintenance: false, tls: false }
    }
}

/// The rank of a node: 1 is best, then 2, 3 and so on, then 0, then -1, -2 and so on.
///
/// `Ord` follows preference: the better priority is the smaller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Priority(pub i64);

impl Priority {
    /// Positive first and ascending, then zero, then negative and descending.
    fn rank(self) -> (u8, u64) {
        match self.0 {
            positive @ 1.. => (0, positive.unsigned_abs()),
            0 => (1, 0),
            negative => (2, negative.unsigned_abs()),
        }
    }
}

impl Ord for Priority {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Priority {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn priority_prefers_one_then_up_then_zero_then_down() {
        let mut all = [-2, 0, 3, 1, -1, 2].map(Priority);
        all.sort();
        assert_eq!(all.map(|p| p.0), [1, 2, 3, 0, -1, -2]);
    }

    #[test]
    fn addresses_keep_their_text_and_split_again() {
        for (text, host, port) in [
            ("a-b.c_1:80", "a-b.c_1", 80),
            ("10.0.0.1:65535", "10.0.0.1", 65535),
            ("[::1]:8080", "::1", 8080),
        ] {
            let id: NodeId = text.parse().unwrap();
            assert_eq!((id.as_str(), id.host(), id.port()), (text, host, port));
        }
    }

    #[test]
    fn bad_addresses_say_what_is_wrong() {
        for text in
            ["a", ":80", "a:0", "a:65536", "a:x", "a b:80", "::1:80", "[::g]:80", "[a]:80", "a/b:1", "ö:1"]
        {
            assert!(text.parse::<NodeId>().is_err(), "{text} was taken");
        }
    }

    #[test]
    fn hosts_that_come_in_have_the_lengths_of_names() {
        let checked = |host: &str| NodeId::new(host, 80).unwrap().checked();
        let (longest, long) = (["a".repeat(63).as_str(); 4].join(".")[..253].to_owned(), "a".repeat(64));
        for good in ["shop_web_1", "a", "a.b.", "::1", "10.0.0.1", &longest] {
            assert!(checked(good).is_ok(), "{good}");
        }
        for bad in [".", "a..b", ".a", &long, &format!("{longest}a")] {
            assert!(matches!(checked(bad), Err(NodeIdError::Length(_))), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn any_text_parses_or_errs_and_what_parses_prints_the_same(text in "[\\[\\]a-z0-9:._ -]{0,24}") {
            if let Ok(id) = text.parse::<NodeId>() {
                prop_assert_eq!(id.as_str().parse::<NodeId>().unwrap(), id.clone());
                prop_assert_eq!(NodeId::new(id.host(), id.port()).unwrap(), id);
            }
        }

        #[test]
        fn priority_order_is_total(a in any::<i64>(), b in any::<i64>()) {
            let (x, y) = (Priority(a), Priority(b));
            prop_assert_eq!(x.cmp(&y).reverse(), y.cmp(&x));
            prop_assert_eq!(x == y, x.cmp(&y).is_eq());
        }
    }
}
