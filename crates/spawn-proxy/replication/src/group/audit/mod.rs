//! Audits: all nodes that can be asked get the same probes, and their responses are [compared](crate::comparison).
//! One mechanism serves returning nodes, disputed writes, the state page, and the source of a healing.
//!
//! The first round disturbs no delivery, so nodes may differ in it just by their lag. Only the probes that differ go
//! into a second round, in which each node stops at the same write until it has responded. Before both, new probes have a
//! [trial].

mod conclusion;
mod schedule;
mod trial;

use std::time::Duration;

use super::{Group, Step};
use crate::event::Effect;
use crate::finding::Reason;
use crate::probe::{ProbeKind, Seen};
use crate::row::{Cell, Row};

/// The longest time for which an audit holds back writes that a node could take.
const MAX_HOLD: Duration = Duration::from_secs(2);
/// How long a node that holds up no client may take over its probes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Audits {
    running: Option<Audit>,
    /// There is a reason for one that can wait for the pause.
    pub(super) is_wanted: bool,
    /// Numbers the rounds of all audits, so that a late result is recognized.
    round: u64,
    /// When the last full audit began.
    last_began: Duration,
    last_ended: Duration,
    /// The time from its end to the next one, while audits decide nothing.
    pause: Duration,
    state_compared: Duration,
    agreed_state: Option<AgreedState>,
    /// The last target for which a client has got 404.
    missing: Option<String>,
    /// After a start, no node serves until an audit has ended, or until this time.
    first_deadline: Option<Duration>,
}

/// The state page when all nodes last agreed on it.
#[derive(Debug, Clone, Copy)]
struct AgreedState {
    /// The tail of the log at that time.
    tail: u64,
    content: u32,
}

#[derive(Debug)]
pub(super) struct Audit {
    pub(super) began: Duration,
    /// It asks only for the state page, and only finds out whether a full audit is needed.
    is_routine: bool,
    pub(super) rows: Vec<Row>,
    /// The nodes that have yet to take part in the trial, the last one first. The other rounds follow when it is empty.
    tasters: Vec<usize>,
    /// The indexes of the rows of this round.
    asked: Vec<usize>,
    /// One for each replica.
    parts: Vec<Part>,
    /// The tail of the log at the beginning of this round.
    tail: u64,
    /// When the second round began.
    second_round: Option<Duration>,
    deadline: Duration,
}

/// A node's part in a round. `applied_before` is the first write that it lacked when it was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Absent,
    Due,
    Asked { applied_before: u64, deadline: Duration },
    Answered { applied_before: u64 },
}

impl Part {
    fn is_awaited(self) -> bool {
        matches!(self, Self::Due | Self::Asked { .. })
    }
}

impl Audits {
    pub(super) fn holds_clients(&self) -> bool {
        self.first_deadline.is_some()
    }

    /// The node that has responded may have lost its data between two health checks.
    pub(super) fn note_missing(&mut self, target: String) {
        self.missing = Some(target);
        self.is_wanted = true;
    }

    /// Whether the second round keeps this write from the node.
    pub(super) fn holds(&self, node: usize, sequence: u64) -> bool {
        let second_round = self.running.as_ref().filter(|audit| audit.second_round.is_some());
        second_round.is_some_and(|audit| sequence >= audit.tail && audit.parts[node].is_awaited())
    }
}

impl Audit {
    /// Whether the first round still says something about the present.
    pub(super) fn is_fresh(&self, now: Duration) -> bool {
        self.second_round.is_none_or(|began| now < began + MAX_HOLD)
    }

    /// Whether the node has told of every resource that another one has, as far as it had their writes.
    pub(super) fn is_answered_by(&self, node: usize) -> bool {
        self.all_owed(node, |cell| cell.known().is_some())
    }

    /// Whether it has responded to those probes at all, if only with errors.
    pub(super) fn has_reached(&self, node: usize) -> bool {
        self.all_owed(node, |cell| cell != Cell::Silent)
    }

    fn all_owed(&self, node: usize, test: fn(Cell) -> bool) -> bool {
        let mut owed =
            self.rows.iter().filter(|row| row.cells[node] != Cell::Exempt && row.is_held_anywhere());
        matches!(self.parts[node], Part::Answered { .. }) && owed.all(|row| test(row.cells[node]))
    }

    /// A round of the trial asks only one node.
    fn is_in_round(&self, node: usize) -> bool {
        self.tasters.last().is_none_or(|taster| *taster == node)
    }

    fn participants(&self) -> impl Iterator<Item = usize> {
        (0..self.parts.len()).filter(|node| self.parts[*node] != Part::Absent)
    }

