//! Decides when the first candidate may begin its term, and with which token. Pure: time is an argument.

use std::time::Duration;

use supervise::Boottime;

use crate::backend::{Election, TermRecord, Waits};

/// How long tokens stay the store's numbers after a candidate of 0.6 was last seen. That version knows no other
/// tokens, and may lead again until its host is upgraded.
const UPGRADE: Duration = Duration::from_hours(7 * 24);

/// What a candidate has seen of its election.
#[derive(Clone, Debug)]
pub(super) struct Succession {
    /// No leader can be running unknown to the store, so a missing term record is no reason to wait.
    is_fresh: bool,
    highest_token: u64,
    /// When a candidate that uses the store's numbers was last seen, in Unix microseconds.
    numbers_needed_us: Option<u64>,
    queued: Queued,
}

/// What has been seen since the store has had this candidate without a break.
#[derive(Clone, Debug)]
struct Queued {
    since: Boottime,
    /// The store's number of the candidate's own record.
    number: u64,
    last_token: Option<u64>,
    /// A recorded term was running. Its leader has waited for all earlier ones, and the store knows its end.
    saw_a_term: bool,
    /// Since when the candidate has been first after a leader that may still rely on a promise.
    first_after_promise: Option<Boottime>,
}

impl Queued {
    fn new(since: Boottime, number: u64) -> Self {
        Self { since, number, last_token: None, saw_a_term: false, first_after_promise: None }
    }
}

impl Succession {
    pub(super) fn new(is_fresh: bool, now: Boottime) -> Self {
        let queued = Queued::new(now, 0);
        Self { is_fresh, highest_token: 0, numbers_needed_us: None, queued }
    }

    /// The store has accepted a new record of this candidate.
    pub(super) fn entered(&mut self, now: Boottime, number: u64) {
        self.queued = Queued::new(now, number);
    }

    /// Takes note of what the store says.
    pub(super) fn observe(&mut self, now: Boottime, unix_us: u64, election: &Election) {
        let last_token = election.last_term.as_ref().map(|term| term.token);
        let has_lost_data = last_token < self.queued.last_token;
        if has_lost_data {
            self.entered(now, self.queued.number);
        }
        self.queued.last_token = last_token;
        self.queued.saw_a_term |= election.running_term().is_some();

        let other_leader = super::leader_of(election).filter(|leader| leader.token != self.queued.number);
        let tokens = [last_token, other_leader.map(|leader| leader.token)];
        self.highest_token = tokens.into_iter().flatten().fold(self.highest_token, u64::max);

        let is_first = election.first.as_ref().is_some_and(|first| first.token == self.queued.number);
        if is_first && election.last_term.as_ref().is_some_and(|term| term.is_promised) {
            self.queued.first_after_promise.get_or_insert(now);
        }

        if election.needs_store_numbers {
            self.numbers_needed_us = Some(unix_us);
        }
    }

    /// Whether the candidate has seen a term running, so that it need not wait for forgotten leaders.
    pub(super) fn has_seen_a_term(&self) -> bool {
        self.queued.saw_a_term
    }

    /// When the candidate may lead, if it is first.
    ///
    /// A leader that the store has forgotten got its last renewal before this candidate's record was created. So
    /// its term is over once that record is a term old.
    pub(super) fn may_lead_at(&self, waits: Waits) -> Boottime {
        let knows_a_leader = self.highest_token > 0;
        let wait = match self.queued.last_token {
            _ if self.queued.saw_a_term => Duration::ZERO,
            Some(_) => waits.with_record,
            None if self.is_fresh && !knows_a_leader => Duration::ZERO,
            None => waits.without_record,
        };
        let promise_ends =
            self.queued.first_after_promise.map_or(Boottime::BOOT, |since| since + waits.without_record);
        (self.queued.since + wait).max(promise_ends)
    }

