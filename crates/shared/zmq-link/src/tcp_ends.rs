//! The connection over which a message has arrived.

/// Identifies a TCP connection, for asking the kernel about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpEnds {
    /// Our address.
    pub own: std::net::SocketAddr,
    /// The peer's address.
    pub other: std::net::SocketAddr,
    /// The kernel's unique number of our socket.
    pub cookie: u64,
}
