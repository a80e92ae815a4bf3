//! Link renewal: replaces links before a key change closes them, so that no peer counts as having left.

use crate::core::peer::Renewal;
use crate::core::{Action, Conn, Core, DialFailure, Time};
use crate::wire::Frame;

impl Core {
    /// Replaces each incoming link with an outgoing one, because the listener is about to change its key,
    /// which closes incoming links. If that fails, the old link stays until the key changes, and is then
    /// reestablished. A held peer also keeps its link, because a new one would let it send.
    pub fn renew_accepted(&mut self, now: Time) {
        for at in 0..self.peers.len() {
            let peer = self.peers[at].as_ref().filter(|peer| !peer.inbound.is_held());
            if peer.and_then(|peer| peer.link()).is_some_and(|link| !link.dialed) {
                self.renew(at, now);
            }
        }
    }

    /// Whether links are being replaced.
    pub fn is_renewing(&self) -> bool {
        self.peers.iter().flatten().any(|peer| peer.renewal.is_some())
    }

    fn renew(&mut self, at: usize, now: Time) {
        self.drop_renewal(at);
        let conn = self.new_conn(at);
        let Some(peer) = self.peers[at].as_mut() else { return };
        peer.renewal = Some(Renewal { conn, since: now });
        let (node, addr) = (std::sync::Arc::clone(&peer.name), peer.addr.clone());
        self.due = self.due.min(now + self.settings.connect_timeout);
        self.actions.push_back(Action::Dial { conn, node, addr });
    }

    pub(super) fn tick_renewal(&mut self, at: usize, now: Time) {
        let renewal = self.peers[at].as_ref().and_then(|peer| peer.renewal.as_ref());
        if renewal.is_some_and(|renewal| renewal.since + self.settings.connect_timeout <= now) {
            self.drop_renewal(at);
        }
    }

    /// Whether this connection is to replace a link.
    pub(super) fn renews(&self, at: usize, conn: Conn) -> bool {
        let peer = self.peers[at].as_ref();
        peer.and_then(|peer| peer.renewal.as_ref()).is_some_and(|renewal| renewal.conn == conn)
    }

    /// Cancels the replacement of the link, if there is one.
    pub(super) fn drop_renewal(&mut self, at: usize) {
        if let Some(renewal) = self.peers[at].as_mut().and_then(|peer| peer.renewal.take()) {
            self.forget(renewal.conn);
        }
    }

    pub(super) fn renewal_failed(&mut self, at: usize, why: &DialFailure, now: Time) {
        self.drop_renewal(at);
        if *why == DialFailure::TryNext {
            self.renew(at, now);
        }
    }

    /// Handles the peer's reply to the hello on a replacement connection.
    pub(super) fn on_renewal_reply(&mut self, at: usize, conn: Conn, frame: &Frame, now: Time) {
        let known =
            |handshake: &&_| self.is_current(at, handshake) && self.acknowledges_only_sent(at, handshake);
        let welcome = match frame {
            Frame::Welcome(handshake) => Some(handshake).filter(known),
            _ => None,
        };
        let Some(handshake) = welcome else {
            self.send(conn, &Frame::Closed);
            return self.drop_renewal(at);
        };
        if let Some(peer) = self.peers[at].as_mut() {
            peer.renewal = None;
        }
        self.establish(at, conn, true, handshake, now);
        self.begin_stream(at, conn);
    }
}
