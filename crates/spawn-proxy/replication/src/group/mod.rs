//! The state machine. Each event is handled in the module of its subject, and then [`Step::settle`] draws the
//! consequences, so that no decision depends on which event came last.

mod advice;
mod answers;
mod audit;
mod commands;
mod copies;
mod denials;
mod doubt;
mod election;
mod failures;
mod heal;
mod invariants;
mod judging;
mod membership;
mod outcome;
mod reference;
mod report;
mod sampling;
mod standing;
mod strikes;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::delivery::Evidence;
use common::node::NodeId;

use crate::event::{Decision, Delivery, Effect, Event, Ledger, Policy};
use crate::finding::{Finding, Reason};
use crate::replica::Replica;
use crate::sample::Sample;
use failures::Refusal;
use outcome::{Outcome, Outcomes};
use reference::Reference;
pub use report::{NodeReport, Status};

/// The copies of one service.
#[derive(Debug, Default)]
pub struct Group {
    policy: Policy,
    /// Best first.
    replicas: Vec<Replica>,
    sample: Sample,
    audits: audit::Audits,
    healing: heal::Healing,
    /// The newest write that is decided.
    floor: u64,
    /// No later write has had an attempt that ended.
    newest_tried: u64,
    /// The newest write when the nodes last changed. No node that is absent has a later one.
    newest_at_last_change: u64,
    /// The newest write that a client may have been told is stored.
    newest_acknowledged: u64,
    /// A denial has rejected a write since the start.
    has_rejected_denial: bool,
    has_started: bool,
    has_had_nodes: bool,
    is_paused: bool,
    /// The time of the last [`Effect::WakeAt`].
    wake_at: Duration,
    /// The advice that has been logged.
    advised: BTreeSet<&'static str>,
}

impl Group {
    /// Handles one event. The first two must be [`Event::Configured`] and [`Event::Nodes`].
    pub fn step(&mut self, now: Duration, event: Event<'_>, ledger: &dyn Ledger) -> Vec<Effect> {
        let mut step = Step {
            group: self,
            now,
            ledger,
            effects: Vec::new(),
            recorded: BTreeMap::new(),
            findings: Vec::new(),
            resumes: false,
            wake_at: Duration::MAX,
        };

        let decision = step.handle(event);
        step.settle();
        if cfg!(debug_assertions) {
            step.assert_invariants();
        }

        step.effects.extend(decision.map(Effect::Reply));
        step.effects
    }

    /// No write after this one has been answered or refused by any node.
    pub fn newest_tried(&self) -> u64 {
        self.newest_tried
    }

    fn find(&self, id: &NodeId) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.id == *id)
    }

    /// The indexes of all replicas.
    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.replicas.len()
    }

    fn outcomes(&self, sequence: u64, ledger: &dyn Ledger) -> Outcomes {
        let mut outcomes = Outcomes::new();
        ledger.outcomes(sequence, &mut |id, progress, in_flight| {
            outcomes.extend(self.find(id).map(|node| Outcome { node, progress, in_flight }));
        });
        outcomes
    }
}

/// The handling of one event.
struct Step<'a> {
    group: &'a mut Group,
    now: Duration,
    ledger: &'a dyn Ledger,
    effects: Vec<Effect>,
    /// What the ledger will show once the effects so far are carried out, by write and node.
    recorded: BTreeMap<(u64, usize), Outcome>,
    /// They are logged at the end, since their advice depends on which nodes are then in sync.
    findings: Vec<(usize, Finding)>,
    /// Whether a [`Turn`](crate::Turn) may have changed, so that the deliveries that wait must ask again.
    resumes: bool,
    /// The earliest time that a rule waits for. Each step works it out afresh.
    wake_at: Duration,
}

