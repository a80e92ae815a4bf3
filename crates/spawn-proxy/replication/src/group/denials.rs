//! Denials in primary mode: 401, 403, 404 and 405.
//!
//! A denial has two causes that look alike. The service may have begun the write and used up an id, so every node must
//! get it. Or a web server denies every request while its application is deployed, so no other node must get it. Only
//! another node could tell which, but anybody can cause a denial, so no write waits for that. The status decides:
//!
//! - The primary's denial with one of [`Policy::rejecting_statuses`](crate::Policy) rejects the write.
//! - Any other denial is a response like all others, and every node gets the write.
//!
//! Another node holds up nobody. So if it may have skipped an effect, it is asked again until the grace is over.

use super::Step;
use super::outcome::{self, Outcome};
use crate::event::Decision;
use crate::probe::may_show_loss;
use crate::replica::may_have_changed_data;

const NOT_FOUND: u16 = 404;

/// Whether a response with this status may as well come from a web server whose application is being deployed.
pub fn is_denial(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 405)
}

impl Step<'_> {
    /// Returns `None` if the attempt counts as failed: the write is then rejected, or sent to this node again.
    pub(super) fn denied(
        &mut self,
        sequence: u64,
        status: u16,
        denied: &Outcome,
        outcomes: &[Outcome],
        client_waits: bool,
    ) -> Option<Decision> {
        let has_failed = match self.settled_status(sequence, outcomes) {
            Some(settled) => self.is_asked_again(settled, sequence, status, denied, outcomes),
            None if self.denial_rejects(status, client_waits) => {
                self.may_yet_be_rejected(sequence, denied, outcomes)
            }
            None => false,
        };
        if !has_failed {
            return Some(Decision::Final);
        }

        self.group.replicas[denied.node].note_spare_attempt(sequence);
        // The node may have lost the target of the write.
        self.group.audits.is_wanted |= may_show_loss(status);
        None
    }

    /// A client that does not wait may have got 202, and a rejection would lose its write. So every node gets that one.
    pub(super) fn denial_rejects(&self, status: u16, client_waits: bool) -> bool {
        client_waits && self.group.policy.is_rejecting(status)
    }

    /// No write is rejected that a node may have applied, since a read may have shown it. That takes a fault or a change
    /// of primary. The denier then gets the time for a deploy to end, and after that its denial goes to all nodes.
    fn may_yet_be_rejected(&mut self, sequence: u64, denied: &Outcome, outcomes: &[Outcome]) -> bool {
        let leader = self.group.leader(self.now, sequence, outcomes);
        if leader.is_some_and(|leader| leader != denied.node) {
            return true;
        }
        if self.may_another_have_applied(sequence, outcomes, denied.node) {
            return self.is_within_grace(sequence, denied.node);
        }

        let is_rejected = leader.is_some() && !denied.evidence().in_doubt;
        is_rejected || self.gets_another_try(sequence, denied)
    }

    /// A node denies a write that another one has finished with the status `settled`.
    fn is_asked_again(
        &mut self,
        settled: u16,
        sequence: u64,
        status: u16,
        denied: &Outcome,
        outcomes: &[Outcome],
    ) -> bool {
        if settled < 400 && self.may_pass_for_deleted(status, denied) {
            return self.is_within_grace_of_doubts(denied.node);
        }

        // Whatever a repeat has got, the first attempt may have had an effect.
        let is_settled_by_repeat = outcome::reference(outcomes).is_some_and(|own| own.evidence().in_doubt);
        let had_effect = settled < 400 || may_have_changed_data(settled) || is_settled_by_repeat;
        let is_deploy_likely = self.group.policy.is_rejecting(status) && status != settled;
        (had_effect || is_deploy_likely) && self.gets_another_try(sequence, denied)
    }

    /// A 404 to a repeated DELETE counts as agreement, but may as well come from a deploy.
    fn may_pass_for_deleted(&self, status: u16, denied: &Outcome) -> bool {
        let is_repeat = denied.evidence().in_doubt && !denied.evidence().resent;
        status == NOT_FOUND && is_repeat && !self.group.replicas[denied.node].is_out_of_sync()
    }

    /// A power cut puts a whole backlog in doubt, which would take hours if each of its writes had a grace of its own.
    fn is_within_grace_of_doubts(&mut self, node: usize) -> bool {
        let since = *self.group.replicas[node].writes.doubts_denied_since.get_or_insert(self.now);
        self.now < since + self.group.policy.grace
    }

    fn gets_another_try(&mut self, sequence: u64, denied: &Outcome) -> bool {
        let replica = &self.group.replicas[denied.node];
        // A repeat may be denied because of its first attempt, and a node that differs already would only fall behind.
        let is_expected =
            denied.evidence().resent || replica.first_doubt().is_some() || replica.is_out_of_sync();
        !is_expected && self.is_within_grace(sequence, denied.node)
    }

    /// The grace begins with the first call.
    fn is_within_grace(&mut self, sequence: u64, node: usize) -> bool {
        let since = *self.group.replicas[node].writes.denied_since.entry(sequence).or_insert(self.now);
        self.now < since + self.group.policy.grace
    }
}
