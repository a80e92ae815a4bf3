//! Audits: all nodes that can be asked get the same probes, and their answers are [compared](crate::comparison).
//! One mechanism serves returning nodes, disputed writes, the state page, and the source of a healing.
//!
//! The first round disturbs no delivery, so nodes may differ in it just by their lag. Only the probes that differ go
//! into a second round, in which each node stops at the same write until it has answered.

use std::time::Duration;

use smallvec::SmallVec;

use super::Step;
use crate::comparison::{Comparison, Row};
use crate::event::Effect;
use crate::finding::Finding;
use crate::fingerprint::Fingerprint;
use crate::probe::{Probe, ProbeKind, Seen};
use crate::replica::Replica;

/// The pause between audits that decide nothing doubles from the first of these to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// The longest time for which an audit holds back writes that a node could take.
const MAX_HOLD: Duration = Duration::from_secs(2);
/// Replaces the answer of a node that had not yet been sent the write of a probe.
const NOT_DUE: Seen = Seen { status: 1, content: 0, fingerprint: Fingerprint(0) };
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Audits {
    running: Option<Audit>,
    /// There is a reason for one that can wait for the pause.
    pub(super) is_wanted: bool,
    round: u64,
    /// When the last one that was not routine began, and when it ended.
    last: (Duration, Duration),
    pause: Duration,
    state_compared: Duration,
    /// The tail of the log and the state page when all nodes last agreed on that.
    agreed: Option<(u64, u32)>,
    sample_saved: Duration,
}

#[derive(Debug)]
pub(super) struct Audit {
    pub(super) began: Duration,
    /// It asks only for the state page, and only finds out whether a full audit is needed.
    is_routine: bool,
    pub(super) rows: Vec<Row>,
    /// The rows of this round.
    asked: Vec<usize>,
    /// One for each replica.
    parts: Vec<Part>,
    /// The tail of the log at the beginning of this round.
    tail: u64,
    /// When the second round began.
    second_round: Option<Duration>,
    deadline: Duration,
}

/// A replica's part in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Absent,
    Due,
    /// With the first write that it lacked then, and the deadline.
    Asked(u64, Duration),
    Answered(u64),
}

impl Audits {
    pub(super) fn holds(&self, at: usize, sequence: u64) -> bool {
        self.running.as_ref().is_some_and(|audit| {
            audit.second_round.is_some()
                && sequence >= audit.tail
                && matches!(audit.parts[at], Part::Due | Part::Asked(..))
        })
    }
}

impl Audit {
    /// Whether the first round still says something about the present.
    pub(super) fn is_fresh(&self, now: Duration) -> bool {
        self.second_round.is_none_or(|began| now < began + MAX_HOLD)
    }

    fn leave(&mut self, at: usize) {
        self.parts[at] = Part::Absent;
        self.rows.iter_mut().for_each(|row| row.seen[at] = Seen::default());
    }

    /// Whether the replica has answered every probe that another one has, as far as it had their writes.
    pub(super) fn is_answered_by(&self, at: usize) -> bool {
        self.has_all(at, |seen| !seen.is_unknown())
    }

    /// The same, if only with errors.
    pub(super) fn has_reached(&self, at: usize) -> bool {
        self.has_all(at, |seen| seen.status != 0)
    }

    fn has_all(&self, at: usize, is_answer: fn(&Seen) -> bool) -> bool {
        let is_owed = |row: &&Row| row.seen[at] != NOT_DUE && row.seen.iter().any(Seen::exists);
        matches!(self.parts[at], Part::Answered(_))
            && self.rows.iter().filter(is_owed).all(|row| is_answer(&row.seen[at]))
    }
}

/// Whether a replica has the writes that it missed. One that is out of sync may never get that far.
fn can_be_asked(own: &Replica) -> bool {
    own.is_present()
        && own
            .checks
            .returned
            .is_some_and(|(_, floor)| own.is_out_of_sync() || own.observed.applied_before > floor)
}