    /// The term of the candidate that is first with the store's `number`.
    pub(super) fn next_term(&self, unix_us: u64, number: u64, last_term: Option<&TermRecord>) -> TermRecord {
        let numbers_needed_us = self
            .numbers_needed_us
            .max(last_term.and_then(|term| term.numbers_needed_us))
            .filter(|seen| Duration::from_micros(unix_us.saturating_sub(*seen)) < UPGRADE);

        let token = if numbers_needed_us.is_some() && number > self.highest_token {
            number
        } else {
            unix_us.max(number).max(self.highest_token.saturating_add(1))
        };
        TermRecord { token, number, numbers_needed_us, is_promised: false }
    }

    /// The store has recorded this candidate's term.
    pub(super) fn began(&mut self, term: &TermRecord) {
        self.highest_token = self.highest_token.max(term.token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Leader;
    use crate::service::Service;

    const NOW_US: u64 = 1_800_000_000_000_000;
    const WAITS: Waits =
        Waits { with_record: Duration::from_secs(10), without_record: Duration::from_secs(21) };

    fn at(seconds: u64) -> Boottime {
        Boottime::BOOT + Duration::from_secs(seconds)
    }

    fn term(number: u64, token: u64) -> TermRecord {
        TermRecord { token, number, numbers_needed_us: None, is_promised: false }
    }

    fn election(first: u64, last_term: Option<TermRecord>) -> Election {
        let first = Some(Leader { service: Service::new("job", "", 0).unwrap(), token: first });
        Election { first, first_records_terms: true, last_term, ..Election::default() }
    }

    /// A candidate that has entered at second 100 with the number 7.
    fn having_seen(is_fresh: bool, election: &Election) -> Succession {
        let mut succession = Succession::new(is_fresh, at(0));
        succession.entered(at(100), 7);
        succession.observe(at(101), NOW_US, election);
        succession
    }

    #[test]
    fn a_candidate_waits_unless_it_has_seen_the_term_before_its_own() {
        for (what, seen, expected) in [
            ("an empty store", election(7, None), 121),
            ("an earlier one that waits too", election(6, None), 121),
            ("a term that may be from a backup", election(7, Some(term(5, 50))), 110),
            ("a running term", election(5, Some(term(5, 50))), 100),
        ] {
            assert_eq!(having_seen(false, &seen).may_lead_at(WAITS), at(expected), "{what}");
        }
    }

    #[test]
    fn the_wait_begins_again_after_a_loss_even_for_a_fresh_election() {
        assert_eq!(having_seen(true, &election(7, None)).may_lead_at(WAITS), at(100));

        for (remains, expected) in [(None, 221), (Some(term(3, 30)), 210)] {
            let mut succession = having_seen(true, &election(5, Some(term(5, 50))));
            succession.observe(at(200), NOW_US, &election(7, remains));
            assert_eq!(succession.may_lead_at(WAITS), at(expected));
        }
    }

    #[test]
    fn a_token_is_the_time_unless_that_is_behind() {
        assert_eq!(having_seen(false, &election(7, None)).next_term(NOW_US, 7, None).token, NOW_US);

        let ahead = term(5, NOW_US + 9);
        let succession = having_seen(false, &election(7, Some(ahead.clone())));
        assert_eq!(succession.next_term(NOW_US, 7, Some(&ahead)).token, NOW_US + 10);
    }

    #[test]
    fn tokens_are_the_stores_numbers_for_a_week_after_an_older_version_was_seen() {
        let mixed = Election { needs_store_numbers: true, first_records_terms: false, ..election(5, None) };
        let first = having_seen(false, &mixed).next_term(NOW_US, 7, None);
        assert_eq!(first.token, 7);

        // This one has never seen the older version itself.
        let successor = having_seen(false, &election(7, Some(first.clone())));
        let day_us = 86_400_000_000;
        assert_eq!(successor.next_term(NOW_US + 6 * day_us, 9, Some(&first)).token, 9);
        assert_eq!(successor.next_term(NOW_US + 7 * day_us, 9, Some(&first)).token, NOW_US + 7 * day_us);

        let after_a_loss = having_seen(false, &mixed).next_term(NOW_US, 2, None);
        assert_eq!(after_a_loss.token, NOW_US);
    }
}
