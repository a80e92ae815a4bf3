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
pub(super) type Outcomes = SmallVec<Outcome, 4>;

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
}

pub(super) fn of_node(outcomes: &[Outcome], node: usize) -> Option<Outcome> {
    outcomes.iter().find(|outcome| outcome.node == node).copied()
}
