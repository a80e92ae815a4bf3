//! Denials in primary mode: 401, 403, 404 and 405.
//!
//! A denial has two causes that look alike. The service may have begun the write, and used up an id, so every node must
//! get it too. Or a web server denies every request while its application is deployed, so no node must get it alone.
//! The other nodes tell them apart: they are asked one at a time, while their responses are withheld.
//!
//! | the other nodes | what follows |
//! | --- | --- |
//! | deny it alike | The client gets the denial, and the nodes are equal. |
//! | accept it | The primary is asked again, until the grace is over. |
//! | accept it, and the primary keeps to 404 or 405 | The primary is outvoted, unless as many others deny it too. |
//! | accept it, and the primary keeps to 401 or 403 | The write is rejected: no node overrules who may do what. |

use std::time::Duration;

use super::outcome::{self, Outcome};
use super::{Group, Step};
use crate::event::Decision;
use crate::probe::may_show_loss;
use crate::record::Sign;
use crate::replica::may_have_changed_data;

const NOT_FOUND: u16 = 404;
/// What the client of a write gets that no node has responded to.
const GIVEN_UP: u16 = 504;

/// Whether a response with this status may as well come from a web server whose application is being deployed.
pub fn is_denial(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 405)
}

/// Whether a denial is about the client's rights. It then comes from the service as a rule, and seldom from a deploy.
pub(super) fn is_about_rights(status: u16) -> bool {
    matches!(status, 401 | 403)
}

/// Whether a node that denies a write may have skipped an effect that it had on a node with the other status.
fn may_have_skipped_effect(denial: u16, other: u16) -> bool {
    other < 400 || may_have_changed_data(other) || !is_about_rights(denial) && other != denial
}

/// What the other nodes have made of a write that one has denied.
#[derive(Debug, Default)]
struct Opinions {
    accepting: usize,
    denying_alike: usize,
    /// The write may have had an effect on one that it did not have where it was denied. A read may have shown that.
    has_other_effect: bool,
}

impl Group {
    /// Whether the node is the primary, and the write waits for what becomes of its denial.
    pub(super) fn has_standing_denial(&self, node: usize, sequence: u64) -> bool {
        let failure = self.failure(node, sequence).filter(|failure| !failure.is_outvoted);
        let is_denied = failure.and_then(|failure| failure.status).is_some_and(is_denial);
        is_denied && self.replicas[node].record.primary && self.serves(node)
    }

    /// The node that is to be asked about a standing denial, or is at work on it.
    pub(super) fn next_to_ask(&self, now: Duration, sequence: u64, outcomes: &[Outcome]) -> Option<usize> {
        let primary = self.nodes().find(|node| self.has_standing_denial(*node, sequence))?;
        let denial = self.failure(primary, sequence)?;
        let status = denial.status?;

        // Each further node that accepts it would be lost if the denial stands.
        if is_about_rights(status) && self.opinions(primary, sequence, status, outcomes).accepting > 0 {
            return None;
        }

        let is_unheard = |outcome: &&Outcome| {
            let replica = &self.replicas[outcome.node];
            let has_responded = replica.writes.withheld.contains_key(&sequence)
                || self.failure(outcome.node, sequence).is_some();
            // A former primary may be at work on it, although it gets no more writes.
            let limit = if replica.observed.is_up { self.policy.write_timeout } else { self.policy.grace };
            let is_at_work = outcome.in_flight && !replica.is_out_of_sync() && now < denial.since + limit;

            !has_responded && (is_at_work || self.is_untried(now, sequence, outcome))
        };
        let order = |outcome: &&Outcome| {
            (!outcome.in_flight, self.replicas[outcome.node].is_second_choice(), outcome.node)
        };
        outcomes.iter().filter(is_unheard).min_by_key(order).map(|outcome| outcome.node)
    }

    fn opinions(&self, denier: usize, sequence: u64, denial: u16, outcomes: &[Outcome]) -> Opinions {
        let mut opinions = Opinions::default();
        for other in outcomes.iter().filter(|other| other.node != denier) {
            let replica = &self.replicas[other.node];
            if replica.is_out_of_sync() {
                continue;
            }

            let withheld = replica.writes.withheld.get(&sequence).copied();
            let denied = self
                .failure(other.node, sequence)
                .and_then(|failure| failure.status)
                .filter(|status| is_denial(*status));
            let status = withheld.or(denied);

            let is_silent =
                other.in_flight && status.is_none() && self.failure(other.node, sequence).is_none();

            opinions.has_other_effect |= is_silent || other.evidence().in_doubt;
            if let Some(status) = status {
                opinions.accepting += usize::from(status < 400);
                opinions.denying_alike += usize::from(status == denial);
                opinions.has_other_effect |= may_have_skipped_effect(denial, status);
            }
        }
        opinions
    }
}

