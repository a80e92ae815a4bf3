//! Leases, which decide the process that delivers to a node when several share a log.

use common::node::NodeId;

/// The leases that this process holds, one for each node that it delivers to.
///
/// The log does not manage leases. It only asks for their fencing tokens, and refuses records under any token
/// but the newest that it has seen.
pub trait Lease: Send + Sync + 'static {
    /// The fencing token for `node` while this process holds its lease; larger than that of any earlier
    /// holder. Called often; must not block.
    fn token(&self, node: &NodeId) -> Option<u64>;
}
