//! One process's index of the dead letters: read as a whole periodically, and updated by notifications in
//! between.

use std::collections::{BTreeSet, HashMap};

/// Not a real version: the list must be read.
const UNKNOWN: u64 = u64::MAX;

/// All dead letters, including those being retried.
#[derive(Debug)]
pub(super) struct DeadLetterIndex {
    /// Sequences by slot.
    of: HashMap<String, BTreeSet<u64>>,
    /// The log increments this whenever a dead letter is added or removed.
    version: u64,
}

impl DeadLetterIndex {
    pub(super) fn new() -> Self {
        Self { of: HashMap::new(), version: UNKNOWN }
    }

    /// The version to send with a read: the list is returned only if the log's version differs.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Whether this write is certainly not a dead letter. False for every write while the index is
    /// incomplete.
    pub(super) fn surely_lack(&self, slot: &str, sequence: u64) -> bool {
        self.version != UNKNOWN && !self.of.get(slot).is_some_and(|of| of.contains(&sequence))
    }

    /// The index is incomplete: the next read gets the whole list.
    pub(super) fn forget(&mut self) {
        self.version = UNKNOWN;
    }

    /// Applies an addition or removal that produced `version`. Notifications may be late or missing.
    pub(super) fn record_change(&mut self, slot: &str, sequence: u64, came: bool, version: u64) {
        let of = self.of.entry(slot.to_owned()).or_default();
        if came {
            of.insert(sequence)
        } else {
            of.remove(&sequence)
        };
        if version > self.version {
            self.version = if version == self.version + 1 { version } else { UNKNOWN };
        }
    }

    /// Applies the reply to a read that sent version `requested`: the log's version, and its dead letters as
    /// `SLOT:SEQUENCE`.
    pub(super) fn read(&mut self, requested: u64, version: u64, list: &[String]) {
        // An unchanged version comes without a list, and notifications since the request are newer than the
        // reply.
        if version == requested || self.version != requested {
            return;
        }
        self.of.clear();
        for (slot, sequence) in list.iter().filter_map(|field| field.split_once(':')) {
            self.of.entry(slot.to_owned()).or_default().extend(sequence.parse::<u64>());
        }
        self.version = version;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(list: &[&str], version: u64) -> DeadLetterIndex {
        let mut letters = DeadLetterIndex::new();
        letters.read(UNKNOWN, version, &list.iter().map(|field| (*field).to_owned()).collect::<Vec<_>>());
        letters
    }

    #[test]
    fn a_late_notification_and_an_answer_without_a_list_lose_nothing() {
        let mut letters = known(&["1:7"], 1);
        let requested = letters.version();
        letters.record_change("1", 7, true, 1);
        letters.read(requested, 1, &[]);
        assert!(!letters.surely_lack("1", 7) && letters.version() == 1);
    }

    #[test]
    fn notifications_are_newer_than_an_answer_on_its_way() {
        let mut letters = known(&[], 3);
        let requested = letters.version();
        letters.record_change("1", 7, true, 4);
        letters.record_change("1", 8, true, 5);
        letters.record_change("1", 7, false, 6);
        letters.read(requested, 4, &["1:7".to_owned()]);
        assert!(letters.surely_lack("1", 7) && !letters.surely_lack("1", 8) && letters.version() == 6);
    }

    #[test]
    fn after_a_missed_notification_or_in_a_new_log_the_list_is_read() {
        let mut letters = known(&["1:7"], 3);
        letters.record_change("2", 9, true, 5);
        assert!(!letters.surely_lack("1", 8) && letters.version() == UNKNOWN);
        letters.read(UNKNOWN, 5, &["1:7".to_owned(), "1:8".to_owned(), "2:9".to_owned()]);
        assert!(!letters.surely_lack("1", 8) && letters.surely_lack("1", 9) && letters.version() == 5);
        letters.read(5, 0, &[]);
        assert!(letters.surely_lack("1", 8) && letters.version() == 0);
    }
}