impl Step<'_> {
    /// Events of a node that has left are ignored.
    fn handle(&mut self, event: Event<'_>) -> Option<Decision> {
        if let Event::Made(delivery, _)
        | Event::Answered(delivery, _)
        | Event::Refused { delivery, .. }
        | Event::Unanswered(delivery) = &event
        {
            self.group.newest_tried = self.group.newest_tried.max(delivery.sequence);
        }

        let find = |id| self.group.find(id);
        match event {
            Event::Tick => self.resumes = true,
            Event::Configured(policy) => {
                self.group.policy = policy;
                self.resumes = true;
            }
            Event::Nodes(nodes) => self.observe(nodes),
            Event::Paused(is_paused) => {
                self.group.is_paused = is_paused;
                self.resumes = true;
            }
            Event::Answered(Delivery { node, sequence }, answer) => {
                return Some(self.answered(find(node)?, sequence, answer));
            }
            Event::Made(Delivery { node, sequence }, made) => self.made(find(node)?, sequence, made),
            Event::Refused { delivery: Delivery { node, sequence }, status, client_waits, is_repeatable } => {
                return self.refused(find(node)?, sequence, Refusal { status, client_waits, is_repeatable });
            }
            Event::RepeatWithheld(Delivery { node, sequence }) => {
                return self.repeat_withheld(find(node)?, sequence);
            }
            Event::Unanswered(Delivery { node, sequence }) => self.unanswered(find(node)?, sequence),
            Event::Failed { delivery: Delivery { node, sequence }, client_waits } => {
                return self.failed(find(node)?, sequence, client_waits);
            }
            Event::GaveUp(Delivery { node, sequence }) => self.gave_up(find(node)?, sequence),
            Event::Skipping(Delivery { node, sequence }) => self.skipping(find(node)?, sequence),
            Event::Rejected(sequence) => self.take_out_those_with_rejected_write(sequence),
            Event::TableFull(Delivery { node, sequence }) => {
                self.take_out(find(node)?, Finding::new(Reason::TableFull, Some(sequence)));
            }
            Event::Read { probe, is_safe: true } => self.add_probe(probe),
            // Invariant 2: it may be a link that sends an invoice.
            Event::Read { is_safe: false, .. } => {}
            Event::Suspected(node) => self.begin_probation(find(node)?),
            Event::Probed { node, round, responses } => self.probed(find(node)?, round, responses),
            Event::Healed { has_failed } => self.group.healing.ended(self.now, has_failed),
            Event::Operator(node, command) => return self.command(node, command).err().map(Decision::Deny),
            Event::LogLost { first_lost, nodes } => self.log_lost(first_lost, nodes),
        }
        None
    }

    fn settle(&mut self) {
        self.review_writes();
        self.review_returns();
        while self.advance_audit() {
            self.review_writes();
        }

        self.elect();
        self.log_findings();
        self.publish();
        self.save_sample();

        // Any event may come before the tick that was asked for, and then replaces it.
        let is_tick_due = self.group.wake_at <= self.now;
        if self.resumes || is_tick_due {
            self.effects.push(Effect::Resume);
        }
        if self.group.wake_at != self.wake_at {
            self.group.wake_at = self.wake_at;
            self.effects.push(Effect::WakeAt(self.wake_at));
        }
    }

    fn review_writes(&mut self) {
        for node in self.group.nodes() {
            self.review_failures(node);
            self.review_disputes(node);
        }
        for node in self.group.nodes() {
            self.review_doubts(node);
        }
    }

    /// Makes sure that there is a step at this time, unless it has come already.
    fn set_timer(&mut self, time: Duration) {
        if time > self.now {
            self.wake_at = self.wake_at.min(time);
        }
    }

    fn has_come_or_set_timer(&mut self, time: Duration) -> bool {
        self.set_timer(time);
        time <= self.now
    }

    /// How far each node is with a write, including what this step has decided.
    fn outcomes(&self, sequence: u64) -> Outcomes {
        let mut outcomes = self.group.outcomes(sequence, self.ledger);
        for outcome in &mut outcomes {
            if let Some(recorded) = self.recorded.get(&(sequence, outcome.node)) {
                *outcome = *recorded;
            }
        }
        outcomes
    }

    fn outcome(&self, node: usize, sequence: u64) -> Option<Outcome> {
        outcome::of_node(&self.outcomes(sequence), node)
    }

    fn reference(&self, sequence: u64, outcomes: &[Outcome]) -> Option<Reference> {
        self.group.reference(sequence, outcomes, self.ledger)
    }

    fn set_evidence(&mut self, sequence: u64, mut outcome: Outcome, evidence: Evidence) {
        // Evidence may close a dispute, so its verdict is stored first: a crash in between must not lose both.
        self.save_record(outcome.node);

        outcome.progress.evidence = evidence;
        self.recorded.insert((sequence, outcome.node), outcome);
        let node = self.group.replicas[outcome.node].id.clone();
        self.effects.push(Effect::Evidence { node, sequence, evidence });
    }

    /// Stores a node's record, if it has changed.
    fn save_record(&mut self, node: usize) {
        let replica = &mut self.group.replicas[node];
        if replica.record != replica.saved {
            replica.saved = replica.record.clone();
            self.effects.push(Effect::Record(replica.id.clone(), Box::new(replica.record.clone())));
            self.resumes = true;
        }
    }

    /// Logs advice the first time that it applies.
    fn advise(&mut self, advice: &'static str) {
        if self.group.advised.insert(advice) {
            tracing::warn!("{advice}");
        }
    }
}
