//! Tracks the index of blocking queries by Consul's rules.

use std::time::Duration;

use crate::query::{Consistency, Query};

/// Pause after an unusable index, so that a server that keeps returning one is not polled in a tight loop.
const AFTER_RESET: Duration = Duration::from_secs(1);

/// Whether the index of a response shows a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexChange {
    /// The data may have changed. The first response always has this result.
    Changed,
    /// The wait timed out without a change.
    Same,
}

/// The position of a series of blocking queries.
///
/// An index that goes backwards or is zero (a restored or fresh server) restarts the series, and its response
/// is reported as a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    index: u64,
    wait: Duration,
    consistency: Consistency,
    reset: bool,
}

impl Cursor {
    /// Starts a series in which each query blocks for at most `wait`. Consul's limit is ten minutes.
    pub fn new(wait: Duration) -> Self {
        Self { index: 0, wait, consistency: Consistency::Default, reset: false }
    }

    /// Sets the consistency mode.
    pub fn consistency(self, consistency: Consistency) -> Self {
        Self { consistency, ..self }
    }

    /// Resumes from the index of an earlier reply for the same list.
    pub fn after(self, index: u64) -> Self {
        Self { index, ..self }
    }

    /// The next query. `chance`, from 0 to 1, shortens the wait by up to a sixteenth, so that clients that
    /// started together do not stay synchronized. The server adds as much jitter of its own.
    pub fn query(&self, chance: f64) -> Query {
        let wait = self.wait - (self.wait / 16).mul_f64(chance.clamp(0.0, 1.0));
        Query { consistency: self.consistency, wait: (self.index > 0).then_some((self.index, wait)) }
    }

    /// Records a response's index, and returns whether the data may have changed.
    pub fn update(&mut self, index: u64) -> IndexChange {
        if index == 0 || index < self.index {
            (self.index, self.reset) = (0, true);
            return IndexChange::Changed;
        }
        self.reset = false;
        if index == self.index {
            return IndexChange::Same;
        }
        self.index = index;
        IndexChange::Changed
    }

    /// How long to wait before the next query: zero, except after a reset.
    pub fn pause(&self) -> Duration {
        if self.reset { AFTER_RESET } else { Duration::ZERO }
    }

    /// The index that the next query sends. Zero means none, so the query returns immediately.
    pub fn index(&self) -> u64 {
        self.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_that_goes_back_or_is_zero_restarts_the_series() {
        let mut cursor = Cursor::new(Duration::from_secs(60));
        assert_eq!(cursor.query(0.0).wait, None, "the first is answered at once");
        assert_eq!(cursor.update(u64::MAX - 1), IndexChange::Changed);
        assert_eq!(cursor.query(0.0).wait, Some((u64::MAX - 1, Duration::from_secs(60))));
        assert_eq!(cursor.update(u64::MAX - 1), IndexChange::Same);
        assert_eq!(cursor.pause(), Duration::ZERO);
        for useless in [7, 0] {
            cursor = cursor.after(100);
            assert_eq!(cursor.update(useless), IndexChange::Changed);
            assert_eq!(cursor.query(0.0).wait, None, "after {useless}");
            assert!(cursor.pause() > Duration::ZERO);
        }
        assert_eq!((cursor.update(7), cursor.index()), (IndexChange::Changed, 7));
        assert_eq!(cursor.pause(), Duration::ZERO);
    }

    #[test]
    fn jitter_takes_a_sixteenth_at_most() {
        let cursor = Cursor::new(Duration::from_secs(16)).after(1);
        assert_eq!(cursor.query(1.0).wait, Some((1, Duration::from_secs(15))));
        assert_eq!(cursor.query(9.0), cursor.query(1.0));
    }
}
