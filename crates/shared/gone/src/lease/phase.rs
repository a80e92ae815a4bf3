//! The phases of a contender, and the deadlines of a lease that it was granted.
//!
//! ```text
//!            acquired        given up, lost           child dead
//! Waiting ─────────────▶ Held ─────────────▶ Stopping ─────────▶ Releasing ──▶ Waiting, BackingOff or Ended
//!    │                       or not renewed
//!    ╰── stopped ──▶ Cancelling ──▶ Ended, after Releasing if the pending request acquired the lease
//! ```
//!
//! **A child can be alive only in `Held` and `Stopping`, and a release is sent only in `Releasing`.** The only way out
//! of `Stopping` is the caller's report that the child is dead.

use std::time::Duration;

use super::events::End;
use super::timing::Timing;

/// A time that never comes.
pub(super) const NEVER: Duration = Duration::MAX;

/// Where a contender is in the life of a lease.
#[derive(Clone, Debug)]
pub(super) enum LeasePhase {
    /// It watches the record, and acquires the lease as soon as it may.
    Waiting,
    /// It has given up the lease, and leaves it to others for a while.
    BackingOff { until: Duration },
    /// It was told to stop while a request was pending. That request may still acquire the lease, which would then
    /// block the others for an expiry, so the contender waits for the response.
    Cancelling,
    /// It holds the lease, and the child runs.
    Held(LeaseGrant),
    /// The child is being stopped. Renewals continue, so that the child can use all of its grace period.
    Stopping {
        grant: LeaseGrant,
        /// The end of the grace period. The child is killed earlier if the lease's deadline comes first.
        kill_at: Duration,
        /// Another runner may hold the lease, so it is neither renewed nor released.
        is_lost: bool,
        after: AfterRelease,
    },
    /// The child is dead or was never started, and the store has yet to confirm the release.
    Releasing { grant: LeaseGrant, after: AfterRelease },
    /// It has stopped contending for good.
    Ended(End),
}

/// What a contender does once it no longer holds the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterRelease {
    Contend { pause: Duration },
    End,
}

impl AfterRelease {
    pub(super) const CONTEND_AT_ONCE: Self = Self::Contend { pause: Duration::ZERO };
}

/// A lease that the store granted to this contender.
#[derive(Clone, Debug)]
pub(super) struct LeaseGrant {
    pub(super) token: u64,
    /// The lease's end by the store's clock. It is sent back with the next renewal, and decides no deadline.
    pub(super) end_us: u64,
    /// When the last successful request was sent.
    ///
    /// All deadlines count from here, and not from the response. Another runner may have seen the new record and
    /// begun its wait while the response was still on its way, but not before the request was sent.
    pub(super) sent: Duration,
    /// When the next renewal is due.
    pub(super) renew_at: Duration,
}

impl LeaseGrant {
    /// The lease that was acquired by a request sent at `sent`.
    pub(super) fn new(token: u64, end_us: u64, sent: Duration, timing: &Timing) -> Self {
        Self { token, end_us, sent, renew_at: sent + timing.extend_every }
    }

    /// Moves the deadlines, after a renewal sent at `sent` has succeeded.
    pub(super) fn extend(&mut self, end_us: u64, sent: Duration, timing: &Timing) {
        self.sent = sent;
        self.end_us = end_us;
        self.renew_at = sent + timing.extend_every;
    }

    /// When the child gets SIGTERM, unless a renewal succeeds first.
    pub(super) fn stop_at(&self, timing: &Timing) -> Duration {
        self.sent + timing.stop_after()
    }

    /// When the child gets SIGKILL, unless a renewal succeeds first.
    pub(super) fn deadline(&self, timing: &Timing) -> Duration {
        self.sent + timing.kill_after()
    }

    /// When other runners may begin to take the lease over without a release.
    pub(super) fn expires_at(&self, timing: &Timing) -> Duration {
        self.sent + timing.expiry
    }

    /// Whether the deadline has passed. Nothing may extend the lease from then on: another runner may have held it in
    /// the meantime, and a store that has lost that newer lease would accept a renewal of this one.
    pub(super) fn is_past_deadline(&self, now: Duration, timing: &Timing) -> bool {
        now >= self.deadline(timing)
    }
}
