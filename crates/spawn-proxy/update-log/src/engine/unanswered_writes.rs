//! Tracks the newest writes that have no response yet.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::{Tracker, Unanswered};

/// Maximum number tracked; older ones count as answered.
const MAX_TRACKED: usize = 4096;

/// Writes since startup whose result no client can know yet, by sequence.
#[derive(Default)]
pub(crate) struct UnansweredWrites(VecDeque<(u64, Arc<Tracker>)>);

impl UnansweredWrites {
    /// Adds the newest write.
    pub(crate) fn push(&mut self, sequence: u64, tracker: Arc<Tracker>) {
        if self.0.len() == MAX_TRACKED {
            self.0.pop_front();
        }
        self.0.push_back((sequence, tracker));
    }

    /// What is unanswered now, for writes from `next` on.
    pub(crate) fn snapshot(&mut self, next: u64) -> Unanswered {
        self.0.retain(|(_, tracker)| !tracker.is_answered());
        Unanswered::new(self.0.iter().map(|(sequence, _)| *sequence), next)
    }
}
