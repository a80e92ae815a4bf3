//! How far one node is with one write, as the log has it.

use common::delivery::{DeliveryState, Evidence, Progress};
use smallvec::SmallVec;

#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    pub(super) node: usize,
    pub(super) progress: Progress,
    pub(super) in_flight: bool,
}

/// One for each active node that a write is for. A node that has joined since has none.
pub(super) type Outcomes = SmallVec<[Outcome; 4]>;

impl Outcome {
    pub(super) fn evidence(&self) -> Evidence {
        self.progress.evidence
    }

    /// The status of the last attempt; `None` if it had no response.
    pub(super) fn status(&self) -> Option<u16> {
        Some(self.progress.status).filter(|status| *status != 0)
    }

    pub(super) fn is_pending(&self) -> bool {
        self.progress.state == DeliveryState::Pending
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.progress.state == DeliveryState::Delivered
    }

    pub(super) fn is_dead_letter(&self) -> bool {
        self.progress.state == DeliveryState::Dead
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.progress.state == DeliveryState::Rejected
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.is_delivered() && self.progress.status < 400
    }

    /// Whether it is the one that the client got.
    pub(super) fn is_told(&self) -> bool {
        self.evidence().told && !self.is_pending()
    }
}

pub(super) fn of_node(outcomes: &[Outcome], node: usize) -> Option<Outcome> {
    outcomes.iter().find(|outcome| outcome.node == node).copied()
}

/// The outcome that the nodes which have yet to get the write must match, once there is one.
pub(super) fn reference(outcomes: &[Outcome]) -> Option<&Outcome> {
    let counts = |outcome: &&Outcome| {
        let Evidence { fingerprint, votes, told, .. } = outcome.evidence();
        // A version that had no primary stored no evidence.
        let is_from_old_version = fingerprint == 0;
        outcome.is_delivered() && (votes || told || is_from_old_version) || outcome.is_dead_letter() && told
    };
    outcomes.iter().filter(counts).max_by_key(|outcome| outcome.evidence().told)
}
