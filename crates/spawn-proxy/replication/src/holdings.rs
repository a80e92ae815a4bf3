//! Which writes a node has by the log's own record, whatever its responses suggest.
//!
//! The log's first nodes have everything, including what was stored before the proxy was set up. A node that appears in
//! the list later has the writes from then on. A clone has what its source has, because it gets that node's record.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The default is everything: that of the first nodes, and of one that an operator has declared in sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Holdings {
    appeared: Option<Appearance>,
    /// It has appeared, and nothing has shown that it has the earlier data.
    is_unproven: bool,
    /// Clients could get its responses while it was a newcomer, as releases up to 0.6.0 allowed.
    has_served: bool,
    /// The first write since then that it was never sent.
    first_skipped: Option<u64>,
}

/// When a node appeared in the list. The earlier one is less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Appearance {
    first_write: u64,
    /// Since the Unix epoch. With no write in between, the older node may still have data that the log never saw.
    time_ms: u64,
}

impl Holdings {
    pub(crate) fn of_new_node(first_write: u64, now: Duration) -> Self {
        let appeared = Appearance { first_write, time_ms: now.as_millis() as u64 };
        Self { appeared: Some(appeared), is_unproven: true, ..Self::default() }
    }

    pub(crate) fn is_everything(&self) -> bool {
        *self == Self::default()
    }

    /// Whether this node has, or has in its queue, every write that the other may have.
    pub(crate) fn cover(&self, other: &Self) -> bool {
        self.first_skipped.is_none() && self.appeared <= other.appeared
    }

    /// Whether the node, or the one that it is a clone of, was sent this write or has it in its queue.
    pub(crate) fn include(&self, sequence: u64) -> bool {
        self.first_write() <= sequence && self.first_skipped.is_none_or(|first| sequence < first)
    }

    pub(crate) fn is_newcomer(&self) -> bool {
        self.is_unproven
    }

    /// Whether it may have acknowledged a write that a node with the earlier data refuses, such as a name that is taken.
    /// The other nodes then lack that write although they were sent it. No later audit rules that out.
    pub(crate) fn may_have_sole_writes(&self) -> bool {
        self.has_served
    }

    /// The first write that it was sent.
    pub(crate) fn first_write(&self) -> u64 {
        self.appeared.map_or(1, |appeared| appeared.first_write)
    }

    pub(crate) fn first_skipped(&self) -> Option<u64> {
        self.first_skipped
    }

    /// It is taken to have the earlier data. That adds no write to the log's record.
    pub(crate) fn note_earlier_data(&mut self) {
        self.is_unproven = false;
    }

    /// Its state page equals that of a node with these holdings. If it was sent every write, that page has ruled out the
    /// only thing that an older node could have besides: data from before the log.
    pub(crate) fn note_equal_state(&mut self, other: &Self) {
        if self.first_write() == 1 {
            self.appeared = self.appeared.min(other.appeared);
        }
    }

    /// The node will not be sent this write, and perhaps not later ones either.
    pub(crate) fn skip(&mut self, sequence: u64) {
        self.first_skipped = Some(self.first_skipped.map_or(sequence, |first| first.min(sequence)));
    }

    /// The node gets every write from this one on.
    pub(crate) fn resend_from(&mut self, sequence: u64) {
        self.first_skipped.take_if(|first| sequence <= *first);
        if let Some(appeared) = &mut self.appeared {
            appeared.first_write = appeared.first_write.min(sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn appeared(first_write: u64, second: u64) -> Holdings {
        Holdings::of_new_node(first_write, Duration::from_secs(second))
    }

    #[test]
    fn only_a_node_that_is_no_younger_covers_another() {
        let oldest_first = [Holdings::default(), appeared(1, 9), appeared(21, 5), appeared(21, 6)];
        for (age, source) in oldest_first.iter().enumerate() {
            for (other_age, target) in oldest_first.iter().enumerate() {
                assert_eq!(source.cover(target), age <= other_age, "{source:?} and {target:?}");
            }
        }
    }

    #[test]
    fn the_state_page_ends_being_a_newcomer_but_adds_no_writes() {
        let mut filled_by_hand = appeared(21, 5);
        filled_by_hand.note_earlier_data();
        assert!(!filled_by_hand.is_newcomer() && !filled_by_hand.cover(&Holdings::default()));
    }

    #[test]
    fn a_node_that_skipped_a_write_covers_none_until_it_gets_that_write() {
        let mut holdings = Holdings::default();
        holdings.skip(7);
        holdings.resend_from(8);
        assert!(!holdings.cover(&appeared(5, 0)));

        holdings.resend_from(7);
        assert!(holdings.is_everything());
    }
}
