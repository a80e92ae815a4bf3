//! Counts the bytes that libzmq holds for each peer of a ROUTER. Its high-water mark counts only messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::message::PeerId;
use crate::wake::Signal;

/// Smaller messages are not counted: that would slow them, and the high-water mark keeps their sum small.
const COUNTED_FROM: usize = 8 << 10;
/// libzmq gets no further message for a peer while it holds this much.
const MOST_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Held(HashMap<PeerId, Arc<AtomicUsize>>);

/// Goes to libzmq with a message, and is dropped when that has been written or discarded.
pub(super) struct Charge {
    account: Arc<AtomicUsize>,
    bytes: usize,
    signal: Arc<Signal>,
}

impl Held {
    pub(super) fn is_full(&self, peer: &PeerId) -> bool {
        self.0.get(peer).is_some_and(|account| account.load(SeqCst) >= MOST_BYTES)
    }

    /// `None` for a small message.
    pub(super) fn charge(&mut self, peer: &PeerId, bytes: usize, signal: &Arc<Signal>) -> Option<Charge> {
        if bytes < COUNTED_FROM {
            return None;
        }

        let account = self.0.entry(peer.clone()).or_default().clone();
        account.fetch_add(bytes, SeqCst);
        Some(Charge { account, bytes, signal: signal.clone() })
    }

    pub(super) fn forget_settled(&mut self) {
        self.0.retain(|_, account| Arc::strong_count(account) > 1);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let before = self.account.fetch_sub(self.bytes, SeqCst);
        if before >= MOST_BYTES && before - self.bytes < MOST_BYTES {
            self.signal.raise();
        }
    }
}
