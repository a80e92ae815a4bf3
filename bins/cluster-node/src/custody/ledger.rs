//! Decides the fate of each message that a peer has delivered: a reader has taken it, or it is lost. Pure.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use cluster::Fate;

/// Beyond this many undecided messages, the oldest are decided early. It is far above what readers may have buffered.
const MOST_ENTRIES: usize = 200_000;

/// A message or call, in the order of delivery.
#[derive(Debug)]
struct Entry {
    /// Its number in the ring. A call that the node has handled itself has that of the next event.
    number: u64,
    arrived_at: Instant,
    /// The readers to which it was sent, and which have neither confirmed it nor gone.
    holders: u32,
    fate: Option<Fate>,
}

/// The messages of which the senders have not been told yet.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: VecDeque<Entry>,
    /// No reader was sent an event from this number on.
    handed_up_to: u64,
    /// Up to which event a reader has last confirmed, and when.
    last_confirmation: Option<(u64, Instant)>,
}

impl Ledger {
    pub(super) fn add(&mut self, number: u64, fate: Option<Fate>, now: Instant) {
        self.entries.push_back(Entry { number, arrived_at: now, holders: 0, fate });
    }

    /// The first message that is still waiting for any reader.
    pub(super) fn first_waiting(&self) -> Option<u64> {
        let is_waiting = |entry: &&Entry| entry.number >= self.handed_up_to && entry.fate.is_none();
        self.entries.iter().find(is_waiting).map(|entry| entry.number)
    }

    /// A reader was sent these events.
    pub(super) fn hand(&mut self, numbers: Range<u64>) {
        self.handed_up_to = self.handed_up_to.max(numbers.end);
        self.among(numbers).for_each(|entry| entry.holders += 1);
    }

    /// A reader has confirmed these events.
    pub(super) fn confirm(&mut self, numbers: Range<u64>, now: Instant) {
        self.last_confirmation = Some((numbers.end, now));
        self.among(numbers).for_each(|entry| entry.fate = Some(Fate::Taken));
    }

    /// A reader has gone without confirming these events. It may have acted on them, so no other reader gets them.
    pub(super) fn release(&mut self, numbers: Range<u64>) {
        self.among(numbers.clone()).for_each(|entry| entry.holders = entry.holders.saturating_sub(1));
        self.skip(numbers);
    }

    /// A reader will never be sent these events.
    pub(super) fn skip(&mut self, numbers: Range<u64>) {
        for entry in self.among(numbers).filter(|entry| entry.holders == 0) {
            entry.fate.get_or_insert(Fate::Lost);
        }
    }

    /// Removes the oldest messages that are decided, and returns their fates.
    pub(super) fn settle(&mut self, patience: Duration, now: Instant) -> Vec<Fate> {
        let mut fates = Vec::new();

        while let Some(entry) = self.entries.front() {
            let is_overdue = self.entries.len() > MOST_ENTRIES || self.is_overdue(entry, patience, now);
            // An application with plenty of credit need not grant any. If it is still there, it has the message.
            let presumed = if entry.holders > 0 { Fate::Taken } else { Fate::Lost };
            let Some(fate) = entry.fate.or(is_overdue.then_some(presumed)) else { break };

            fates.push(fate);
            self.entries.pop_front();
        }
        fates
    }

    /// A message is not overdue while a slow reader is working its way towards it.
    fn is_overdue(&self, entry: &Entry, patience: Duration, now: Instant) -> bool {
        let approach = self.last_confirmation.filter(|(up_to, _)| *up_to <= entry.number);
        let waits_since = approach.map_or(entry.arrived_at, |(_, at)| at.max(entry.arrived_at));
        now.duration_since(waits_since) >= patience
    }

    fn among(&mut self, numbers: Range<u64>) -> impl Iterator<Item = &mut Entry> {
        let first = self.entries.partition_point(|entry| entry.number < numbers.start);
        self.entries.range_mut(first..).take_while(move |entry| entry.number < numbers.end)
    }
}

#[cfg(test)]
mod tests {
    use cluster::Fate::{Lost, Taken};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    fn ledger(numbers: Range<u64>) -> (Ledger, Instant) {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        numbers.for_each(|number| ledger.add(number, None, now));
        (ledger, now)
    }

    #[test]
    fn reader_that_goes_loses_what_it_has_not_confirmed_and_leaves_the_rest() {
        let (mut ledger, now) = ledger(1..6);
        ledger.hand(1..4);
        assert_eq!(ledger.settle(PATIENCE, now), []);

        ledger.confirm(1..2, now);
        ledger.release(2..4);
        assert_eq!(ledger.settle(PATIENCE, now), [Taken, Lost, Lost]);
        assert_eq!(ledger.first_waiting(), Some(4));
    }

    #[test]
    fn one_of_two_readers_is_enough() {
        let (mut ledger, now) = ledger(1..3);
        ledger.hand(1..3);
        ledger.hand(1..2);
        ledger.skip(2..3);
        ledger.release(1..2);
        assert_eq!(ledger.settle(PATIENCE, now), []);

        ledger.confirm(1..3, now);
        assert_eq!(ledger.settle(PATIENCE, now), [Taken, Taken]);
    }

    #[test]
    fn waiting_ends_unless_a_reader_is_getting_closer() {
        let (mut ledger, start) = ledger(1..4);
        ledger.hand(1..3);
        ledger.confirm(1..2, start + PATIENCE / 2);

        assert_eq!(ledger.settle(PATIENCE, start + PATIENCE), [Taken]);
        assert_eq!(ledger.settle(PATIENCE, start + PATIENCE * 2), [Taken, Lost]);
    }

    #[test]
    fn ledger_is_bounded() {
        let (mut ledger, now) = ledger(0..MOST_ENTRIES as u64 + 2);
        assert_eq!(ledger.settle(PATIENCE, now), [Lost, Lost]);
    }
}
