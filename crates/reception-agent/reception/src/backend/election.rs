//! What a store knows of an election beyond its queue: the record of the last term.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::Leader;

/// Longer than a candidate of 0.6 stays out of the queue after its command has ended.
const LONGEST_ABSENCE: Duration = Duration::from_secs(21);

/// An election, as read from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Election {
    /// The candidate that is first. Its token is the store's number.
    pub first: Option<Leader>,
    /// Whether that candidate leads only once it has recorded its term. Those of 0.6 lead at once.
    pub first_records_terms: bool,
    /// Whether a candidate takes part whose tokens can only be the store's numbers.
    pub needs_store_numbers: bool,
    /// A candidate that was first still lives, although its record has been deleted. Only a directory can tell.
    pub has_unlisted_leader: bool,
    /// The last term that began; `None` if the record is missing or unreadable.
    pub last_term: Option<TermRecord>,
    /// Changes with that record; see [`super::Backend::record_term`].
    pub version: u64,
}

impl Election {
    /// The term of the first candidate, if it has recorded one.
    pub fn running_term(&self) -> Option<&TermRecord> {
        let first = self.first.as_ref()?;
        self.last_term.as_ref().filter(|term| term.number == first.token)
    }
}

/// A term that has begun. The record outlasts it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermRecord {
    /// The fencing token.
    pub token: u64,
    /// The store's number with which its leader was first.
    pub number: u64,
    /// When [`Election::needs_store_numbers`] was last seen to hold, in Unix microseconds.
    pub numbers_needed_us: Option<u64>,
    /// Its leader may go on after its candidate is gone, for up to [`Waits::without_record`].
    pub is_promised: bool,
}

impl TermRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers are always JSON")
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
}

/// How long a candidate must have been in the store before it leads, unless it has seen the term before its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waits {
    /// If the store has the record of a term, which may be from a backup.
    pub with_record: Duration,
    /// If it has none.
    pub without_record: Duration,
}

impl Waits {
    /// For a queue in which a candidate of 0.6 leaves no trace. The first term must not begin without having
    /// seen that candidate, or its token would be larger than the candidate's next one.
    pub(super) fn in_queue(term: Duration) -> Self {
        Self { with_record: term, without_record: term.max(LONGEST_ABSENCE) }
    }
}

/// The time from which tokens are made. It stays below 2^53, so JSON's numbers are exact.
pub(crate) fn unix_micros() -> u64 {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}
