//! The decisions about the service itself: when it is restarted in place, and what a pause means.

use std::time::Duration;

use super::Machine;

/// A service that has worked for this long may be restarted in place again.
pub const RAN_WELL: Duration = Duration::from_secs(60);

/// What decides whether the service is restarted in place.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    /// The epoch whose one restart has been used.
    used_in: Option<u64>,
    /// Since when the present run has worked. Its start does not count, or a service that always fails at the end
    /// of a long recovery would never move.
    works_since: Option<Duration>,
}

impl Machine {
    /// The service has finished starting.
    pub fn service_works(&mut self) {
        self.restarts.works_since.get_or_insert(self.now);
    }

    /// The runner is about to start the service.
    pub fn service_starts(&mut self) {
        self.restarts.works_since = None;
    }

    /// The service has exited by itself. The first time it is restarted in place, which is faster than a failover
    /// and keeps the caches warm. The second time it [has failed](Self::service_failed).
    pub fn service_exited(&mut self) {
        let epoch = self.lease.as_ref().map(|lease| lease.epoch);
        let ran_well = self.restarts.works_since.is_some_and(|since| self.now >= since + RAN_WELL);

        if ran_well || self.restarts.used_in != epoch {
            self.restarts.used_in = epoch;
        } else {
            self.service_failed();
        }
    }

    /// Whether an operator has paused the service. The record says so, and every primary keeps that as it is.
    pub(super) fn is_paused(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.paused)
    }

    /// A pause is for repairs, so earlier failures count no longer: every member may take over during the pause,
    /// and the service starts as soon as it ends.
    pub(super) fn forget_failures_while_paused(&mut self) {
        if self.is_paused() {
            self.service.backoff.reset();
            self.service.at = self.now;
            self.restarts = Restarts::default();
        }
    }

    pub(super) fn may_serve(&self) -> bool {
        self.may_mount() && !self.is_paused() && self.now >= self.service.at
    }
}
