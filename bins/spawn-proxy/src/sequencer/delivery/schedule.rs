//! Decides which write is sent to a node next, and when. Pure.
//!
//! Rules (docs/design/delivery.md):
//! - A write waits until the node is finished with every earlier write that must precede it.
//! - Of the writes that are due, the one that has been due longest goes first. At most `concurrency` are in
//!   flight.
//! - A failed write is due again when [`retry`](super::retry) says so. Writes that must follow it keep
//!   waiting.
//!
//! Times are durations since an epoch that the caller chooses.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use common::queue::Sequence;
use rand::rngs::SmallRng;

use super::retry::{AttemptOutcome, Attempts, NodeFailures};
use crate::config::DeliveryPolicy;
use crate::config::ordering::OrderingKey;
use crate::config::ordering::groups::OrderingGroups;
use crate::config::ordering::path::ConflictIndex;
use crate::upstream::state::OutcomeCounts;

/// What the deliverer should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextAction {
    /// Send this write, as the attempt with this number.
    Send(Sequence, u32),
    /// Send this write although all writes before it are unfinished, because the node keeps refusing them. If
    /// the node accepts this one, it is healthy, and the earlier ones become dead letters.
    Instead(Sequence, u32),
    /// Do nothing until this time, or until an attempt or a health check ends.
    Wait(Option<Duration>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WritePhase {
    /// Waits for this many earlier writes.
    Blocked(usize),
    /// May be sent from this time on.
    Due(Duration),
    /// In flight.
    Sent,
}

#[derive(Debug)]
struct ScheduledWrite {
    key: OrderingKey,
    state: WritePhase,
    blocks: Vec<Sequence>,
    attempts: Attempts,
}

/// The unfinished writes of one node that were read from the log.
#[derive(Debug)]
pub struct Schedule {
    policy: DeliveryPolicy,
    entries: BTreeMap<Sequence, ScheduledWrite>,
    index: ConflictIndex,
    groups: OrderingGroups,
    due: BTreeSet<(Duration, Sequence)>,
    under_way: usize,
    node_failures: NodeFailures,
    /// Whether the node failed its last health check.
    is_node_failing: bool,
    /// The last failed write, until [`next`](Self::next) has decided what to do about it.
    failed: Option<Sequence>,
    /// The write that is in flight ahead of earlier ones, which the node keeps refusing.
    instead: Option<Sequence>,
}

impl Schedule {
    /// An empty schedule.
    pub fn new(policy: DeliveryPolicy) -> Self {
        Self {
            policy,
            entries: BTreeMap::new(),
            index: ConflictIndex::default(),
            groups: OrderingGroups::default(),
            due: BTreeSet::new(),
            under_way: 0,
            node_failures: NodeFailures::default(),
            is_node_failing: false,
            failed: None,
            instead: None,
        }
    }

    /// Adds a write. It must be newer than all writes added before.
    pub fn insert(
        &mut self,
        sequence: Sequence,
        key: OrderingKey,
        attempts: u32,
        failures: u32,
        now: Duration,
    ) {
        if self.entries.contains_key(&sequence) {
            // A write that was added twice would wait for itself.
            return;
        }

        let mut blockers = usize::from(self.groups.insert(sequence, &key));
        let entries = &mut self.entries;
        if let Some(path) = &key.path {
            self.index.insert(path, sequence, |earlier| {
                if let Some(entry) = entries.get_mut(&earlier) {
                    entry.blocks.push(sequence);
                    blockers += 1;
                }
            });
        }

        let state = if blockers > 0 {
            WritePhase::Blocked(blockers)
        } else {
            self.due.insert((now, sequence));
            WritePhase::Due(now)
        };
        let attempts = Attempts::new(attempts, failures);
        self.entries.insert(sequence, ScheduledWrite { key, state, blocks: Vec::new(), attempts });
    }

    /// The number of unfinished writes.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no write is unfinished.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The number of writes in flight.
    pub fn under_way(&self) -> usize {
        self.under_way
    }

    /// The first unfinished sequence.
    pub fn first(&self) -> Option<Sequence> {
        self.entries.first_key_value().map(|(sequence, _)| *sequence)
    }

    /// The ordering key of a write.
    pub fn key(&self, sequence: Sequence) -> Option<&OrderingKey> {
        self.entries.get(&sequence).map(|entry| &entry.key)
    }

    /// The unfinished sequences, ascending.
    pub fn unfinished(&self) -> impl Iterator<Item = Sequence> + '_ {
        self.entries.keys().copied()
    }

    /// Removes all writes that are not in flight. Returns those that are.
    pub fn forget_waiting(&mut self) -> HashSet<Sequence> {
        let instead = self.instead;
        self.entries.retain(|sequence, entry| entry.state == WritePhase::Sent || Some(*sequence) == instead);
        self.entries.values_mut().for_each(|entry| entry.blocks.clear());
        self.due.clear();
        self.entries.keys().copied().collect()
    }

    /// Changes the limits for all further decisions.
    pub fn set_policy(&mut self, policy: DeliveryPolicy) {
        self.policy = policy;
    }

    /// Whether write ordering, not the node, limits how many are in flight.
    pub fn is_limited_by_order(&self) -> bool {
        self.due.is_empty()
            && (1..self.policy.concurrency).contains(&self.under_way)
            && self.under_way < self.entries.len()
    }

    /// Whether this write is in flight ahead of earlier ones.
    pub fn is_instead(&self, sequence: Sequence) -> bool {
        self.instead == Some(sequence)
    }

    /// Whether repeated failures have limited the node to one write at a time, sent as a probe.
    pub fn is_probing(&self) -> bool {
        self.node_failures.probe_at().is_some()
    }

    /// Decides what to do next. After [`NextAction::Send`] and [`NextAction::Instead`], [`done`](Self::done)
    /// must follow.
    ///
    /// A write that `may_go` refuses is passed over.
    pub fn next(
        &mut self,
        now: Duration,
        outcome_counts: OutcomeCounts,
        mut may_go: impl FnMut(Sequence) -> bool,
    ) -> NextAction {
        if self.instead.is_some() {
            // The earlier writes must not be sent at the same time.
            return NextAction::Wait(None);
        }

        if let Some(sequence) = self.failed.take().and_then(|failed| self.second_opinion(failed))
            && may_go(sequence)
            && let Some(entry) = self.entries.get_mut(&sequence)
        {
            self.instead = Some(sequence);
            entry.attempts.sent += 1;
            self.under_way += 1;
            return NextAction::Instead(sequence, entry.attempts.sent);
        }

        let limit = if self.is_probing() { 1 } else { self.policy.concurrency };
        if self.under_way >= limit {
            return NextAction::Wait(None);
        }

        let Some(&(due, sequence)) = self.due.iter().find(|(_, sequence)| may_go(*sequence)) else {
            return NextAction::Wait(None);
        };
        let at = self.node_failures.probe_at().map_or(due, |probe_at| due.max(probe_at));
        if at > now {
            return NextAction::Wait(Some(at));
        }

        self.due.remove(&(due, sequence));
        let Some(entry) = self.entries.get_mut(&sequence) else { return NextAction::Wait(None) };
        entry.state = WritePhase::Sent;
        entry.attempts.begin(outcome_counts);
        self.under_way += 1;
        NextAction::Send(sequence, entry.attempts.sent)
    }

    /// The write to try instead of `failed`, if there is one.
    ///
    /// If the node has refused the first write too often and has nothing else to answer, either the write or
    /// the node may be to blame. Then the next write is sent right after another refusal. A failing node
    /// refuses that one, too, and nothing has changed. Writes that were refused too often themselves are
    /// skipped, except for one in flight, which the node may still accept.
    fn second_opinion(&self, failed: Sequence) -> Option<Sequence> {
        let refused = |entry: &ScheduledWrite| entry.attempts.are_suspect(self.policy.max_attempts);
        let is_first = self.first() == Some(failed);
        if !is_first || !refused(self.entries.get(&failed)?) || self.is_node_failing {
            return None;
        }

        let passed_over = |entry: &ScheduledWrite| refused(entry) && entry.state != WritePhase::Sent;
        let (next, entry) = self.entries.iter().find(|(_, entry)| !passed_over(entry))?;
        matches!(entry.state, WritePhase::Blocked(_)).then_some(*next)
    }

    /// Handles the outcome of an attempt. A failed write is sent again later.
    pub fn done(&mut self, sequence: Sequence, outcome: AttemptOutcome, now: Duration, rng: &mut SmallRng) {
        self.under_way = self.under_way.saturating_sub(1);
        if self.instead.take_if(|instead| *instead == sequence).is_some()
            && outcome != AttemptOutcome::Finished
            && let Some(entry) = self.entries.get_mut(&sequence)
        {
            // It still waits for the earlier writes.
            if outcome == AttemptOutcome::Unsent {
                entry.attempts.sent -= 1;
            } else if let AttemptOutcome::Failed { .. } = outcome {
                entry.attempts.failed_instead();
            }
            return;
        }

        match outcome {
            AttemptOutcome::Finished => {
                self.node_failures.answered();
                self.finish(sequence, now);
            }
            AttemptOutcome::Unsent => {
                let Some(entry) = self.entries.get_mut(&sequence) else { return };
                entry.attempts.sent -= 1;
                self.again(sequence, now);
            }
            AttemptOutcome::Failed { retry_after } | AttemptOutcome::Throttled { retry_after } => {
                let Some(entry) = self.entries.get_mut(&sequence) else { return };
                let due = entry.attempts.failed(
                    &mut self.node_failures,
                    retry_after,
                    now,
                    self.policy.backoff,
                    rng,
                );
                match outcome {
                    AttemptOutcome::Throttled { .. } => entry.attempts.throttled(),
                    _ => self.failed = Some(sequence),
                }
                self.again(sequence, due);
            }
        }
    }

    /// The node passed a health check. Decides whether the failures before it count. Returns the writes that have
    /// failed too often and become dead letters.
    pub fn node_passed_check(&mut self, now: Duration, outcome_counts: OutcomeCounts) -> Vec<Sequence> {
        if std::mem::take(&mut self.is_node_failing) {
            // A last resort has been sent writes since its last failed check.
            self.excuse_failures(outcome_counts);
            self.end_back_offs(now);
        }

        let mut hopeless = Vec::new();
        let only = self.entries.len() == 1;
        for (&sequence, entry) in &mut self.entries {
            if matches!(entry.state, WritePhase::Due(_))
                && entry.attempts.node_passed_check(outcome_counts, only, self.policy.max_attempts)
            {
                hopeless.push(sequence);
            }
        }
        hopeless
    }

    /// Makes the failed writes due now, because the node has recovered. A node that has passed its checks all along
    /// shows nothing new by passing another, and would use up the attempts of a write within one short fault.
    fn end_back_offs(&mut self, now: Duration) {
        self.node_failures.node_recovered();

        let may_go = |sequence| self.entries.get(sequence).is_some_and(|entry| entry.attempts.may_go(now));
        let waiting: Vec<_> =
            self.due.iter().filter(|(due, sequence)| *due > now && may_go(sequence)).copied().collect();
        for (due, sequence) in waiting {
            self.due.remove(&(due, sequence));
            self.again(sequence, now);
        }
    }

    /// The node failed a health check, so the failures before it do not count.
    pub fn node_failed_check(&mut self, outcome_counts: OutcomeCounts) {
        self.is_node_failing = true;
        self.excuse_failures(outcome_counts);
    }

    fn excuse_failures(&mut self, outcome_counts: OutcomeCounts) {
        for entry in self.entries.values_mut() {
            entry.attempts.node_failed_check(entry.state == WritePhase::Sent, outcome_counts);
        }
    }

    /// The number of failures that count against this write.
    pub fn failures(&self, sequence: Sequence) -> u32 {
        self.entries.get(&sequence).map_or(0, |entry| entry.attempts.failures)
    }

    /// The number of attempts to deliver this write.
    pub fn attempts(&self, sequence: Sequence) -> u32 {
        self.entries.get(&sequence).map_or(0, |entry| entry.attempts.sent)
    }

    /// Removes a write that is finished in any way, and unblocks the writes that waited for it.
    pub fn finish(&mut self, sequence: Sequence, now: Duration) {
        let Some(entry) = self.entries.remove(&sequence) else { return };

        if let WritePhase::Due(due) = entry.state {
            self.due.remove(&(due, sequence));
        }
        if let Some(path) = &entry.key.path {
            self.index.remove(path, sequence);
        }

        for blocked in entry.blocks {
            self.unblock(blocked, now);
        }
        for freed in self.groups.finish(sequence, &entry.key) {
            self.unblock(freed, now);
        }
    }

    /// One of the earlier writes that this one waits for is finished.
    fn unblock(&mut self, sequence: Sequence, now: Duration) {
        let Some(waiting) = self.entries.get_mut(&sequence) else { return };
        match waiting.state {
            WritePhase::Blocked(1) => self.again(sequence, now),
            WritePhase::Blocked(n) => waiting.state = WritePhase::Blocked(n - 1),
            WritePhase::Due(_) | WritePhase::Sent => {}
        }
    }

    fn again(&mut self, sequence: Sequence, due: Duration) {
        if let Some(entry) = self.entries.get_mut(&sequence) {
            entry.state = WritePhase::Due(due);
            self.due.insert((due, sequence));
        }
    }
}
