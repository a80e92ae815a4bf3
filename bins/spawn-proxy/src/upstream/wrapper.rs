//! What requests need to know of a node's [wrapper](beside).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use arc_swap::ArcSwapOption;
use beside::protocol::{Id, REFUSAL, Refusal};
use http1::AnswerHead;
use serde::{Deserialize, Serialize};

/// The part of a wrapped node's entry in the log that requests go by.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permit {
    /// `None` while its service is not admitted.
    pub ticket: Option<Id>,
    /// See [`Entry::is_on_trial`](beside::admission::Entry::is_on_trial).
    pub is_on_trial: bool,
    /// See [`Entry::unknown_writes`](beside::admission::Entry::unknown_writes). Only the leader sends writes.
    #[serde(skip)]
    pub unknown_writes: Vec<u64>,
}

/// The wrapper of one node, if it has one.
#[derive(Debug, Default)]
pub struct WrapperState {
    permit: ArcSwapOption<Permit>,
    /// Whether there is a permit. This spares the reads of bare nodes a look at it.
    has_permit: AtomicBool,
    has_shown_itself: AtomicBool,
    is_resting: AtomicBool,
}

impl WrapperState {
    /// `None` for a node that counts as bare.
    pub fn permit(&self) -> Option<Arc<Permit>> {
        if self.has_permit() { self.permit.load_full() } else { None }
    }

    /// Whether requests go to it as to a wrapper.
    pub fn has_permit(&self) -> bool {
        self.has_permit.load(SeqCst)
    }

    /// Returns whether the ticket has changed.
    pub(super) fn set_permit(&self, permit: Option<Permit>) -> bool {
        let ticket = permit.as_ref().map(|permit| permit.ticket);
        let before = self.permit.swap(permit.map(Arc::new));
        self.has_permit.store(ticket.is_some(), SeqCst);

        before.map(|permit| permit.ticket) != ticket
    }

    /// Whether the wrapper's knowledge replaces the guesses about a bare node.
    pub fn is_trusted(&self) -> bool {
        self.permit().is_some_and(|permit| !permit.is_on_trial)
    }

    /// Whether the service gets this write at most once, however often it is sent.
    pub fn applies_once(&self, sequence: u64) -> bool {
        self.permit().is_some_and(|permit| !permit.is_on_trial && !permit.unknown_writes.contains(&sequence))
    }

    /// Whether a wrapper has refused a request that was meant for a bare node.
    pub fn has_shown_itself(&self) -> bool {
        self.has_shown_itself.load(Relaxed)
    }

    /// Whether its service is stopped only for the last pass of a copy, so that clients should wait for it.
    pub fn is_resting(&self) -> bool {
        self.is_resting.load(SeqCst)
    }

    /// See [`Self::is_resting`].
    pub fn set_resting(&self, is_resting: bool) {
        self.is_resting.store(is_resting, SeqCst);
    }

    /// The refusal, if this response is the wrapper's own.
    pub(super) fn refusal_in(&self, head: &AnswerHead) -> Option<Refusal> {
        if head.status.as_u16() < 400 {
            return None;
        }

        let refusal = Refusal::from_word(head.fields.text(REFUSAL)?);
        self.has_shown_itself.store(refusal == Refusal::Stranger, Relaxed);
        Some(refusal)
    }
}
