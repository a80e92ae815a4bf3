//! Denials in primary mode: writes that a node turns away without having begun them.
//!
//! A web server denies every request for a moment while its application is deployed. If such a response counted as the
//! node's final word, one write in that moment would set the nodes apart.

use super::Step;
use super::outcome::{Outcome, reference};
use crate::event::Decision;
use crate::probe::may_show_loss;
use crate::replica::may_have_changed_data;

const NOT_FOUND: u16 = 404;

/// Whether a service that responds with this status has, as a rule, changed nothing. Other 4xx may have used up an id.
pub fn is_denial(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 405)
}

/// Whether a node that skipped this write could differ afterwards. A write that fails late may still use up an id.
fn may_have_effect(finished: &Outcome) -> bool {
    finished.is_accepted() || finished.status().is_some_and(may_have_changed_data)
}

impl Step<'_> {
    /// Returns `None` if the attempt counts as failed: the write is then rejected, or sent to this node again.
    pub(super) fn denied(
        &mut self,
        sequence: u64,
        status: u16,
        denied: &Outcome,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        let has_failed = match reference(outcomes) {
            Some(reference) if reference.is_accepted() && self.may_pass_for_deleted(status, denied) => {
                self.is_within_grace(sequence, status, denied.node)
            }
            Some(reference) => may_have_effect(reference) && self.gets_another_try(sequence, status, denied),
            None => match self.group.leader(self.now, sequence, outcomes) {
                // The role has moved while the write was in flight, so the new primary's response decides.
                Some(leader) if leader != denied.node => return Some(Decision::Wait),
                // A read may have shown the write at that node, so even a node in doubt must not decide at once.
                _ if self.is_other_at_work(sequence, outcomes, denied.node) => {
                    self.is_within_grace(sequence, status, denied.node)
                }
                // No node can decide now, as when maintenance has begun while the write was in flight.
                None => self.gets_another_try(sequence, status, denied),
                // A rejection would cost a node that may have applied the write, and a read may have shown it there.
                Some(_) if self.may_any_have_applied(sequence, outcomes, denied.node) => {
                    self.gets_another_try(sequence, status, denied)
                }
                Some(_) => true,
            },
        };

        // The other nodes will not see this write, so only an audit can show that the primary has lost its target.
        self.group.audits.is_wanted |= has_failed && may_show_loss(status);
        (!has_failed).then_some(Decision::Final)
    }

    /// A 404 to a repeated DELETE counts as agreement, but may as well come from a deploy. A power cut puts a whole
    /// backlog in doubt, which would take hours if each of its writes waited, so only a node's last doubt does.
    fn may_pass_for_deleted(&self, status: u16, denied: &Outcome) -> bool {
        let replica = &self.group.replicas[denied.node];
        let is_last_doubt = denied.evidence().in_doubt && replica.writes.doubts.len() == 1;

        status == NOT_FOUND && is_last_doubt && !denied.evidence().resent && !replica.is_out_of_sync()
    }

    /// A node that denies a write which another one may have applied is asked again, until the grace is over.
    fn gets_another_try(&mut self, sequence: u64, status: u16, denied: &Outcome) -> bool {
        let replica = &self.group.replicas[denied.node];
        // A repeat may be denied because of its first attempt, and a node that differs already would only fall behind.
        let is_expected =
            denied.evidence().resent || replica.first_doubt().is_some() || replica.is_out_of_sync();
        !is_expected && self.is_within_grace(sequence, status, denied.node)
    }

    /// Notes a denial. The grace begins with the first one, since an earlier failure of another kind may be long ago.
    fn is_within_grace(&mut self, sequence: u64, status: u16, node: usize) -> bool {
        let now = self.now;
        let last_status = self.group.failure(node, sequence).and_then(|failure| failure.status);

        let failure = self.note_failure(node, sequence, Some(status));
        if !last_status.is_some_and(is_denial) {
            failure.since = now;
        }
        now < failure.since + self.group.policy.grace
    }
}
