//! A node's counters.

/// Totals since the node started; they only grow. For figures per peer, see
/// [`NodeStatus`](crate::NodeStatus).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Messages accepted from the application.
    pub sent: u64,
    /// Messages delivered to the application.
    pub received: u64,
    /// Times that a message was refused because a peer's window was full.
    pub refused: u64,
    /// Messages reported as undelivered, counted once per peer.
    pub undelivered: u64,
    /// Messages from peers that were lost.
    pub missed: u64,
    /// Messages sent again after a link was lost.
    pub resent: u64,
    /// Members that joined.
    pub joins: u64,
    /// Members that left.
    pub leaves: u64,
    /// Connections refused here because of their key.
    pub denied: u64,
}
