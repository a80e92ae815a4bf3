//! Healing: overwrites a node that is out of sync, right after an audit has shown that the source has the data.

use std::collections::BTreeMap;
use std::time::Duration;

use common::node::NodeId;

use super::audit::Audit;
use super::{Group, Step};
use crate::comparison::Comparison;
use crate::event::Effect;
use crate::finding::{Finding, Reason};

/// The pause after each clone of one node. After these a person has to look, since copies do not help.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];
/// A node that has not needed a clone for this long starts afresh.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Healing {
    targets: BTreeMap<NodeId, Target>,
    /// The target of the clone under way, and whether its source was suspect before.
    running: Option<(NodeId, bool)>,
}

/// A node that needs a clone, or has had one recently.
#[derive(Debug, Default)]
struct Target {
    /// From when on it is to be cloned; `None` while it needs no clone, or cannot have one.
    due: Option<Duration>,
    finding: Option<Finding>,
    clones: usize,
    last_ended: Duration,
    /// Its last clone failed, which left it inactive.
    is_incomplete: bool,
    has_warned: bool,
}

impl Healing {
    pub(super) fn ended(&mut self, now: Duration, has_failed: bool) {
        if let Some(target) = self.running.take().and_then(|(node, _)| self.targets.get_mut(&node)) {
            (target.last_ended, target.is_incomplete) = (now, has_failed);
        }
    }
}

impl Group {
    /// Whether a copy may begin, now that its source has its last writes. `None` while one of them waits for a verdict,
    /// which the copy would not share. False if it is a healing whose source has come into question since its audit.
    pub fn may_copy(&self, from: &NodeId, to: &NodeId) -> Option<bool> {
        let source = &self.replicas[self.find(from)?];
        let healing = self.healing.running.as_ref().filter(|(target, _)| target == to);
        // After a restart, it is no longer known which clone is a healing.
        let is_fit = !(self.policy.heals && source.is_out_of_sync())
            && healing.is_none_or(|(_, was_suspect)| {
                source.is_checked() && (*was_suspect || !source.record.is_suspect)
            });
        (!is_fit || source.first_doubt().is_none()).then_some(is_fit)
    }
}

impl Step<'_> {
    /// The latest time at which a clone became due, if any is.
    pub(super) fn healing_due(&mut self) -> Option<Duration> {
        // One at a time, because a source takes no writes while it is copied.
        let is_busy = self.group.healing.running.is_some()
            || self.group.replicas.iter().any(|own| own.observed.is_copied);
        if !self.group.policy.heals || is_busy {
            self.group.healing.targets.values_mut().for_each(|target| target.due = None);
            return None;
        }
        let mut targets = std::mem::take(&mut self.group.healing.targets);
        for own in self.group.replicas.iter().filter(|own| own.is_out_of_sync()) {
            targets.entry(own.id.clone()).or_default();
        }
        targets.retain(|node, target| self.review_target(node, target));
        let due = targets.values().filter_map(|target| target.due).filter(|due| self.has_come(*due)).max();
        self.group.healing.targets = targets;
        due
    }

    /// Returns whether the target is still of interest.
    fn review_target(&self, node: &NodeId, target: &mut Target) -> bool {
        let replica = self.group.find(node).map(|at| &self.group.replicas[at]);
        let out = replica.filter(|own| own.is_present()).and_then(|own| own.record.out_of_sync.as_ref());
        target.is_incomplete &= replica.is_none();
        // A copy would have a full table too.
        match out.filter(|out| out.retried_before.is_none() && out.finding.reason != Reason::TableFull) {
            Some(out) => target.finding = Some(out.finding.clone()),
            None if target.is_incomplete => {}
            None => {
                target.due = None;
                return self.now < target.last_ended + FORGOTTEN_AFTER;
            }
        }
        if let Some(pause) =
            target.clones.checked_sub(1).map_or(Some(&Duration::ZERO), |last| PAUSES.get(last))
        {
            target.due.get_or_insert(self.now.max(target.last_ended + *pause));
        } else if !std::mem::replace(&mut target.has_warned, true) {
            tracing::error!(%node, clones = target.clones, "healing gives up on the node: find out why it differs, then clone it by hand; if the nodes keep differing, run this service under standby-runner");
        }
        true
    }

    /// Begins a clone that was due when this audit began, if the audit shows that it destroys nothing.
    pub(super) fn heal(&mut self, audit: &Audit) {
        self.healing_due();
        // A clone forgets its target's answers, so the source must have those that a node with a backlog needs.
        let in_sync = self.group.replicas.iter().filter(|own| !own.is_out_of_sync());
        let first = in_sync
            .map(|own| own.first_doubt().unwrap_or(u64::MAX).min(self.ledger.cursor(&own.id)))
            .min()
            .unwrap_or(0);
        let oldest = self.outcomes(first);
        let has_oldest = |at: usize| oldest.iter().any(|own| own.at == at);
        let (replicas, Healing { targets, running }) = (&self.group.replicas, &mut self.group.healing);
        if replicas.iter().any(|own| own.is_present() && !own.checks.differences.is_empty()) {
            return;
        }
        for (node, target) in
            targets.iter_mut().filter(|(_, own)| own.due.is_some_and(|due| due <= audit.began))
        {
            let Some(finding) = &target.finding else { continue };
            let place = replicas.iter().position(|own| own.id == *node);
            if place.is_some_and(|at| !audit.has_reached(at)) {
                continue;
            }

            let is_source = |at: &usize| {
                let own = &replicas[*at];

                (has_oldest(*at) || !place.is_some_and(has_oldest))
                    && audit.is_fresh(self.now)
                    && own.is_clear()
                    && own.is_checked()
                    && !own.observed.is_draining
                    && (!own.observed.is_behind || own.observed.applied_before > self.group.floor)
                    && audit.is_answered_by(*at)
                    && Comparison { replicas, rows: &audit.rows }.may_be_copied(*at, finding, place)
            };
            let rank = |at: &usize| replicas[*at].record.primary;
            if let Some(from) = (0..replicas.len()).filter(is_source).min_by_key(rank).map(|at| &replicas[at])
            {
                tracing::warn!(%node, from = %from.id, "healing: the node's data is overwritten with a copy");
                (target.clones, target.due, target.has_warned) = (target.clones + 1, None, false);
                *running = Some((node.clone(), from.record.is_suspect));
                return self.effects.push(Effect::Heal(from.id.clone(), node.clone()));
            }
            if !std::mem::replace(&mut target.has_warned, true) {
                tracing::warn!(%node, "healing waits for a person, because nothing shows that a node in sync has all acknowledged data: compare the nodes, since this one may have more, and then clone by hand");
            }
        }
    }
}
