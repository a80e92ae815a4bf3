//! Identifies the sender of a message and, under CURVE, checks that its key is still allowed. Results are
//! cached.

use std::collections::HashMap;
use std::sync::Arc;

use zmq::Message;

use crate::auth::Authenticator;
use crate::ffi;
use crate::message::{Peer, PeerId};
use crate::zap::parse_user_id;

/// Maximum number of cached senders. A full cache is cleared.
const CACHE_SIZE: usize = 4096;

/// The senders of one socket.
pub(super) struct SenderAuth {
    known: HashMap<PeerId, KnownSender>,
    /// Set on a listening CURVE socket.
    allowed: Option<Authenticator>,
    /// The current batch number. Without CURVE, addresses are looked up once per batch.
    batch: u64,
    /// Without CURVE, the sender of the previous message in this batch.
    last: Option<Arc<Peer>>,
}

struct KnownSender {
    peer: Arc<Peer>,
    user_id: String,
    /// When it was last checked: the authenticator's generation under CURVE, else the batch number.
    checked: u64,
    allowed: bool,
}

impl SenderAuth {
    pub(super) fn new(allowed: Option<Authenticator>) -> Self {
        Self { known: HashMap::new(), allowed, batch: 0, last: None }
    }

    pub(super) fn next_batch(&mut self) {
        self.batch += 1;
        self.last = None;
    }

    /// The sender of the message that starts with `frame`; `Err` if its key is no longer allowed.
    ///
    /// A routing ID can move to another connection at any time. Under CURVE the name therefore comes from the
    /// handshake metadata that libzmq attaches to each message, never from the routing ID.
    pub(super) fn sender(&mut self, id: PeerId, frame: &mut Message) -> Result<Arc<Peer>, PeerId> {
        let Some(allowed) = &self.allowed else {
            if let Some(last) = self.last.as_ref().filter(|last| last.id == id) {
                return Ok(Arc::clone(last));
            }
            let peer = self.plain(id, frame);
            self.last = Some(Arc::clone(&peer));
            return Ok(peer);
        };
        let generation = allowed.generation();
        let user_id = frame.gets("User-Id").unwrap_or_default();
        if let Some(known) = self.known.get(&id)
            && known.user_id == user_id
            && known.checked == generation
        {
            return if known.allowed { Ok(Arc::clone(&known.peer)) } else { Err(id) };
        }
        let user_id = user_id.to_owned();
        let claimed = parse_user_id(&user_id);
        let is_allowed =
            claimed.is_some_and(|(key, name)| allowed.name_of(&key).is_some_and(|known| &*known == name));
        let peer = Arc::new(Peer {
            id: id.clone(),
            name: claimed.map(|(_, name)| name.into()),
            key: claimed.map(|(key, _)| key),
            address: address(frame),
            tcp: None,
        });
        let known =
            KnownSender { peer: Arc::clone(&peer), user_id, checked: generation, allowed: is_allowed };
        self.remember(id.clone(), known);
        if is_allowed { Ok(peer) } else { Err(id) }
    }

    fn plain(&mut self, id: PeerId, frame: &mut Message) -> Arc<Peer> {
        let batch = self.batch;
        if let Some(known) = self.known.get_mut(&id) {
            if known.checked != batch {
                known.checked = batch;
                let tcp = ffi::tcp_ends(frame);
                let now = frame.gets("Peer-Address").filter(|text| !text.is_empty());
                if (now, tcp) != (known.peer.address.as_deref(), known.peer.tcp) {
                    known.peer =
                        Arc::new(Peer { address: now.map(Into::into), tcp, ..(*known.peer).clone() });
                }
            }
            return Arc::clone(&known.peer);
        }
        let peer = Arc::new(Peer {
            id: id.clone(),
            name: None,
            key: None,
            address: address(frame),
            tcp: ffi::tcp_ends(frame),
        });
        let known =
            KnownSender { peer: Arc::clone(&peer), user_id: String::new(), checked: batch, allowed: true };
        self.remember(id, known);
        peer
    }

    fn remember(&mut self, id: PeerId, known: KnownSender) {
        if self.known.len() >= CACHE_SIZE {
            self.known.clear();
        }
        self.known.insert(id, known);
    }
}

fn address(frame: &mut Message) -> Option<Arc<str>> {
    frame.gets("Peer-Address").filter(|text| !text.is_empty()).map(Into::into)
}
