//! How nodes get back into service: probation, the word of an operator, and healing.

use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

use super::court::Court;
use super::member::{Member, SyncState};
use super::standing::{Finding, Reason};
use crate::config::Mode;
use crate::upstream::state::NodeState;

/// A node that is further behind is not compared yet, because the other one may have to wait for it.
const MAX_LAG: Duration = Duration::from_secs(1);

/// Two nodes whose reads are to be compared.
#[derive(Debug, Clone)]
pub struct Comparison {
    /// The node that was away.
    pub node: Arc<NodeState>,
    /// The node that it is measured against.
    pub reference: Arc<NodeState>,
    /// Whether that one was away too, so that either may be the wrong one.
    pub both_unchecked: bool,
    /// Whether the node serves nobody until it is done.
    pub is_urgent: bool,
    /// The absences of both at the beginning. A later one voids the result.
    absences: [u64; 2],
}

/// What the reads of a [`Comparison`] showed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// There was nothing to ask for.
    Nothing,
    /// They agree.
    Equal,
    /// The node is wrong; with its status and that of the reference.
    NodeDiffers(Reason, u16, u16),
    /// The reference lacks something; with its status and that of the node.
    ReferenceLacks(u16, u16),
}

/// What the API shows of a node.
#[derive(Debug, Clone)]
pub struct NodeReport {
    /// Whether it is known to have the same data as the others.
    pub state: SyncState,
    /// Why it is out of sync, and since when, in milliseconds since the Unix epoch.
    pub finding: Option<(Finding, u64)>,
    /// The first write that it is in doubt about.
    pub doubt: Option<u64>,
}

/// Why a node cannot have a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleError {
    /// It is unknown or inactive.
    Inactive,
    /// The mode is `broadcast`.
    NoPrimary,
    /// It does not serve clients, or is about to stop.
    NotServing,
}