impl Step<'_> {
    pub(super) fn add_probe(&mut self, probe: Probe) {
        let replicas = || self.group.replicas.iter().filter(|own| !own.is_out_of_sync());
        // A client's read may be of old data, which nothing else shows.
        self.group.audits.is_wanted |= probe.kind == ProbeKind::Verified
            || probe.kind == ProbeKind::Read && replicas().any(|own| own.record.unchecked);
        // The evidence against a node must outlast the grace, and that about an absence the absence.
        let pinned = replicas().filter_map(|own| match own.checks.differences.first() {
            Some((probe, _)) => Some(probe.sequence),
            None => own.record.probation.then_some(own.checks.left_at).or(own.first_doubt()),
        });
        self.group.sample.add(probe, self.now, &pinned.collect::<SmallVec<[u64; 4]>>());
    }

    pub(super) fn save_sample(&mut self) {
        if self.group.sample.has_changed
            && (self.group.is_paused || self.has_come(self.group.audits.sample_saved + SAVE_INTERVAL))
        {
            (self.group.sample.has_changed, self.group.audits.sample_saved) = (false, self.now);
            // The query of a client's read may hold its credentials.
            let made = self.group.sample.probes.iter().filter(|probe| probe.kind == ProbeKind::Made);
            let mut probes: Vec<Probe> = made.cloned().collect();
            // After a crash, it would not be known how late these nodes got what they lack now.
            for own in self.group.replicas.iter().filter(|own| own.observed.is_behind || !own.is_present()) {
                for probe in probes.iter_mut().filter(|probe| probe.sequence >= own.observed.applied_before) {
                    probe.delays.insert(own.id.to_string(), Duration::MAX);
                }
            }
            self.effects.push(Effect::Sample(probes));
        }
    }

    pub(super) fn cancel_audit(&mut self) {
        (self.group.audits.running, self.resumes) = (None, true);
    }

    /// What the replica has answered so far no longer says anything about its data.
    pub(super) fn leave_audit(&mut self, at: usize) {
        self.group.audits.running.iter_mut().for_each(|audit| audit.leave(at));
        (self.group.replicas[at].checks.audited, self.resumes) = (Duration::ZERO, true);
    }

    /// Begins, continues or ends an audit. Returns whether a round has ended.
    pub(super) fn advance_audit(&mut self) -> bool {
        let Some(mut audit) = self.group.audits.running.take().or_else(|| self.begin_audit()) else {
            return false;
        };
        (0..audit.parts.len()).for_each(|at| self.advance_part(&mut audit, at));
        if audit.parts.iter().any(|part| matches!(part, Part::Due | Part::Asked(..))) {
            self.group.audits.running = Some(audit);
            return false;
        }
        for row in &mut audit.rows {
            let current = self.group.sample.probes.iter().find(|probe| probe.is(&row.probe));
            row.is_current = current.inspect(|probe| row.probe.clone_from(probe)).is_some();
        }
        (0..audit.parts.len()).for_each(|at| self.apply_excuses(&mut audit, at));
        // A node that has lost its last writes has the state page of one that has yet to get them.
        let is_lagging =
            audit.parts.iter().any(|part| matches!(part, Part::Answered(before) if *before < audit.tail));
        let is_open = |row: &Row| row.differs() && !row.is_refused() || row.is_state() && is_lagging;
        audit.asked.retain(|row| is_open(&audit.rows[*row]));
        if audit.is_routine {
            self.end_routine(&audit);
        } else if audit.second_round.is_some() || audit.asked.is_empty() {
            self.conclude(&audit);
        } else {
            // In one order, a node that has not reached the stop could not take a later write anyway.
            let limit =
                if self.group.policy.is_one_order { self.group.policy.write_timeout } else { MAX_HOLD };
            for (part, own) in audit.parts.iter_mut().zip(&self.group.replicas) {
                if *part != Part::Absent && !own.is_out_of_sync() {
                    *part = Part::Due;
                }
            }
            (audit.second_round, audit.tail, audit.deadline) =
                (Some(self.now), self.ledger.tail(), self.now + limit);
            self.group.audits.round += 1;
            self.group.audits.running = Some(audit);
        }
        true
    }

    /// Ignores the replica's answers where an operator has accepted that it differs. Where it turns out not to differ,
    /// the probe counts for it again.
    fn apply_excuses(&mut self, audit: &mut Audit, at: usize) {
        let excused = &mut self.group.replicas[at].record.excused;
        let is_excused = |row: &&mut Row| !row.is_state() && excused.contains(&row.probe.sequence);
        for row in audit.rows.iter_mut().filter(is_excused) {
            let has_other_body = row.probe.kind == ProbeKind::Verified && row.differs();
            if row.is_lacked_by(at) || has_other_body && !row.seen[at].is_unknown() {
                row.seen[at] = NOT_DUE;
            }
        }

        if !audit.is_routine {
            let is_needed = |row: &Row, sequence: u64| row.probe.sequence == sequence && !row.is_held_by(at);
            excused.retain(|sequence| audit.rows.iter().any(|row| is_needed(row, *sequence)));
        }
    }

    fn begin_audit(&mut self) -> Option<Audit> {
        let healing = self.review_repairs();
        if !self.group.policy.takes_out || self.group.replicas.len() < 2 && healing.is_none() {
            return None;
        }
        let is_routine = !self.is_audit_due(healing);
        let is_asked =
            |own: &Replica| can_be_asked(own) && (!own.is_out_of_sync() || !is_routine && healing.is_some());
        if is_routine {
            let interval = self.group.policy.state_page.as_ref()?.1;
            self.has_come(self.group.audits.state_compared + interval).then_some(())?;
            let mut asked = self.group.replicas.iter().filter(|own| is_asked(own));
            (asked.clone().count() > 1 && asked.all(|own| own.observed.applied_before >= self.ledger.tail()))
                .then_some(())?;
        }
        let group = &mut *self.group;
        let probes = group
            .sample
            .probes
            .iter()
            .filter(|_| !is_routine)
            .chain(group.policy.state_page.iter().map(|(probe, _)| probe));
        let row = |probe: &Probe| Row {
            probe: probe.clone(),
            seen: vec![Seen::default(); group.replicas.len()],
            is_current: false,
        };
        let rows: Vec<Row> = probes.map(row).collect();
        group.audits.round += 1;
        group.audits.state_compared = self.now;
        group.audits.is_wanted &= is_routine;
        Some(Audit {
            began: self.now,
            is_routine,
            asked: (0..rows.len()).collect(),
            rows,
            parts: group
                .replicas
                .iter()
                .map(|own| if is_asked(own) { Part::Due } else { Part::Absent })
                .collect(),
            tail: self.ledger.tail(),
            second_round: None,
            deadline: self.now + group.policy.write_timeout.max(PAUSES.1),
        })
    }

    /// A new reason begins an audit at once. One that the last audit has not settled waits for the pause.
    fn is_audit_due(&mut self, healing: Option<Duration>) -> bool {
        let Audits { last: (began, ended), mut pause, is_wanted, .. } = self.group.audits;
        let (mut is_new, mut is_open) =
            (healing.is_some_and(|since| since > began), is_wanted || healing.is_some());
        for own in self.group.replicas.iter().filter(|own| can_be_asked(own) && !own.is_out_of_sync()) {
            let dispute = own.writes.open.values().next().filter(|case| case.is_disputed);
            is_new |= !own.is_checked() && own.checks.audited.is_zero()
                || dispute.is_some_and(|case| case.since > own.checks.audited);
            is_open |= own.record.probation || dispute.is_some() || !own.checks.differences.is_empty();
            let verdicts = own
                .checks
                .differences
                .iter()
                .filter_map(|(_, since)| (*since + self.group.policy.grace).checked_sub(ended));
            pause = verdicts.filter(|left| !left.is_zero()).fold(pause, Duration::min);
        }
        if is_new || self.now > ended + PAUSES.1 * 2 {
            self.group.audits.pause = Duration::ZERO;
        }
        is_new || is_open && self.has_come(ended + pause)
    }

    fn advance_part(&mut self, audit: &mut Audit, at: usize) {
        let own = &self.group.replicas[at];
        let before = own.observed.applied_before;
        if audit.parts[at] == Part::Due && audit.asked.is_empty() {
            audit.parts[at] = Part::Answered(before);
        } else if audit.parts[at] == Part::Due && (audit.second_round.is_none() || before >= audit.tail) {
            let probes = audit.asked.iter().map(|row| audit.rows[*row].probe.clone()).collect();
            self.effects.push(Effect::Probe(own.id.clone(), self.group.audits.round, probes));
            let limit = if own.record.primary { MAX_HOLD.max(self.group.policy.grace) } else { PAUSES.1 };
            audit.parts[at] = Part::Asked(
                before,
                if audit.second_round.is_some() { self.now + limit } else { audit.deadline },
            );
        }
        // A node that keeps refusing a write gets past it only by a later one, which the second round holds back.
        let stuck_at = audit.second_round.filter(|_| own.writes.is_failing).map(|began| began + MAX_HOLD);
        let is_over = match audit.parts[at] {
            Part::Due => !own.gets(audit.tail - 1) || self.has_come(stuck_at.unwrap_or(audit.deadline)),
            Part::Asked(_, deadline) => self.has_come(deadline),
            Part::Absent | Part::Answered(_) => false,
        };
        if is_over {
            audit.leave(at);
            (self.group.replicas[at].checks.audited, self.resumes) = (audit.began, true);
        }
    }

    pub(super) fn probed(&mut self, at: usize, round: u64, seen: Vec<Seen>) {
        let audits = &mut self.group.audits;
        if let Some(audit) = audits.running.as_mut().filter(|_| round == audits.round)
            && let Part::Asked(before, _) = audit.parts[at]
        {
            (audit.parts[at], self.resumes) = (Part::Answered(before), true);
            for (row, seen) in audit.asked.iter().zip(seen) {
                let row = &mut audit.rows[*row];
                row.seen[at] = if row.probe.sequence < before { seen } else { NOT_DUE };
            }
        }
    }

    fn end_routine(&mut self, audit: &Audit) {
        let Some(row) = audit.rows.first().filter(|_| audit.tail == self.ledger.tail()) else { return };
        match row.answered().nth(1).map(|at| row.seen[at]) {
            Some(_) if row.differs() => self.group.audits.is_wanted = true,
            Some(seen) if seen.exists() => self.group.audits.agreed = Some((audit.tail, seen.content)),
            Some(_) => self.advise("health-check.state-url is not answered with 2xx, so it shows nothing"),
            None => {}
        }
    }

    fn conclude(&mut self, audit: &Audit) {
        let audits = &mut self.group.audits;
        (audits.last, audits.pause) = ((audit.began, self.now), (audits.pause * 2).clamp(PAUSES.0, PAUSES.1));
        let asked = || (0..audit.parts.len()).filter(|at| audit.parts[*at] != Part::Absent);
        for (at, finding) in self.note_differences(audit) {
            self.take_out(at, finding);
        }
        for at in asked() {
            let replicas = &self.group.replicas;
            let (own, others) = (&replicas[at], || asked().filter(|other| *other != at));
            let others_are_clear = others().all(|other| replicas[other].checks.differences.is_empty());
            let has_reference =
                asked().any(|other| replicas[other].is_admitted() && audit.is_answered_by(other));
            if own.checks.differences.is_empty() {
                if !own.is_checked() && !own.is_out_of_sync() && has_reference && audit.is_answered_by(at) {
                    self.admit(at, Comparison { replicas, rows: &audit.rows }.has_kept_data(at));
                }
            } else if !own.record.primary
                && others_are_clear
                && others().any(|other| self.group.serves(other))
            {
                // Clients are kept from it while the grace runs. That would cost the primary its role.
                let own = &mut self.group.replicas[at];
                own.record.left_at = if own.is_checked() { Some(audit.tail - 1) } else { own.record.left_at };
                own.record.probation = true;
            }
            let checks = &mut self.group.replicas[at].checks;
            checks.audited = audit.began;
            if others_are_clear {
                checks.others_cleared = audit.began;
            }
        }
        let is_unexplained = asked()
            .map(|at| &self.group.replicas[at])
            .all(|own| own.is_clear() && own.checks.differences.is_empty());
        if is_unexplained && audit.rows.iter().any(|row| row.is_state() && row.differs()) {
            self.advise("health-check.state-url differs between nodes with the same writes, and nothing shows which is right: compare them, and clone the right one by hand");
        }
        self.prune_sample(audit);
        self.heal(audit);
    }

    /// Notes in what each replica differs. Returns the differences that have lasted.
    fn note_differences(&mut self, audit: &Audit) -> Vec<(usize, Finding)> {
        let agreed = self.group.audits.agreed.filter(|(tail, _)| *tail == audit.tail).map(|(_, state)| state);
        let found = Comparison { replicas: &self.group.replicas, rows: &audit.rows }.differences(agreed);
        let (mut lasting, mut noted) = (Vec::new(), vec![Vec::new(); audit.parts.len()]);
        for own in found {
            let before = &self.group.replicas[own.at].checks.differences;
            // A service that applies writes in the background gets more time while it makes progress.
            let has_arrived = |row: &Row| {
                row.is_current && !row.differs() && before.iter().any(|(probe, _)| probe.is(&row.probe))
            };
            let known = before
                .iter()
                .find(|(probe, _)| probe.is(own.probe))
                .filter(|_| !audit.rows.iter().any(has_arrived));
            let since = known.map_or(self.now, |(_, since)| *since);
            noted[own.at].push((own.probe.clone(), since));
            if audit.began >= since + own.delay + self.group.policy.grace {
                lasting.push((own.at, own.finding));
            }
        }
        for (at, differences) in
            noted.into_iter().enumerate().filter(|(at, _)| audit.parts[*at] != Part::Absent)
        {
            self.group.replicas[at].checks.differences = differences;
        }
        lasting
    }

    /// Drops the probes that can show nothing any more, and notes which resources still exist.
    fn prune_sample(&mut self, audit: &Audit) {
        let group = &mut *self.group;
        for row in audit.rows.iter().filter(|row| row.is_current) {
            if row.is_refused() || (0..row.seen.len()).all(|at| row.is_lacked_by(at)) {
                group.sample.remove(|probe| probe.is(&row.probe));
            } else if !row.differs()
                && row.answered().any(|at| row.is_held_by(at) && group.replicas[at].is_checked())
            {
                let same = group.sample.probes.iter_mut().filter(|probe| probe.is(&row.probe));
                same.for_each(|probe| probe.confirmed = audit.began);
            }
        }
    }
}
