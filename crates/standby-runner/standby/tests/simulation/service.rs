//! A service that exits, and an operator who pauses it.

use standby::{RAN_WELL, Record};

use crate::faults::Fault;
use crate::world::World;
use crate::{LONGEST_EXCLUSION, histories};

impl World {
    pub(crate) fn start_service(&mut self, at: usize, may_start: bool) {
        if !may_start {
            return;
        }

        let runner = self.runner(at);
        runner.serves = true;
        runner.machine.service_starts();
        runner.machine.service_works();

        let is_paused = runner.machine.record().is_some_and(|record| record.paused);
        let epoch = runner.plan.lead.expect("it leads");
        self.require(!is_paused, "no start during a pause");

        let is_beside_orphan = self.lease_works && epoch > self.latest_service && self.has_living_orphan();
        self.require(!is_beside_orphan, "no start beside the service of a killed runner");

        self.starts += 1;
        self.latest_service = self.latest_service.max(epoch);
    }

    /// The service exits, or fails its check.
    pub(crate) fn fail_service(&mut self, at: usize) {
        if self.chance(50) {
            self.exit_service(at);
        } else {
            self.runner(at).serves = false;
            self.runner(at).machine.service_failed();
        }
    }

    fn exit_service(&mut self, at: usize) {
        self.runner(at).serves = false;
        self.runner(at).machine.service_exited();
        self.step(at);
    }

    /// As the commands `pause` and `resume` do.
    fn set_paused(&mut self, paused: bool) {
        let record = Record { paused, ..self.record.next() };
        assert!(self.compare_and_set(self.version, &record));
    }

    fn is_service_stopped(&self) -> bool {
        self.hosts.iter().flat_map(|host| &host.runner).all(|runner| !runner.serves)
    }

    fn has_mount_and_two_successors(&self) -> bool {
        let mut runners = self.hosts.iter().flat_map(|host| &host.runner);
        runners.any(|runner| {
            runner.plan.mount && runner.plan.resign.is_none() && runner.machine.successors().count() == 2
        })
    }

    /// Lets the service exit, and says whether the primary starts it again at once.
    fn restarts_in_place(&mut self) -> bool {
        self.expect("three copies", 30, World::is_whole);
        let primary = self.primary();
        self.exit_service(primary);

        let plan = &self.runner(primary).plan;
        plan.serve && plan.resign.is_none()
    }
}

#[test]
fn a_service_that_exits_is_restarted_in_place_once_on_each_primary() {
    histories(|world| {
        world.reports_at_once = true;
        for _ in 0..3 {
            let epoch = world.record.epoch;
            assert!(world.restarts_in_place());
            world.expect("the service to run again", 1, |world| !world.is_service_stopped());
            world.expect_answer_at_once();
            assert_eq!(world.record.epoch, epoch);

            assert!(!world.restarts_in_place());
            world.expect("the service to move", 10, |world| world.record.epoch > epoch);
        }
    });
}

#[test]
fn only_a_service_that_ran_well_earns_another_restart() {
    let world = &mut World::new(0, false);
    assert!(world.restarts_in_place());
    world.run_for(RAN_WELL.as_secs() + 1);
    assert!(world.restarts_in_place());

    // This run takes as long, but never finishes starting.
    world.expect_answer(2);
    let primary = world.primary();
    world.runner(primary).machine.service_starts();
    world.run_for(RAN_WELL.as_secs() + 1);
    assert!(!world.restarts_in_place());
}

#[test]
fn a_pause_outlasts_restarts_and_failovers() {
    histories(|world| {
        world.set_paused(true);
        world.expect("the service to stop", 3, World::is_service_stopped);
        let writes = world.writes;

        world.storm(&Fault::ALL[2..]);
        world.expect(
            "mounted and mirrored files",
            90 + LONGEST_EXCLUSION,
            World::has_mount_and_two_successors,
        );
        world.require(world.record.paused && world.writes == writes, "the pause to hold");

        world.set_paused(false);
        world.expect_answer(20);
    });
}

#[test]
fn a_repaired_service_starts_as_soon_as_it_is_resumed() {
    histories(|world| {
        (0..3).for_each(|machine| world.inject(machine, Fault::ServiceFails));
        world.run_for(40);

        world.set_paused(true);
        world.expect("every member to be ready to lead", 8, World::has_mount_and_two_successors);
        world.run_for(1);

        (0..3).for_each(|machine| world.repair(machine));
        world.set_paused(false);
        world.expect_answer(3);
    });
}
