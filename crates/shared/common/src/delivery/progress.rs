//! Delivery progress of one write on one node.

use super::evidence::Evidence;

/// What is known of one write on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Its state.
    pub state: DeliveryState,
    /// Attempts that were sent, or may have been sent before a crash.
    pub attempts: u32,
    /// The failed attempts that count towards the limit.
    pub failures: u32,
    /// Status of the response to the first attempt; 0 if there was none, or if any attempt's outcome is
    /// unknown.
    pub first_status: u16,
    /// Status of the last response; 0 if there was none.
    pub status: u16,
    /// Digest of the response to the first attempt, for comparing nodes; 0 if unknown.
    pub digest: u64,
    /// What judging needs.
    pub evidence: Evidence,
}

/// The state of one write on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DeliveryState {
    /// No final response yet.
    #[default]
    Pending,
    /// The node gave a final response.
    Delivered,
    /// Given up after too many failures; kept as a dead letter.
    Dead,
    /// Dropped at an operator's request.
    Discarded,
    /// Refused by every node.
    Rejected,
}

impl DeliveryState {
    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Delivered => "delivered",
            Self::Dead => "dead",
            Self::Discarded => "discarded",
            Self::Rejected => "rejected",
        }
    }
}

impl Progress {
    /// Whether an attempt has no response. After a crash that holds for every pending write, so it is wider
    /// than [`Evidence::in_doubt`].
    pub fn may_have_applied(&self) -> bool {
        self.attempts > 0 && self.first_status == 0
    }

    /// Whether the node has not applied the write and never will, so that the request can safely be repeated.
    pub fn is_refused(&self) -> bool {
        let refused = match self.state {
            DeliveryState::Rejected => true,
            DeliveryState::Delivered => {
                matches!(self.status, 401 | 403 | 407 | 408 | 421 | 425 | 429 | 500..=599)
            }
            // A dead letter can be retried, and a discarded write may have been in flight.
            DeliveryState::Pending | DeliveryState::Dead | DeliveryState::Discarded => false,
        };
        refused && !self.may_have_applied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_to_every_attempt_shows_that_a_write_was_not_carried_out() {
        let refused = |state, attempts, first_status, status| {
            Progress { state, attempts, first_status, status, ..Progress::default() }.is_refused()
        };
        use DeliveryState::{Dead, Delivered, Discarded, Pending, Rejected};
        for status in [401, 403, 407, 408, 421, 425, 429, 500, 503, 504] {
            assert!(refused(Delivered, 1, status, status), "{status}");
        }
        for status in [200, 201, 302, 400, 404, 409, 422] {
            assert!(!refused(Delivered, 1, status, status), "{status}");
        }
        assert!(refused(Rejected, 0, 0, 503), "it never got there");
        assert!(refused(Rejected, 3, 503, 503) && refused(Delivered, 2, 503, 401));
        assert!(!refused(Rejected, 3, 0, 503) && !refused(Delivered, 2, 0, 401), "one attempt had no answer");
        for state in [Pending, Dead, Discarded] {
            assert!(!refused(state, 1, 503, 503), "{state:?}");
        }
    }
}
