//! The state machine. Each event is handled in the module of its subject, and then [`Step::settle`] draws the
//! consequences, so that no decision depends on which event came last.

mod answers;
mod audit;
mod denials;
mod election;
mod failures;
mod heal;
mod judging;
mod membership;
mod report;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::delivery::{DeliveryState, Evidence, Progress};
use common::node::NodeId;
use smallvec::SmallVec;

use crate::event::{Decision, Delivery, Effect, Event, Ledger, Policy};
use crate::finding::{Finding, Reason};
use crate::replica::Replica;
use crate::sample::Sample;
pub use denials::is_denial;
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
    /// The newest write that a client may have seen.
    floor: u64,
    /// No later write has had an attempt that ended.
    newest_tried: u64,
    /// The newest write that a client may have been told is stored.
    newest_acknowledged: u64,
    /// The last write that failed, perhaps after using up an id on some nodes, unless counters have agreed since.
    unaligned_at: Option<u64>,
    has_started: bool,
    is_paused: bool,
    wake_at: Duration,
    /// The subjects of the advice that has been logged.
    advised: BTreeSet<&'static str>,
}

/// How far the replica with this index is with a write.
#[derive(Debug, Clone, Copy)]
struct Outcome {
    at: usize,
    progress: Progress,
    in_flight: bool,
}

type Outcomes = SmallVec<[Outcome; 4]>;

impl Outcome {
    fn is(&self, state: DeliveryState) -> bool {
        self.progress.state == state
    }

    /// Whether the client got it.
    fn is_told(&self) -> bool {
        self.progress.evidence.told && !self.is(DeliveryState::Pending)
    }

    fn is_accepted(&self) -> bool {
        self.is(DeliveryState::Delivered) && self.progress.status < 400
    }
}

impl Group {
    /// Handles one event. The first two must be [`Event::Configured`] and [`Event::Nodes`].
    pub fn step(&mut self, now: Duration, event: Event<'_>, ledger: &dyn Ledger) -> Vec<Effect> {
        let (effects, recorded, resumes) = Default::default();
        let mut step = Step { group: self, now, ledger, effects, recorded, resumes, wake_at: Duration::MAX };
        let decision = step.handle(event);
        step.settle();
        step.effects.extend(decision.map(Effect::Reply));
        step.effects
    }

    /// Whether the node may have applied this pending write already.
    pub fn is_in_doubt(&self, delivery: Delivery<'_>) -> bool {
        self.find(delivery.node)
            .is_some_and(|at| self.replicas[at].writes.doubts.contains(&delivery.sequence))
    }

    /// No write after this one has been answered or refused by any node.
    pub fn newest_tried(&self) -> u64 {
        self.newest_tried
    }

    /// The targets that should exist, and are safe to read.
    pub fn probed_targets(&self) -> impl Iterator<Item = &str> {
        // What all nodes but one got late may just have expired at that one.
        self.sample
            .probes
            .iter()
            .filter(|probe| probe.delays.len() + 1 < self.replicas.len())
            .map(|probe| &*probe.target)
    }

    fn find(&self, node: &NodeId) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.id == *node)
    }

    fn outcomes(&self, sequence: u64, ledger: &dyn Ledger) -> Outcomes {
        let mut outcomes = Outcomes::new();
        ledger.outcomes(sequence, &mut |node, progress, in_flight| {
            outcomes.extend(self.find(node).map(|at| Outcome { at, progress, in_flight }));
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
    /// What the ledger will show once the effects so far are carried out, by write and replica.
    recorded: BTreeMap<(u64, usize), Outcome>,
    /// Whether a [`Turn`](crate::Turn) may have changed.
    resumes: bool,
    wake_at: Duration,
}

impl Step<'_> {
    fn handle(&mut self, event: Event<'_>) -> Option<Decision> {
        if let Event::Answered(own, _) | Event::Refused(own, _) | Event::Unanswered(own) = &event {
            self.group.newest_tried = self.group.newest_tried.max(own.sequence);
        }
        let find = |node| self.group.find(node);
        match event {
            Event::Tick => self.resumes = true,
            Event::Configured(policy) => (self.group.policy, self.resumes) = (policy, true),
            Event::Nodes(nodes) => self.observe(nodes),
            Event::Paused(is_paused) => (self.group.is_paused, self.resumes) = (is_paused, true),
            Event::Answered(own, answer) => {
                return Some(self.answered(find(own.node)?, own.sequence, answer));
            }
            Event::Refused(own, status) => return self.refused(find(own.node)?, own.sequence, status),
            Event::Unanswered(own) => self.unanswered(find(own.node)?, own.sequence),
            Event::Failed(own, client_waits) => {
                return self.failed(find(own.node)?, own.sequence, client_waits);
            }
            Event::GaveUp(own) => self.gave_up(find(own.node)?, own.sequence),
            Event::Rejected(sequence) => self.rejected(sequence),
            Event::TableFull(own) => {
                self.take_out(find(own.node)?, Finding::new(Reason::TableFull, Some(own.sequence)))
            }
            Event::Read(probe, true) => self.add_probe(probe),
            Event::Read(_, false) => {}
            Event::Suspected(node) => self.begin_probation(find(node)?),
            Event::Probed(node, round, seen) => self.probed(find(node)?, round, seen),
            Event::Healed(has_failed) => self.group.healing.ended(self.now, has_failed),
            Event::Operator(node, command) => return self.command(node, command).err().map(Decision::Deny),
            Event::LogLost(first, known) => self.log_lost(first, known),
        }
        None
    }

    fn settle(&mut self) {
        self.admit_if_alone();
        self.review_writes();
        self.review_returns();
        while self.advance_audit() {
            self.review_writes();
        }
        self.admit_if_alone();
        self.elect();
        self.publish();
        self.save_sample();
        // Any event may come before the tick that was asked for, and then replaces it.
        if self.resumes || self.group.wake_at <= self.now {
            self.effects.push(Effect::Resume);
        }
        if std::mem::replace(&mut self.group.wake_at, self.wake_at) != self.wake_at {
            self.effects.push(Effect::WakeAt(self.wake_at));
        }
    }

    /// Whether this time has come. If not, there will be a step when it does.
    fn has_come(&mut self, time: Duration) -> bool {
        if time > self.now {
            self.wake_at = self.wake_at.min(time);
        }
        time <= self.now
    }

    fn outcomes(&self, sequence: u64) -> Outcomes {
        let mut outcomes = self.group.outcomes(sequence, self.ledger);
        for own in &mut outcomes {
            *own = *self.recorded.get(&(sequence, own.at)).unwrap_or(own);
        }
        outcomes
    }

    fn outcome(&self, at: usize, sequence: u64) -> Option<Outcome> {
        self.outcomes(sequence).into_iter().find(|own| own.at == at)
    }

    fn set_evidence(&mut self, sequence: u64, mut own: Outcome, evidence: Evidence) {
        // Evidence may close a case, so its verdict is stored first: a crash in between must not lose both.
        self.save_record(own.at);
        own.progress.evidence = evidence;
        self.recorded.insert((sequence, own.at), own);
        self.effects.push(Effect::Evidence(self.group.replicas[own.at].id.clone(), sequence, evidence));
    }

    /// Logs advice the first time that it applies.
    fn advise(&mut self, advice: &'static str) {
        if self.group.advised.insert(advice) {
            tracing::warn!("{advice}");
        }
    }
}
