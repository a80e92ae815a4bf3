//! When a runner that shuts down may go.

use std::time::Duration;

use super::{Machine, Report};

/// Machines that are shut down together get their signals within this time.
const TOGETHER: Duration = Duration::from_secs(5);

impl Machine {
    /// The runner is shutting down: it hands over, and contends no more.
    pub fn leave(&mut self) {
        self.leaving_since.get_or_insert(self.now);
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving_since.is_some()
    }

    /// Whether this standby should go on following although it is shutting down. It does so while the primary stops its
    /// service, and for a moment if the primary may be about to and could not do that without it.
    pub fn stays_for_primary(&self) -> bool {
        let (Some(record), Some(since)) = (&self.record, self.leaving_since) else { return false };
        let Some(primary) = self.peer(record.primary).filter(|peer| peer.leads) else { return false };
        if !self.is_following_member() {
            return false;
        }

        // An older report may be from before that machine got its own signal.
        let remains = |(peer, heard): &&(Report, Duration)| {
            *heard > since && (peer.leads || peer.contends && record.in_sync.contains(&peer.copy))
        };
        let remaining = self.peers.values().filter(remains).count();
        // Each machine may have a member of the store.
        let is_needed = remaining < record.min_copies || remaining * 2 <= record.copies.len();

        primary.hands_over || is_needed && self.now < since + TOGETHER
    }
}
