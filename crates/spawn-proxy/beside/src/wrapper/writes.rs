//! Which writes reach the service, and which get the response of an earlier attempt (rule 3). No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::protocol::Progress;

/// A proxy has at most 1024 writes open at a node.
const MAX_REMEMBERED: usize = 4096;

/// How the proxy names one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) sequence: u64,
    /// See [`SETTLED`](crate::protocol::SETTLED).
    pub(super) settled: u64,
    /// The write's `Idempotency-Key`.
    pub(super) key: String,
}

impl Attempt {
    /// How far the node's queue had come when it was sent. That is beyond the write if it is a dead letter that an
    /// operator retries.
    fn position(&self) -> u64 {
        self.sequence.max(self.settled)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Handling<R> {
    /// The service gets it.
    First,
    Repeat(R),
    /// Its sender has been given up, and the write was finished by another attempt. Or the log has gone back in time.
    Stale,
}

/// The writes that the proxy may send again, each with its response.
pub(super) struct Writes<R> {
    progress: Progress,
    remembered: BTreeMap<u64, (Attempt, R)>,
}

impl<R: Clone> Writes<R> {
    pub(super) fn new(progress: Progress, remembered: impl IntoIterator<Item = (Attempt, R)>) -> Self {
        let remembered = remembered.into_iter().map(|known| (known.0.sequence, known)).collect();
        Self { progress, remembered }
    }

    pub(super) fn progress(&self) -> Progress {
        self.progress
    }

    pub(super) fn remembered(&self) -> impl Iterator<Item = &(Attempt, R)> {
        self.remembered.values()
    }

    /// `response` is remembered if this is the first attempt.
    pub(super) fn begin(&mut self, attempt: Attempt, response: R) -> Handling<R> {
        // A retry says nothing of the other retries that are under way.
        if attempt.settled <= attempt.sequence {
            self.settle(attempt.settled);
        }

        let is_full = self.remembered.len() >= MAX_REMEMBERED;
        match self.remembered.get_mut(&attempt.sequence) {
            Some((known, _)) if known.key != attempt.key => Handling::Stale,
            Some((known, response)) => {
                known.settled = known.settled.max(attempt.settled);
                Handling::Repeat(response.clone())
            }
            None if attempt.position() < self.progress.settled => Handling::Stale,
            None => {
                // Only retries in a row can get this far, and the oldest has long been finished.
                if is_full {
                    self.remembered.pop_first();
                }
                self.remembered.insert(attempt.sequence, (attempt, response));
                Handling::First
            }
        }
    }

    pub(super) fn responded(&mut self, sequence: u64) {
        self.progress.newest = self.progress.newest.max(sequence);
    }

    /// The service has done nothing, so another attempt may reach it.
    pub(super) fn forget(&mut self, sequence: u64) {
        self.remembered.remove(&sequence);
    }

    fn settle(&mut self, settled: u64) {
        if settled > self.progress.settled {
            self.progress.settled = settled;
            self.remembered.retain(|_, (known, _)| known.position() >= settled);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(
        writes: &mut Writes<&'static str>,
        sequence: u64,
        settled: u64,
        response: &'static str,
    ) -> Handling<&'static str> {
        writes.begin(Attempt { sequence, settled, key: format!("key {sequence}") }, response)
    }

    fn new() -> Writes<&'static str> {
        Writes::new(Progress::default(), [])
    }

    #[test]
    fn a_repeat_gets_the_first_response_until_the_proxy_has_synced_it() {
        let mut writes = new();
        assert_eq!(send(&mut writes, 5, 5, "first"), Handling::First);
        assert_eq!(send(&mut writes, 6, 5, "beside it"), Handling::First);
        assert_eq!(send(&mut writes, 5, 5, "again"), Handling::Repeat("first"));

        assert_eq!(send(&mut writes, 7, 6, "later"), Handling::First);
        assert_eq!(writes.remembered().count(), 2);
    }

    #[test]
    fn an_attempt_that_arrives_after_its_successor_never_reaches_the_service() {
        let mut writes = new();
        send(&mut writes, 5, 5, "from the new leader");
        send(&mut writes, 6, 6, "next");

        assert_eq!(send(&mut writes, 5, 5, "from the former leader"), Handling::Stale);
    }

    #[test]
    fn another_write_under_a_known_sequence_gets_no_response_of_the_first() {
        let mut writes = new();
        send(&mut writes, 5, 5, "first");

        let other = Attempt { sequence: 5, settled: 5, key: "from a restored log".into() };
        assert_eq!(writes.begin(other, "other"), Handling::Stale);
    }

    #[test]
    fn a_retried_dead_letter_reaches_the_service_once() {
        let mut writes = new();
        send(&mut writes, 9, 9, "newest");

        assert_eq!(send(&mut writes, 2, 10, "retry"), Handling::First);
        assert_eq!(send(&mut writes, 3, 11, "another retry"), Handling::First);
        assert_eq!(send(&mut writes, 2, 11, "again"), Handling::Repeat("retry"));

        send(&mut writes, 12, 12, "later");
        assert_eq!(send(&mut writes, 2, 11, "late"), Handling::Stale);
    }

    #[test]
    fn a_repeat_after_an_orderly_stop_gets_the_saved_response() {
        let mut before = new();
        send(&mut before, 4, 4, "settled");
        send(&mut before, 5, 5, "saved");
        before.responded(5);

        let mut after = Writes::new(before.progress(), before.remembered().cloned());
        assert_eq!(send(&mut after, 5, 5, "again"), Handling::Repeat("saved"));
        assert_eq!(send(&mut after, 4, 4, "late"), Handling::Stale);
        assert_eq!(after.progress(), Progress { settled: 5, newest: 5 });
    }

    #[test]
    fn writes_that_overtake_each_other_do_not_set_the_progress_back() {
        let mut writes = new();
        assert_eq!(send(&mut writes, 7, 6, "quick"), Handling::First);
        assert_eq!(send(&mut writes, 6, 5, "slow"), Handling::First);
        assert_eq!(writes.progress(), Progress { settled: 6, newest: 0 });

        writes.responded(7);
        writes.responded(6);
        assert_eq!(writes.progress(), Progress { settled: 6, newest: 7 });
    }

    #[test]
    fn endless_retries_of_dead_letters_do_not_fill_the_memory() {
        let mut writes = new();
        for sequence in 1..=5000 {
            send(&mut writes, sequence, 9000, "retry");
        }

        assert_eq!(writes.remembered().count(), 4096);
        assert_eq!(send(&mut writes, 5000, 9000, "again"), Handling::Repeat("retry"));
    }

    #[test]
    fn a_write_that_was_not_applied_may_come_again() {
        let mut writes = new();
        send(&mut writes, 5, 5, "503");
        writes.forget(5);

        assert_eq!(send(&mut writes, 5, 5, "200"), Handling::First);
    }
}
