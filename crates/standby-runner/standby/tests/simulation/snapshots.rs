//! Copies that say that they are intact and are not: snapshots that were rolled back, and clones. And the opposite,
//! copies that a power cut has left in doubt.

use std::time::Duration;

use standby::{CopyMarks, Duty, Id, Integrity, Machine, Position, Record, Report, Resignation};

use crate::faults::Fault;
use crate::histories;
use crate::rules::{attach, local, machine, primary, step};
use crate::world::{Files, World};

/// A machine's disk at one moment.
struct Snapshot {
    marks: CopyMarks,
    files: Files,
    reached: Option<Position>,
}

impl World {
    fn snapshot(&self, machine: usize) -> Snapshot {
        let host = &self.hosts[machine];
        Snapshot { marks: host.marks.clone(), files: host.files.clone(), reached: host.reached }
    }

    /// The machine is not rebooted, so even a snapshot of a running copy says that it is intact.
    fn roll_back(&mut self, machine: usize, snapshot: Snapshot) {
        self.say(format_args!("{machine}: rolled back"));
        self.rolled_back.insert(snapshot.marks.copy);

        let host = &mut self.hosts[machine];
        host.runner = None;
        host.marks = snapshot.marks;
        host.synced = snapshot.files.len();
        host.files = snapshot.files;
        host.reached = snapshot.reached;
    }

    fn stop(&mut self, machine: usize) {
        self.inject(machine, Fault::Stopped);
        self.expect("the runner to stop", 10, |world| world.hosts[machine].runner.is_none());
    }
}

#[test]
fn a_machine_that_was_rolled_back_overwrites_nothing() {
    histories(|world| {
        let machine = world.any_machine();
        if world.chance(50) {
            world.stop(machine);
        }
        let snapshot = world.snapshot(machine);
        world.repair(machine);
        world.expect("three copies again", 30, World::is_whole);
        world.run_for(4);

        let first = world.any_machine();
        for other in [first, (first + 1) % 3, (first + 2) % 3] {
            if world.chance(50) {
                world.stop(other)
            } else {
                world.inject(other, Fault::Killed)
            }
            world.run_for_up_to(2);
        }

        world.roll_back(machine, snapshot);
        for other in [machine, (machine + 1) % 3, (machine + 2) % 3] {
            world.repair(other);
            world.run_for_up_to(15);
        }

        // Each response is checked against all earlier ones.
        world.expect_answer(60);
        world.expect("three copies again", 60, World::is_whole);
        assert_eq!(world.resumptions, 0);
    });
}

#[test]
fn after_a_power_cut_the_last_primary_and_one_more_machine_are_enough() {
    histories(|world| {
        world.run_for_up_to(10);
        let primary = world.primary();
        let standby = (primary + world.pick(&[1, 2])) % 3;
        (0..3).for_each(|machine| world.inject(machine, Fault::PowerCut));

        world.repair(primary);
        world.run_for_up_to(60);
        assert_eq!(world.resumptions, 0, "the primary alone is no majority");

        world.repair(standby);
        world.expect_answer(45);
        (0..3).for_each(|machine| world.repair(machine));
        world.expect("three copies again", 40, World::is_whole);
        assert_eq!(world.resumptions, 1);
    });
}

#[test]
fn an_intact_member_that_is_briefly_away_leads_after_a_power_cut_on_the_others() {
    histories(|world| {
        let spared = (world.primary() + world.pick(&[1, 2])) % 3;
        world.inject(spared, Fault::Frozen);
        for machine in [(spared + 1) % 3, (spared + 2) % 3] {
            world.inject(machine, Fault::PowerCut);
            world.repair(machine);
        }

        world.run_for_up_to(25);
        world.repair(spared);
        world.expect("three copies again", 60, World::is_whole);
        assert_eq!(world.resumptions, 0);
    });
}

#[test]
fn a_winner_that_cannot_fetch_from_a_member_that_is_ahead_yields() {
    let machine = &mut primary(&[0, 1]);
    let link = attach(machine, 1, Some(500));
    assert_eq!(step(machine, 3).links[&link], Duty::Fetch);

    machine.fetched(link);
    let plan = step(machine, 3);
    assert_eq!((plan.links[&link], plan.resign), (Duty::Wait, Some(Resignation::Behind)));
}

#[test]
fn a_clone_neither_leads_nor_follows_and_its_original_does_both() {
    let plan_after_meeting_twin = |recorded_address: &str| {
        let mut machine: Machine = machine(1, &[0, 1]);
        let copies = [(Id(0), recorded_address.to_owned())].into();
        machine.read(Record { copies, ..machine.record().unwrap().clone() });
        machine.heard(Report { address: Some("twin".into()), ..machine.report() });

        let plan = machine.step(Duration::ZERO, local(Integrity::Intact, 0), &|_| false);
        (plan.contend, plan.follow.is_some())
    };

    assert_eq!(plan_after_meeting_twin("twin"), (false, false));
    assert_eq!(plan_after_meeting_twin("0"), (true, true));
}

#[test]
fn the_floor_is_what_clients_saw_and_raising_it_leaves_the_counter() {
    let machine = &mut primary(&[0, 1]);
    let link = attach(machine, 1, Some(0));
    step(machine, 0);
    let with_address = machine.propose().unwrap();
    machine.written(with_address.clone());

    machine.heartbeat(Duration::ZERO, link, Some(5));
    machine.gate(Duration::ZERO, with_address.epoch, 4);
    assert!(!step(machine, 6).write, "it is not due yet");

    machine.hurry_floor();
    let floor = Some(Position { epoch: with_address.epoch, number: 4 });
    assert_eq!(machine.propose(), Some(Record { floor, ..with_address }));
}