impl Step<'_> {
    pub(super) fn withheld(&mut self, node: usize, sequence: u64, status: u16) {
        self.group.replicas[node].writes.withheld.insert(sequence, status);
        self.resumes = true;
    }

    /// Returns `None` if the attempt counts as failed: the write is then rejected, or sent to this node again.
    pub(super) fn denied(
        &mut self,
        sequence: u64,
        status: u16,
        denied: &Outcome,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        self.note_failure(denied.node, sequence, Some(status));

        let decision = match self.settled_status(sequence, outcomes) {
            Some(settled) => self.denied_after(settled, sequence, status, denied),
            None => self.denied_first(sequence, status, denied, outcomes),
        };

        // The node may have lost the target of the write.
        self.group.audits.is_wanted |= decision.is_none() && may_show_loss(status);
        decision
    }

    /// A node denies a write that another one has finished.
    fn denied_after(
        &mut self,
        settled: u16,
        sequence: u64,
        status: u16,
        denied: &Outcome,
    ) -> Option<Decision> {
        let is_retried = if settled < 400 && self.may_pass_for_deleted(status, denied) {
            self.is_within_grace(sequence, denied.node)
        } else {
            may_have_skipped_effect(status, settled) && self.gets_another_try(sequence, denied)
        };
        (!is_retried).then_some(Decision::Final)
    }

    /// A node denies a write that none has finished.
    fn denied_first(
        &mut self,
        sequence: u64,
        status: u16,
        denied: &Outcome,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        let node = denied.node;
        match self.group.leader(self.now, sequence, outcomes) {
            Some(leader) if leader != node => return Some(Decision::Wait),
            Some(_) if self.group.next_to_ask(self.now, sequence, outcomes).is_some() => {
                return Some(Decision::Wait);
            }
            Some(_) => {}
            // No node can decide now, as when maintenance has begun while the write was in flight.
            None if is_about_rights(status) && self.group.is_pending_at_primary(outcomes) => {
                return Some(Decision::Wait);
            }
            None => return self.retry_if_deploy(sequence, status, denied),
        }

        let opinions = self.group.opinions(node, sequence, status, outcomes);
        if opinions.has_other_effect && self.is_within_grace(sequence, node) {
            return None;
        }
        if self.is_outvoted(node, sequence, status, &opinions) {
            self.note_failure(node, sequence, Some(status)).is_outvoted = true;
            self.resumes = true;
            return Some(Decision::Wait);
        }
        if self.denial_rejects(node, sequence, status, outcomes) {
            return None;
        }

        self.retry_if_deploy(sequence, status, denied)
    }

    /// Where no other node can tell the cause of a denial, the likelier one decides.
    fn retry_if_deploy(&mut self, sequence: u64, status: u16, denied: &Outcome) -> Option<Decision> {
        let is_retried = !is_about_rights(status) && self.gets_another_try(sequence, denied);
        (!is_retried).then_some(Decision::Final)
    }

    fn is_outvoted(&self, node: usize, sequence: u64, status: u16, opinions: &Opinions) -> bool {
        self.group.has_standing_denial(node, sequence)
            && !is_about_rights(status)
            && opinions.accepting > opinions.denying_alike
    }

    /// Whether the leading node's denial ends the write, so that no further node gets it.
    pub(super) fn denial_rejects(
        &self,
        node: usize,
        sequence: u64,
        status: u16,
        outcomes: &[Outcome],
    ) -> bool {
        if self.group.next_to_ask(self.now, sequence, outcomes).is_some() {
            return false;
        }

        let opinions = self.group.opinions(node, sequence, status, outcomes);
        if opinions.accepting > 0 {
            return self.is_grace_over(sequence, node)
                && !self.is_outvoted(node, sequence, status, &opinions);
        }

        // A denial of rights stays in the log, for the nodes that could not be asked.
        !is_about_rights(status)
            && !opinions.has_other_effect
            && !self.may_any_have_applied(sequence, outcomes, node)
    }

    /// A denial stands against a node that has accepted the write, which is then out of sync. The denier may have lost
    /// the account or the resource, so healing must not copy it over that node.
    pub(super) fn suspect_overruling_denier(
        &mut self,
        node: usize,
        sequence: u64,
        status: u16,
        outcomes: &[Outcome],
    ) {
        if self.group.opinions(node, sequence, status, outcomes).accepting > 0 {
            self.group.replicas[node].record.note_sign(Sign::DeniedAlone);
            self.save_record(node);
        }
    }

    /// The status that the nodes which have yet to finish a write must match, once there is one.
    pub(super) fn settled_status(&self, sequence: u64, outcomes: &[Outcome]) -> Option<u16> {
        let of_absent_node = || self.absent_response(sequence).map(|(_, response)| response.status);
        let status = |reference: &Outcome| reference.status().unwrap_or(GIVEN_UP);
        outcome::reference(outcomes).map(status).or_else(of_absent_node)
    }

    /// A 404 to a repeated DELETE counts as agreement, but may as well come from a deploy. A power cut puts a whole
    /// backlog in doubt, which would take hours if each of its writes waited, so only a node's last doubt does.
    fn may_pass_for_deleted(&self, status: u16, denied: &Outcome) -> bool {
        let replica = &self.group.replicas[denied.node];
        let is_last_doubt = denied.evidence().in_doubt && replica.writes.doubts.len() == 1;

        status == NOT_FOUND && is_last_doubt && !denied.evidence().resent && !replica.is_out_of_sync()
    }

    /// A node that denies a write which another one may have applied is asked again, until the grace is over.
    fn gets_another_try(&mut self, sequence: u64, denied: &Outcome) -> bool {
        let replica = &self.group.replicas[denied.node];
        // A repeat may be denied because of its first attempt, and a node that differs already would only fall behind.
        let is_expected =
            denied.evidence().resent || replica.first_doubt().is_some() || replica.is_out_of_sync();
        !is_expected && self.is_within_grace(sequence, denied.node)
    }

    /// The grace begins with the first call, since the denial itself may have waited for long.
    fn is_within_grace(&mut self, sequence: u64, node: usize) -> bool {
        if let Some(failure) = self.group.replicas[node].writes.failures.get_mut(&sequence) {
            failure.retried_since.get_or_insert(self.now);
        }
        !self.is_grace_over(sequence, node)
    }

    fn is_grace_over(&self, sequence: u64, node: usize) -> bool {
        let since = self.group.failure(node, sequence).and_then(|failure| failure.retried_since);
        since.is_some_and(|since| self.now >= since + self.group.policy.grace)
    }
}
