//! Denials: 401, 403, 404 and 405.
//!
//! A denial has two causes that look alike. The service may have begun the write and used up an id, so every node must
//! get it. Or a web server denies every request while its application is deployed, so no other node must get it. Only
//! another node could tell which, but anybody can cause a denial, so no write waits for that. The status decides:
//!
//! - The primary's denial with one of [`Policy::rejecting_statuses`](crate::Policy) rejects the write. If the write must
//!   not be rejected, the other nodes try it in turn, as after a server error.
//! - Any other denial is a response like all others, and every node gets the write.
//!
//! Another node holds up nobody. So if it may have skipped an effect, it is asked again until the grace is over.

use std::time::Duration;

use super::Step;
use super::outcome::Outcome;
use crate::event::Decision;

impl Step<'_> {
    /// A client that does not wait may have got 202, and a rejection would lose its write.
    pub(super) fn denial_rejects(&self, node: usize, sequence: u64, status: u16, client_waits: bool) -> bool {
        // The log has yet to learn that this node is no longer at work.
        let mut outcomes = self.outcomes(sequence);
        outcomes.iter_mut().filter(|own| own.node == node).for_each(|own| own.in_flight = false);

        client_waits && self.group.policy.is_rejecting(status) && !self.may_be_applied(sequence, &outcomes)
    }

    /// A node denies a write that another one has finished with the status `settled`. Returns `None` if it is asked again.
    pub(super) fn denied_after(
        &mut self,
        settled: u16,
        sequence: u64,
        status: u16,
        denied: &Outcome,
    ) -> Option<Decision> {
        let is_deploy_likely = self.group.policy.is_rejecting(status) && status != settled;
        let may_have_skipped_effect = settled < 400 || is_deploy_likely;

        // A repeat may be denied because of its first attempt, and a node that differs already would only fall behind.
        let replica = &self.group.replicas[denied.node];
        let is_expected =
            denied.evidence().resent || replica.first_doubt().is_some() || replica.is_out_of_sync();
        if is_expected || !may_have_skipped_effect {
            return Some(Decision::Final);
        }

        self.ask_again_for(self.group.policy.grace, denied.node, sequence)
    }

    /// The other nodes have had their chance at a write that must not be rejected. If none has tried it, this one gets the
    /// time for a short deploy, because its denial would cost every node that accepts the write later.
    pub(super) fn denied_first(&mut self, node: usize, sequence: u64) -> Option<Decision> {
        let is_confirmed = self.group.failures(sequence).filter(|failure| failure.may_stand()).count() > 1;
        if is_confirmed || !self.ledger.has_node_besides(&self.group.replicas[node].id) {
            return Some(Decision::Final);
        }
        self.ask_again_for(self.group.patience_with_lag(), node, sequence)
    }

    /// The time begins with the first call.
    fn ask_again_for(&mut self, time: Duration, node: usize, sequence: u64) -> Option<Decision> {
        let since = *self.group.replicas[node].writes.denied_since.entry(sequence).or_insert(self.now);
        (self.now >= since + time).then_some(Decision::Final)
    }
}
