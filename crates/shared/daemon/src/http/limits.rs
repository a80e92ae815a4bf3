//! Connection limits and timeouts of a listener.
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

/// Connection limits and timeouts of a listener. Clones share the connection count, so that the per-core
/// listeners have one common limit.
#[derive(Debug, Clone)]
pub struct Limits {
    pub(super) connections: Arc<Semaphore>,
    /// Timeout for the head of a request, once it has begun, and for the TLS handshake.
    pub header_timeout: Duration,
    /// Keep-alive timeout: how long to wait for the next request to begin.
    pub idle_timeout: Duration,
    /// A client that reads nothing for this long, while data waits for it, is disconnected. Pauses of the
    /// response itself do not count.
    pub send_timeout: Duration,
    /// Maximum size of the head of a request. A larger one gets 431.
    pub max_head_bytes: usize,
    /// Maximum number of header fields of a request. More get 431.
    pub max_headers: usize,
}

impl Limits {
    /// The number of connections that may still be opened.
    pub fn connections(&self) -> usize {
        self.connections.available_permits()
    }

    /// Lowers the connection limit. Call it before any connection is served.
    #[must_use]
    pub fn at_most(self, connections: usize) -> Self {
        Self { connections: Self::new(self.connections().min(connections)).connections, ..self }
    }

    /// The default limits, with this maximum number of connections. Further connections wait for a free slot,
    /// most of them in the kernel's backlog.
    pub fn new(max_connections: usize) -> Self {
        Self {
            connections: Arc::new(Semaphore::new(max_connections.clamp(1, Semaphore::MAX_PERMITS))),
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            send_timeout: Duration::from_secs(60),
            max_head_bytes: 64 * 1024,
            // hyper parses up to this number without allocating.
            max_headers: 100,
        }
    }
}
