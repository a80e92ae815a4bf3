//! What the proxy knows about one client connection.

use std::cell::OnceCell;

use daemon::http::Peer;

use crate::upstream::headers::Origin;
use crate::upstream::pool::Pool;

/// One client connection.
pub(super) struct Client {
    pub(super) origin: Origin,
    /// Its TLS certificate; empty if it has none.
    pub(super) certificate: Vec<u8>,
    login_pool: OnceCell<Pool>,
}

impl Client {
    /// The client at the other end of a connection.
    pub(super) fn new(peer: &Peer) -> Self {
        let origin = Origin::new(peer.addr.ip(), peer.tls.is_some());
        let certificate = peer.tls.as_ref().and_then(|tls| tls.certificate.as_deref()).unwrap_or_default();
        Self { origin, certificate: certificate.to_vec(), login_pool: OnceCell::new() }
    }

    /// The connections to nodes on which this client is in the middle of a login. They close with the client's.
    pub(super) fn login_pool(&self) -> &Pool {
        self.login_pool.get_or_init(Pool::of_one_client)
    }
}
