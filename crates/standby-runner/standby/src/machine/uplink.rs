//! Where the service runs while a machine has lost its uplink: its link to the subnet of a floating address (rule 7).
//!
//! A machine without it only ever gives way to one that has it. So if all have lost it, the service stays where it
//! is, and a failover works as usual.

use std::time::Duration;

use super::{Machine, Report};
use crate::ring::Position;

/// The links to a switch that restarts do not all return in the same instant.
const RETURNING_TOGETHER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Uplink {
    pub(super) is_lost: bool,
    /// It is lost, and a machine that has its own leads, or could.
    pub(super) gives_way: bool,
    /// Since when this primary has been without it, while a standby with one could take over.
    outdone_since: Option<Duration>,
}

impl Machine {
    /// Whether this machine can be reached on the subnets of all floating addresses.
    pub fn set_uplink(&mut self, is_up: bool) {
        self.uplink.is_lost = !is_up;
    }

    pub(super) fn compare_uplinks(&mut self, reaches: &dyn Fn(Position) -> bool) {
        // A winner that cannot fetch this copy's last changes would only give the lease up again.
        let lags_too_far = |peer: &Report| {
            peer.local.position.is_some_and(|theirs| Some(theirs) < self.local.position && !reaches(theirs))
        };
        let could_serve = |peer: &Report| peer.leads || peer.contends && !lags_too_far(peer);
        let has_better_peer = self.peers.values().any(|(peer, _)| !peer.uplink_is_lost && could_serve(peer));
        let has_better_successor =
            self.successors().any(|copy| self.peer(copy).is_some_and(|peer| !peer.uplink_is_lost));

        let is_outdone = self.uplink.is_lost && has_better_successor;
        self.uplink.outdone_since = is_outdone.then(|| self.uplink.outdone_since.unwrap_or(self.now));
        self.uplink.gives_way = self.uplink.is_lost && has_better_peer;
    }

    /// Whether this primary should hand over, because clients would find the service on a standby and not here.
    pub(super) fn lacks_uplink_alone(&self) -> bool {
        self.uplink.outdone_since.is_some_and(|since| self.now >= since + RETURNING_TOGETHER)
    }
}