impl Court<'_> {
    /// Does what no event triggers. Call it several times a second.
    pub fn review(&mut self) {
        self.review_cases();
        let (log, floor) = (&self.judge.log, &self.judge.floor);
        let clones = log.clones();
        for member in self.members.iter_mut() {
            let (id, live) = (&member.entry.node.id, member.entry.live.clone());
            member.is_copied = clones.iter().any(|clone| clone.from.as_ref() == Some(id));
            let is_repaired = member.standing.out_of_sync.as_ref().is_some_and(|out| {
                let has_all = |before| log.queue(id).is_some_and(|queue| queue.cursor.low().0 >= before);
                out.first_wrong.is_none()
                    && out.retried_before.is_some_and(has_all)
                    && !live.has_dead_letters()
            });
            if is_repaired && member.open.is_empty() {
                tracing::info!(node = %id, "the node agrees on the writes that it got again, and is on probation");
                (member.standing.out_of_sync, member.standing.since) = (None, live.applied_before());
                member.begin_probation();
            }
            if member.standing.probation && member.is_present() {
                member.back_at.get_or_insert(floor.sequence());
            }
        }
        // A single node has nobody to differ from. The last one in sync does: it may have returned empty.
        if let [only] = &mut self.members[..] {
            only.standing.unchecked = false;
        }
        self.publish();
        let find = |live: &Arc<NodeState>| self.find_live(live).map(|at| &self.members[at]);
        floor.review(
            |live| find(live).is_some(),
            |live| find(live).is_some_and(|member| member.entry.serves_clients()),
        );
    }

    /// The nodes that have caught up after an absence, or were let in unchecked, each with its reference.
    pub fn comparisons(&self) -> Vec<Comparison> {
        let is_ready = |member: &Member| {
            member.is_present()
                && !member.is_out_of_sync()
                && member.live().lag() <= MAX_LAG
                && member.doubts.is_empty()
        };
        let comparison = |member: &Member| {
            let is_urgent = member.standing.probation;
            let has_backlog =
                is_urgent && member.back_at.is_none_or(|floor| member.live().applied_before() <= floor);
            if !(is_urgent || member.standing.unchecked) || has_backlog || !is_ready(member) {
                return None;
            }
            let others =
                self.members.iter().filter(|other| other.is_available() && !std::ptr::eq(*other, member));
            // A comparison may hold its nodes up for a moment, which clients notice least at one that is not primary.
            let reference = others
                .min_by_key(|other| (other.standing.unchecked, !is_ready(other), other.standing.primary))?;
            Some(Comparison {
                node: member.live().clone(),
                reference: reference.live().clone(),
                both_unchecked: reference.standing.unchecked,
                is_urgent,
                absences: [member.absences, reference.absences],
            })
        };
        self.members.iter().filter_map(comparison).filter(|_| self.config.takes_out).collect()
    }

    /// Acts on the result of a comparison.
    pub fn compared(&mut self, comparison: &Comparison, outcome: Outcome) {
        let Some((at, reference)) =
            self.find_live(&comparison.node).zip(self.find_live(&comparison.reference))
        else {
            return;
        };
        let both = [at, reference].map(|at| &self.members[at]);
        if both.map(|member| member.absences) != comparison.absences
            || both.iter().any(|member| member.is_out_of_sync())
        {
            return;
        }
        let finding = |reason, status, other: &NodeState, theirs| Finding {
            reason,
            sequence: None,
            status: Some(status),
            other: Some((other.id.to_string(), theirs)),
        };
        match (outcome, self.members[at].contested.take()) {
            (Outcome::ReferenceLacks(status, theirs), _) => {
                self.take_out(reference, finding(Reason::Data, status, &comparison.node, theirs));
                self.admit(at, true);
            }
            (Outcome::NodeDiffers(reason, status, theirs), _) => {
                self.take_out(at, finding(reason, status, &comparison.reference, theirs));
            }
            // Reads show no difference, so the answer that the client got stands.
            (Outcome::Nothing | Outcome::Equal, Some(contested)) => self.take_out(at, contested),
            (Outcome::Nothing, None) => self.admit(at, false),
            (Outcome::Equal, None) => {
                self.admit(at, !comparison.both_unchecked);
                // No node is left that could return with better data.
                if self.members.iter().all(|member| member.is_available() || member.is_out_of_sync()) {
                    [at, reference].into_iter().for_each(|at| self.members[at].standing.unchecked = false);
                }
            }
        }
    }

    pub(super) fn admit(&mut self, at: usize, checked: bool) {
        let member = &mut self.members[at];
        if member.standing.probation {
            tracing::info!(node = %member.entry.node.id, compared = checked, "the node is back in service");
        }
        (member.standing.probation, member.standing.unchecked, member.contested) = (false, !checked, None);
    }

    /// The nodes that serve clients, best first.
    pub fn serving(&self) -> Vec<Arc<NodeState>> {
        let serving = self.members.iter().filter(|member| member.entry.serves_clients());
        serving.map(|member| member.live().clone()).collect()
    }

    /// A node answers a read differently from the others. Without a `majority` against it, any of them may be wrong.
    pub fn suspect(&mut self, live: &NodeState, majority: bool) {
        let Some(at) = self.find_live(live).filter(|_| self.config.takes_out) else { return };
        self.members[at].begin_probation();
        if !majority {
            self.members.iter_mut().for_each(|member| member.standing.unchecked = true);
        }
    }

    /// An operator changed a node's queue. `resent_from` is the first write of a sync; `None` for dead letters
    /// that are retried.
    pub fn retried(&mut self, node: &NodeId, resent_from: Option<Sequence>) {
        let Some(at) = self.find(node) else { return };
        let member = &mut self.members[at];
        if let Some(out) = &mut member.standing.out_of_sync {
            out.first_wrong.take_if(|wrong| resent_from.is_some_and(|from| from.0 <= *wrong));
            out.retried_before = Some(self.judge.log.tail().borrow().0).filter(|_| out.first_wrong.is_none());
        }
        if resent_from.is_some() {
            self.recheck(node);
        }
    }

    /// Puts a node on probation, because an operator has dropped or resent its writes.
    pub fn recheck(&mut self, node: &NodeId) {
        if let Some(at) = self.find(node).filter(|_| self.config.takes_out) {
            self.members[at].begin_probation();
        }
    }

    /// Takes an operator's word that a node has the right data.
    ///
    /// # Errors
    /// [`RoleError::Inactive`].
    pub fn vouch(&mut self, node: &NodeId) -> Result<(), RoleError> {
        let at = self.find(node).ok_or(RoleError::Inactive)?;
        let member = &mut self.members[at];
        if member.standing.out_of_sync.take().is_some() {
            tracing::warn!(%node, "the node is in sync on the word of an operator");
            member.standing.since = member.newest.max(member.live().applied_before().saturating_sub(1)) + 1;
        }
        self.admit(at, true);
        Ok(())
    }

    /// Makes a node primary.
    ///
    /// # Errors
    /// [`RoleError`].
    pub fn make_primary(&mut self, node: &NodeId) -> Result<(), RoleError> {
        let at = self.find(node).ok_or(RoleError::Inactive)?;
        if self.config.mode != Mode::Primary {
            return Err(RoleError::NoPrimary);
        }
        if !self.members[at].entry.serves_clients() || self.members[at].is_copied {
            return Err(RoleError::NotServing);
        }
        self.make_primary_at(at);
        Ok(())
    }

    /// What is known of an active node.
    pub fn report(&self, node: &NodeId) -> Option<NodeReport> {
        let member = &self.members[self.find(node).filter(|_| self.config.takes_out)?];
        Some(NodeReport {
            state: member.sync_state(),
            finding: member.standing.out_of_sync.as_ref().map(|out| (out.finding.clone(), out.found_ms)),
            doubt: member.doubts.first().into_iter().chain(member.open.keys().next()).min().copied(),
        })
    }

    /// The node whose data may overwrite another's. Overwriting cannot be undone, so the source must agree
    /// with another node, unless the target's own fault is known.
    pub fn source_for_healing(&self, own_fault: bool) -> Option<NodeId> {
        let good = || {
            self.members
                .iter()
                .filter(|member| member.sync_state() == SyncState::InSync && member.entry.serves_clients())
        };
        let source =
            good().filter(|member| !member.is_copied).min_by_key(|member| member.standing.primary)?;
        (own_fault || good().count() >= 2).then(|| source.entry.node.id.clone())
    }

    /// The nodes that are out of sync and can be reached, each with whether its own fault is known.
    pub fn to_heal(&self) -> Vec<(NodeId, bool)> {
        let needs_it = |member: &Member| {
            let out = member
                .standing
                .out_of_sync
                .as_ref()
                .filter(|out| out.retried_before.is_none() && member.is_present())?;
            // A copy would have a full table too.
            (out.finding.reason != Reason::TableFull)
                .then(|| (member.entry.node.id.clone(), out.finding.reason.is_own_fault()))
        };
        self.members.iter().filter_map(needs_it).collect()
    }
}
