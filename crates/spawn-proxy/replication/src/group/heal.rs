//! Healing: overwrites a node that is out of sync, right after an audit, if there are [grounds](crate::grounds) to.

use std::collections::BTreeMap;
use std::time::Duration;

use common::node::NodeId;

use super::audit::Audit;
use super::{Group, Step};
use crate::comparison::Comparison;
use crate::event::Effect;
use crate::finding::{Finding, OutOfSync, Reason};
use crate::grounds::{self, Ground, Obstacle, Target};
use crate::holdings::Holdings;
use crate::lineage::Lineage;
use crate::replica::Replica;

/// The pause before each clone of one node. After these a person has to look, since copies do not help.
const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(5), Duration::from_secs(60)];
/// A node that has not needed a clone for this long starts afresh.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Healing {
    repairs: BTreeMap<NodeId, Repair>,
    /// The target of the clone under way.
    running: Option<NodeId>,
}

/// The repair of a node that needs a clone, or has had one recently.
#[derive(Debug, Default)]
struct Repair {
    /// From when on it is to be cloned; `None` while it needs no clone, or cannot have one.
    due: Option<Duration>,
    out_of_sync: Option<OutOfSync>,
    holdings: Holdings,
    lineage: Lineage,
    /// The node has answered no client after this write.
    last_served: u64,
    clones: usize,
    last_ended: Duration,
    /// Its last clone failed, which left it inactive.
    is_incomplete: bool,
    /// It was plainly empty before its last clone.
    was_empty: bool,
    /// Wrappers make its copy.
    is_wrapped: bool,
    obstacle: Option<Obstacle>,
}

impl Repair {
    /// A wrapper's copy is exact. If the node differs again, the cause is not in its data.
    fn pauses(&self) -> &'static [Duration] {
        if self.is_wrapped { &PAUSES[..1] } else { &PAUSES }
    }
}

/// What an audit means for one repair.
enum Plan {
    Clone {
        source: usize,
        ground: Ground,
    },
    /// A later audit may decide.
    Wait,
    AskPerson(Obstacle),
}

impl Healing {
    pub(super) fn ended(&mut self, now: Duration, has_failed: bool) {
        if let Some(repair) = self.running.take().and_then(|id| self.repairs.get_mut(&id)) {
            repair.last_ended = now;
            repair.is_incomplete = has_failed;
        }
    }

    /// Whether a node is inactive for a clone that is under way, or that has failed and will be tried again. It is not
    /// among the replicas, but may still have all its data.
    pub(super) fn has_inactive_target(&self) -> bool {
        let has_attempts_left = |repair: &Repair| repair.is_incomplete && repair.clones < PAUSES.len();
        self.running.is_some() || self.repairs.values().any(has_attempts_left)
    }

    /// Whether a clone to this node is planned, and nothing has spoken against it so far.
    pub(super) fn will_try_again(&self, id: &NodeId) -> bool {
        self.repairs.get(id).is_some_and(|repair| repair.due.is_some() && repair.obstacle.is_none())
    }

    /// Why this node is being healed, if it is.
    fn finding_of_running(&self, id: &NodeId) -> Option<&Finding> {
        let repair = self.repairs.get(id).filter(|_| self.running.as_ref() == Some(id))?;
        repair.out_of_sync.as_ref().map(|out_of_sync| &out_of_sync.finding)
    }

    /// Why this node is left to a person, if it is.
    pub(super) fn obstacle(&self, id: &NodeId) -> Option<Obstacle> {
        self.repairs.get(id)?.obstacle
    }
}

impl Group {
    /// Whether a copy may begin, now that its source has its last writes. `None` while one of them waits for a verdict,
    /// which the copy would not share. False if it is a healing whose source has come into question since its audit.
    pub fn may_copy(&self, from: &NodeId, to: &NodeId) -> Option<bool> {
        let source = &self.replicas[self.find(from)?];
        let is_in_question = match self.healing.finding_of_running(to) {
            Some(finding) => !source.may_be_source_against(finding),
            // After a restart, it is no longer known which clone is a healing.
            None => self.policy.heals && source.is_out_of_sync(),
        };

        // A power cut can leave doubts about the writes that it is held back from, too.
        let is_settled = source.first_doubt().is_none_or(|first| first > source.observed.last);

        if is_in_question { Some(false) } else { is_settled.then_some(true) }
    }
}