    fn drop_participant(&mut self, node: usize) {
        self.parts[node] = Part::Absent;
        for row in &mut self.rows {
            row.cells[node] = Cell::Silent;
        }
    }

    /// Whether the node has responded without all writes so far.
    fn lags(&self, node: usize) -> bool {
        matches!(self.parts[node], Part::Answered { applied_before } if applied_before < self.tail)
    }

    /// Leaves only the rows to be asked that lag may have made misleading.
    fn keep_open_rows(&mut self) {
        let has_lag = self.participants().any(|node| self.lags(node));

        // Equal state pages are open too: a node that has lost its last writes has that of one that has yet to get them.
        let is_open = |row: &Row| row.differs() && !row.is_refused() || row.is_state() && has_lag;
        self.asked.retain(|index| is_open(&self.rows[*index]));
    }
}

impl Group {
    /// Whether an audit can change the node's standing. Only the state page can show that a newcomer has the earlier data.
    fn is_audited(&self, node: usize) -> bool {
        let replica = &self.replicas[node];
        !replica.is_out_of_sync() || replica.is_out_for(Reason::New) && self.policy.state_page.is_some()
    }
}

impl Step<'_> {
    /// Whether the node has finished the writes before `end`. While no node serves, it can get only the decided ones, and
    /// none after one that it is in doubt about.
    fn has_reached(&self, node: usize, end: u64) -> bool {
        let replica = &self.group.replicas[node];
        let applied_before = replica.observed.applied_before;
        let has_all_it_can_get = || {
            let is_at_work = self.outcome(node, applied_before).is_some_and(|outcome| outcome.in_flight);
            let has_decided = || self.group.references_to_match(node, self.ledger).next().is_none();
            !is_at_work && (replica.writes.doubts_decided_write || has_decided())
        };
        applied_before >= end || !self.group.has_serving_node() && has_all_it_can_get()
    }

    pub(super) fn cancel_audit(&mut self) {
        // Its reason may be forgotten by now.
        self.group.audits.is_wanted |=
            self.group.audits.running.take().is_some_and(|audit| !audit.is_routine);
        self.resumes = true;
    }

    /// What the node has shown so far no longer says anything about its data.
    pub(super) fn leave_audit(&mut self, node: usize) {
        if let Some(audit) = &mut self.group.audits.running {
            audit.drop_participant(node);
        }
        self.group.replicas[node].checks.audited = Duration::ZERO;
        self.resumes = true;
    }

    /// Begins, continues or ends an audit. Returns whether a round has ended.
    pub(super) fn advance_audit(&mut self) -> bool {
        if self.group.audits.first_deadline.is_some_and(|deadline| self.has_come_or_set_timer(deadline)) {
            self.group.audits.first_deadline = None;
        }

        let Some(mut audit) = self.group.audits.running.take().or_else(|| self.begin_audit()) else {
            return false;
        };

        for node in self.group.nodes() {
            if audit.is_in_round(node) {
                self.ask_if_ready(&mut audit, node);
                self.drop_if_late(&mut audit, node);
            }
        }
        if self.group.nodes().any(|node| audit.is_in_round(node) && audit.parts[node].is_awaited()) {
            self.group.audits.running = Some(audit);
            return false;
        }

        self.refresh_rows(&mut audit);
        if !audit.tasters.is_empty() {
            self.continue_trial(&mut audit);
            self.group.audits.running = Some(audit);
            return true;
        }

        for node in self.group.nodes() {
            self.apply_excuses(&mut audit, node);
        }
        audit.keep_open_rows();

        if audit.is_routine {
            self.conclude_routine(&audit);
        } else if audit.second_round.is_some() || audit.asked.is_empty() {
            self.conclude(&audit);
        } else {
            self.begin_second_round(audit);
        }
        true
    }

    fn begin_second_round(&mut self, mut audit: Audit) {
        for (node, part) in audit.parts.iter_mut().enumerate() {
            if *part != Part::Absent && self.group.is_audited(node) {
                *part = Part::Due;
            }
        }

        // In one order, a node that has not reached the stop could not take a later write anyway.
        let limit = if self.group.policy.is_one_order { self.group.policy.write_timeout } else { MAX_HOLD };
        audit.deadline = self.now + limit;
        audit.second_round = Some(self.now);
        audit.tail = self.ledger.tail();

        self.group.audits.round += 1;
        self.group.audits.running = Some(audit);
    }

    /// In the first round a node is asked at once, and in the second when it has reached the stop.
    fn ask_if_ready(&mut self, audit: &mut Audit, node: usize) {
        let replica = &self.group.replicas[node];
        let applied_before = replica.observed.applied_before;
        if audit.parts[node] != Part::Due {
            return;
        }

        let (asked, spared): (Vec<usize>, Vec<usize>) =
            audit.asked.iter().partition(|index| replica.is_asked_for(&audit.rows[**index].probe));
        spared.iter().for_each(|index| audit.rows[*index].cells[node] = Cell::Exempt);
        if asked.is_empty() {
            audit.parts[node] = Part::Answered { applied_before };
            return;
        }

        let deadline = match audit.second_round {
            None => audit.deadline,
            Some(_) if !self.has_reached(node, audit.tail) => return,
            // All clients' writes wait for the primary.
            Some(_) if replica.record.primary => self.now + MAX_HOLD.max(self.group.policy.grace),
            Some(_) => self.now + PROBE_TIMEOUT,
        };
        audit.parts[node] = Part::Asked { applied_before, deadline };

        for index in &asked {
            let row = &mut audit.rows[*index];
            row.cells[node] = if self.has_write_of(node, row) { Cell::Silent } else { Cell::Exempt };
        }

        let probes = asked.iter().map(|index| audit.rows[*index].probe.clone()).collect();
        self.effects.push(Effect::Probe { node: replica.id.clone(), round: self.group.audits.round, probes });
    }

    /// Whether the node has finished the write that a probe is about.
    fn has_write_of(&self, node: usize, row: &Row) -> bool {
        let replica = &self.group.replicas[node];

        // A node that is stuck at a write is asked without it, and its state page would vouch for one that has lost it.
        if row.is_state() {
            return !replica.writes.doubts_decided_write;
        }

        let sequence = row.probe.sequence;
        sequence < replica.observed.applied_before
            || self.outcome(node, sequence).is_some_and(|own| own.is_delivered())
    }

    fn drop_if_late(&mut self, audit: &mut Audit, node: usize) {
        let replica = &self.group.replicas[node];
        let is_late = match audit.parts[node] {
            Part::Due if !replica.gets(audit.tail - 1) => true,
            Part::Due => {
                // A node that keeps refusing a write gets past it only by a later one, which this round holds back.
                let stuck_since = audit.second_round.filter(|_| replica.writes.is_failing);
                self.has_come_or_set_timer(stuck_since.map_or(audit.deadline, |began| began + MAX_HOLD))
            }
            Part::Asked { deadline, .. } => self.has_come_or_set_timer(deadline),
            Part::Absent | Part::Answered { .. } => false,
        };

        if is_late {
            audit.drop_participant(node);
            // Its next audit waits for the pause.
            self.group.replicas[node].checks.audited = audit.began;
            self.resumes = true;
        }
    }

    pub(super) fn probed(&mut self, node: usize, round: u64, responses: Vec<Option<Seen>>) {
        let audits = &mut self.group.audits;
        let Some(audit) = audits.running.as_mut().filter(|_| round == audits.round) else { return };
        let Part::Asked { applied_before, .. } = audit.parts[node] else { return };

        let mut asked = audit.asked.clone();
        asked.retain(|index| self.group.replicas[node].is_asked_for(&audit.rows[*index].probe));
        for (index, response) in asked.iter().zip(responses) {
            let cell = &mut audit.rows[*index].cells[node];
            if *cell != Cell::Exempt {
                *cell = response.map_or(Cell::Silent, Cell::Response);
            }
        }
        audit.parts[node] = Part::Answered { applied_before };
        self.resumes = true;
    }

    /// Writes have gone on meanwhile, and may have changed or deleted what the probes ask for.
    fn refresh_rows(&self, audit: &mut Audit) {
        for row in &mut audit.rows {
            let current = self.group.sample.probes.iter().find(|probe| probe.is_same_version(&row.probe));
            row.is_current = current.is_some();
            if let Some(current) = current {
                row.probe.clone_from(current);
            }
        }
    }

    /// Ignores the node's responses where an operator has accepted that it differs. Where it turns out not to differ,
    /// the probe counts for it again.
    fn apply_excuses(&mut self, audit: &mut Audit, node: usize) {
        let excused = &mut self.group.replicas[node].record.excused;
        let is_excused = |row: &&mut Row| !row.is_state() && excused.contains(&row.probe.sequence);
        for row in audit.rows.iter_mut().filter(is_excused) {
            let has_other_body =
                row.probe.kind == ProbeKind::Verified && row.differs() && row.is_answered_by(node);
            if row.is_lacked_by(node) || has_other_body {
                row.cells[node] = Cell::Exempt;
            }
        }

        if !audit.is_routine {
            let is_needed =
                |row: &Row, sequence: u64| row.probe.sequence == sequence && !row.is_held_by(node);
            excused.retain(|sequence| audit.rows.iter().any(|row| is_needed(row, *sequence)));
        }
    }
}
