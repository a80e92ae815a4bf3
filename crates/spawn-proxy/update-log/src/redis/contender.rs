//! Decides from what a process sees, and from its own clock alone, whether the log has a leader. Pure.
//!
//! **A lease counts as expired only when this process has watched one server for a whole lease and seen no commit.**
//! No clocks of different machines are compared.

use std::time::{Duration, Instant};

use super::connection::Observation;

/// Follows the observations of one process.
#[derive(Debug)]
pub struct Contender {
    /// This process's own lease.
    lease: Duration,
    last: Option<Observed>,
    current_until: Option<Instant>,
}

#[derive(Debug)]
struct Observed {
    observation: Observation,
    /// When the reply came that first showed this commit, term and server.
    unchanged_since: Instant,
    /// When it was last asked for.
    asked: Instant,
}

impl Contender {
    /// For a process whose own terms have this lease.
    pub fn new(lease: Duration) -> Self {
        Self { lease, last: None, current_until: None }
    }

    /// The last observation.
    pub fn observation(&self) -> Option<&Observation> {
        self.last.as_ref().map(|last| &last.observation)
    }

    /// Takes an observation that was asked for and came at these times.
    pub fn see(&mut self, observation: Observation, asked: Instant, came: Instant) {
        let mut unchanged_since = came;
        let last_on_this_server = self.last.as_ref().filter(|last| last.observation.run == observation.run);

        match last_on_this_server {
            // The commit was made after the last look began, and that may be long ago.
            Some(last) if observation.position > last.observation.position => {
                self.current_until = Some(last.asked + most_of(self.lease.max(observation.lease)));
            }
            Some(last) => {
                // While Redis was unreachable, no leader could have renewed its lease. So the wait begins anew.
                let was_reachable = came < last.asked + most_of(self.lease);
                if observation.term == last.observation.term && was_reachable {
                    unchanged_since = last.unchanged_since;
                }
            }
            None => self.current_until = None,
        }

        if !observation.is_continuous {
            self.current_until = None;
        }
        self.last = Some(Observed { observation, unchanged_since, asked });
    }

    /// Until when no other server can have a leader, so that the view on this one is the newest.
    pub fn current_until(&self) -> Option<Instant> {
        self.current_until
    }

    /// Whether the process with this address may try to begin a term.
    pub fn may_lead(&self, address: u64) -> bool {
        let Some(Observed { observation, unchanged_since, asked }) = &self.last else { return false };
        is_released_to(observation, address) || *asked >= *unchanged_since + observation.lease.max(self.lease)
    }
}

/// Whether the last leader has released the lease, to this process or to any.
fn is_released_to(observation: &Observation, address: u64) -> bool {
    // On another server, a release may be older than a term that still goes on elsewhere.
    let is_released =
        observation.lease.is_zero() && (observation.is_continuous || observation.view.is_empty());
    is_released && [0, address].contains(&observation.successor)
}

/// Three quarters of a lease.
fn most_of(lease: Duration) -> Duration {
    lease / 4 * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(4);

    fn held(position: u64) -> Observation {
        Observation {
            is_continuous: true,
            term: 1,
            position,
            lease: LEASE,
            view: "view".into(),
            ..Observation::default()
        }
    }

    /// A contender after these observations, each at its second.
    fn after(start: Instant, observations: &[(u64, Observation)]) -> Contender {
        let mut contender = Contender::new(LEASE);
        for (second, observation) in observations {
            let at = start + Duration::from_secs(*second);
            contender.see(observation.clone(), at, at);
        }
        contender
    }

    #[test]
    fn a_lease_is_taken_only_after_a_whole_lease_without_a_commit_on_one_server() {
        let may_lead = |observations: &[(u64, Observation)]| after(Instant::now(), observations).may_lead(7);
        assert!(!may_lead(&[(0, held(1)), (2, held(1)), (3, held(1))]));
        assert!(may_lead(&[(0, held(1)), (2, held(1)), (4, held(1))]));
        assert!(!may_lead(&[(0, held(1)), (2, held(1)), (4, held(2))]));
        assert!(!may_lead(&[(0, held(1)), (5, held(1)), (7, held(1))]), "Redis itself was silent");
        let elsewhere =
            Observation { run: "other".into(), is_continuous: false, lease: Duration::ZERO, ..held(1) };
        assert!(!may_lead(&[(0, held(1)), (2, held(1)), (4, elsewhere.clone())]));
        assert!(may_lead(&[0, 2, 4].map(|second| (second, elsewhere.clone()))));
    }

    #[test]
    fn a_released_lease_is_for_its_successor_first() {
        let released = Observation { lease: Duration::ZERO, successor: 7, ..held(1) };
        let now = after(Instant::now(), &[(0, released.clone())]);
        assert!(now.may_lead(7) && !now.may_lead(8));
        assert!(after(Instant::now(), &[0, 2, 4].map(|second| (second, released.clone()))).may_lead(8));
    }

    #[test]
    fn a_view_is_current_for_most_of_a_lease_after_the_earliest_time_of_its_commit() {
        let start = Instant::now();
        assert_eq!(after(start, &[(0, held(1)), (1, held(1))]).current_until(), None);
        assert_eq!(after(start, &[(0, held(1)), (60, held(2))]).current_until(), Some(start + LEASE / 4 * 3));
    }
}