impl Step<'_> {
    /// Brings the repairs up to date. Returns the latest time at which a clone became due, if any is.
    pub(super) fn review_repairs(&mut self) -> Option<Duration> {
        // One at a time, because a source takes no writes while it is copied.
        let is_busy = self.group.healing.running.is_some()
            || self.group.replicas.iter().any(|replica| replica.observed.is_copied);
        let heals_all = self.group.policy.heals;
        let is_healed = |replica: &Replica| heals_all || replica.observed.is_wrapped;
        if !heals_all && !self.group.replicas.iter().any(is_healed) || is_busy {
            for repair in self.group.healing.repairs.values_mut() {
                repair.due = None;
                repair.obstacle = None;
            }
            return None;
        }

        let mut repairs = std::mem::take(&mut self.group.healing.repairs);
        for replica in
            self.group.replicas.iter().filter(|replica| replica.is_out_of_sync() && is_healed(replica))
        {
            repairs.entry(replica.id.clone()).or_default();
        }
        repairs.retain(|id, repair| self.review_repair(id, repair));

        let due = repairs
            .values()
            .filter_map(|repair| repair.due)
            .filter(|due| self.has_come_or_set_timer(*due))
            .max();
        self.group.healing.repairs = repairs;
        due
    }

    /// Returns whether the repair is still of interest.
    fn review_repair(&self, id: &NodeId, repair: &mut Repair) -> bool {
        let replica = self.group.find(id).map(|node| &self.group.replicas[node]);
        repair.is_incomplete &= replica.is_none();
        if let Some(replica) = replica {
            repair.is_wrapped = replica.observed.is_wrapped;
            repair.holdings = replica.record.holdings;
            repair.lineage.clone_from(&replica.record.lineage);
        }

        if let Some(out_of_sync) = replica.and_then(needs_clone) {
            if repair.out_of_sync.as_ref() != Some(out_of_sync) {
                repair.out_of_sync = Some(out_of_sync.clone());
                repair.last_served = self.group.floor.max(out_of_sync.finding.sequence.unwrap_or(0));
            }
        } else if !repair.is_incomplete {
            repair.due = None;
            repair.obstacle = None;
            return self.now < repair.last_ended + FORGOTTEN_AFTER;
        }

        match repair.pauses().get(repair.clones) {
            Some(pause) => {
                repair.due.get_or_insert(self.now.max(repair.last_ended + *pause));
            }
            None if repair.obstacle == Some(Obstacle::ClonesDoNotHelp) => {}
            None => {
                repair.obstacle = Some(Obstacle::ClonesDoNotHelp);
                tracing::error!(node = %id, clones = repair.clones, "healing gives up on the node: find out why it differs, then clone it by hand; if the nodes keep differing, run this service under standby-runner");
            }
        }
        true
    }

    /// Begins a clone that was due when this audit began, if the audit gives grounds for it.
    pub(super) fn heal(&mut self, audit: &Audit) {
        self.review_repairs();
        let is_in_question =
            |replica: &Replica| replica.is_present() && !replica.checks.differences.is_empty();
        if !audit.is_fresh(self.now) || self.group.replicas.iter().any(is_in_question) {
            return;
        }

        let mut repairs = std::mem::take(&mut self.group.healing.repairs);
        let due = repairs.iter_mut().filter(|(_, repair)| repair.due.is_some_and(|due| due <= audit.began));
        for (id, repair) in due {
            match self.plan_repair(audit, id, repair) {
                Plan::Wait => {}
                Plan::AskPerson(obstacle) => self.ask_person(id, repair, obstacle),
                Plan::Clone { source, ground } => {
                    self.begin_clone(source, id, repair, ground);
                    break;
                }
            }
        }
        self.group.healing.repairs = repairs;
    }

    fn plan_repair(&self, audit: &Audit, id: &NodeId, repair: &Repair) -> Plan {
        let replicas = &self.group.replicas;
        let Some(out_of_sync) = &repair.out_of_sync else { return Plan::Wait };
        let target = Target {
            node: self.group.find(id),
            out_of_sync,
            holdings: repair.holdings,
            lineage: &repair.lineage,
            was_empty: repair.was_empty,
        };
        if target.node.is_some_and(|target| !audit.has_reached(target)) {
            return Plan::Wait;
        }

        // A node that has yet to get the writes that the target answered may still turn out to agree with the target.
        let has_had_its_say = |node: &usize| {
            let replica = &replicas[*node];
            replica.is_clear()
                && replica.observed.applied_before > repair.last_served
                && audit.is_answered_by(*node)
        };
        let in_sync = self
            .group
            .nodes()
            .filter(|node| replicas[*node].is_present() && !replicas[*node].is_out_of_sync());
        let (mut heard, unheard): (Vec<usize>, Vec<usize>) = in_sync.partition(has_had_its_say);
        if heard.is_empty() && unheard.iter().any(|node| replicas[*node].checks.is_unvouched) {
            return Plan::AskPerson(Obstacle::NoCheckedSource);
        }

        // Among equals, the primary is the last choice, because a source takes no writes while it is copied.
        heard.sort_by_key(|node| (replicas[*node].is_unchecked(), replicas[*node].record.primary));

        let comparison = Comparison { replicas, rows: &audit.rows };
        let mut plan = Plan::Wait;
        let mut may_change = !unheard.is_empty();
        for &source in &heard {
            let peers: Vec<usize> = heard.iter().copied().filter(|peer| *peer != source).collect();
            match grounds::find(&comparison, source, &peers, target) {
                Ok(ground) if ground != Ground::SecondNodeAgrees && !unheard.is_empty() => {}
                Ok(_) if repair.is_wrapped && !replicas[source].observed.is_wrapped => {}
                Ok(ground) if self.is_ready_to_be_copied(source) => {
                    return Plan::Clone { source, ground };
                }
                Ok(_) => may_change = true,
                // That says nothing while an older node has another obstacle.
                Err(Obstacle::SourceLacksWrites) if matches!(plan, Plan::AskPerson(_)) => {}
                // That speaks of both nodes, so it includes whatever stands against the second.
                Err(_) if matches!(plan, Plan::AskPerson(Obstacle::SharedLoss)) => {}
                Err(obstacle) => plan = Plan::AskPerson(obstacle),
            }
        }
        if may_change { Plan::Wait } else { plan }
    }

    fn is_ready_to_be_copied(&self, source: usize) -> bool {
        let observed = &self.group.replicas[source].observed;
        let keeps_up = !observed.is_behind || observed.applied_before > self.group.floor;

        keeps_up && !observed.is_draining
    }

    fn begin_clone(&mut self, source: usize, id: &NodeId, repair: &mut Repair, ground: Ground) {
        // Invariant 3. Unlike the others it is checked in every build, since a crash does less harm than a wrong clone.
        let target = self.group.find(id).map(|target| &self.group.replicas[target]);
        assert!(target.is_none_or(Replica::is_out_of_sync), "healing would overwrite {id}, which is in sync");
        let is_fit = |out: &OutOfSync| self.group.replicas[source].may_be_source_against(&out.finding);
        assert!(
            repair.out_of_sync.as_ref().is_some_and(is_fit),
            "healing would copy a node that is in question"
        );

        let from = self.group.replicas[source].id.clone();
        tracing::warn!(node = %id, %from, ?ground, "healing: the node's data is overwritten with a copy");

        repair.clones += 1;
        repair.due = None;
        repair.obstacle = None;
        repair.was_empty = ground == Ground::TargetIsEmpty;
        self.group.healing.running = Some(id.clone());
        self.effects.push(Effect::Heal { from, to: id.clone() });
    }

    fn ask_person(&self, id: &NodeId, repair: &mut Repair, obstacle: Obstacle) {
        if repair.obstacle.replace(obstacle) != Some(obstacle) {
            let because = obstacle.explanation();
            tracing::warn!(node = %id, because, "healing waits for a person: `spawn-proxy status` shows the choices");
        }
    }
}

/// Why a replica is out of sync, if a clone is what it needs now.
fn needs_clone(replica: &Replica) -> Option<&OutOfSync> {
    let out_of_sync = replica.record.out_of_sync()?;
    let is_being_repaired = out_of_sync.retried_before.is_some();
    // A copy would have a full table too, and would lose step at the next such response.
    let is_curable = !matches!(out_of_sync.finding.reason, Reason::TableFull | Reason::Unlearnt);

    // The rules for wrappers refill it, with no need for grounds.
    let is_refilled = replica.observed.is_wrapped && out_of_sync.finding.reason.is_lack_of_writes();

    (replica.is_present() && !is_being_repaired && is_curable && !is_refilled).then_some(out_of_sync)
}
