//! The service of a killed runner, and the early release of its lease.

use std::time::Duration;

use rand::RngExt;

use crate::faults::Fault;
use crate::histories;
use crate::world::{EXPIRY, World};

/// A service whose runner was killed.
pub(crate) struct Orphan {
    token: Option<u64>,
    dies_at: Duration,
    /// When the store gets the release.
    released_at: Duration,
}

impl World {
    pub(crate) fn kill_runner(&mut self, at: usize) {
        let Some(runner) = self.hosts[at].runner.take().filter(|runner| runner.serves) else { return };

        // The guard may be frozen, or a process may outlive SIGKILL, for as long as the promise allows.
        let time_left = runner.plan.deadline.min(runner.renewed_at + EXPIRY).saturating_sub(self.now);
        let dies_at = self.now + self.now_and_then_up_to(time_left);
        let sent_at = if self.releases_without_proof { self.now } else { dies_at };
        let released_at = sent_at + self.now_and_then_up_to(EXPIRY * 2);

        self.hosts[at].orphan = Some(Orphan { token: runner.token, dies_at, released_at });
    }

    fn now_and_then_up_to(&mut self, longest: Duration) -> Duration {
        let is_late = self.has_slow_guards && self.chance(40);
        if is_late { longest.mul_f64(self.rng.random()) } else { Duration::ZERO }
    }

    pub(crate) fn release_for_killed_runners(&mut self) {
        for at in 0..3 {
            let reaches_store = self.reaches_store(at);
            let orphan = self.hosts[at].orphan.as_mut().filter(|orphan| self.now >= orphan.released_at);

            if orphan.and_then(|orphan| orphan.token.take()) == Some(self.lease.0) && reaches_store {
                self.lease.1 = self.lease.1.min(self.now);
            }
        }
    }

    pub(crate) fn has_living_orphan(&self) -> bool {
        self.hosts.iter().flat_map(|host| &host.orphan).any(|orphan| self.now < orphan.dies_at)
    }
}

fn kill_primaries(world: &mut World, seconds_until_answer: u64) {
    for _ in 0..4 {
        // A promise would keep the standbys from taking over.
        world.run_for(EXPIRY.as_secs());
        let primary = world.primary();

        world.inject(primary, Fault::Killed);
        world.expect_answer(seconds_until_answer);
        world.repair(primary);
        world.expect("three copies again", 60, World::is_whole);
    }
}

#[test]
fn a_killed_runner_costs_no_expiry() {
    histories(|world| {
        world.has_slow_guards = false;
        kill_primaries(world, EXPIRY.as_secs() - 1);
    });
}

#[test]
#[should_panic(expected = "no start beside the service of a killed runner")]
fn a_release_before_the_service_is_dead_lets_it_run_twice() {
    for seed in 0..100 {
        let world = &mut World::new(seed, false);
        world.releases_without_proof = true;
        kill_primaries(world, EXPIRY.as_secs() + 6);
    }
}
