//! Copies that say that they are intact and are not: snapshots that were rolled back, and clones. And the opposite,
//! copies that a power cut has left in doubt.

use std::time::Duration;

use standby::{
    CopyMarks, Duty, Id, Integrity, Local, Machine, Position, Record, Report, Resignation, Setback,
};

use crate::faults::Fault;
use crate::rules::{attach, local, machine, primary, step};
use crate::world::{Files, World};
use crate::{LONGEST_EXCLUSION, histories};

/// A machine's disk at one moment.
struct Snapshot {
    marks: CopyMarks,
    files: Files,
    reached: Option<Position>,
}

const ENDINGS: [Fault; 3] = [Fault::Killed, Fault::PowerCut, Fault::Stopped];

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
        host.reached_on_disk = snapshot.reached;
    }

    /// As `promote` does.
    fn promote(&mut self, machine: usize) {
        let primary = self.hosts[machine].marks.copy;
        self.lease.0 += 1;
        let epoch = self.lease.0;

        let setback = Some(Setback::for_all(epoch));
        let in_sync = [primary].into();
        let record = Record { epoch, primary, in_sync, floor: None, setback, ..self.record.next() };
        assert!(self.compare_and_set(self.version, &record));
    }

    fn require_promised_writes(&self) {
        let is_kept = |write: &u64| {
            let mut versions =
                self.hosts.iter().flat_map(|host| host.disk.rescued.iter().chain([&host.files]));
            versions.any(|files| files.contains(write))
        };
        self.require(self.promised.iter().all(is_kept), "each acknowledged and synced write to be on a disk");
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
fn no_rollback_destroys_a_synced_write() {
    histories(|world| {
        world.standbys_sync_first = true;
        world.may_go_back = true;
        world.run_for(1);

        // Any state of the group, and a snapshot of any age.
        if world.chance(50) {
            world.storm(&Fault::ALL[1..]);
            world.run_for_up_to(10);
        }
        let machine = world.any_machine();
        let snapshot = world.snapshot(machine);
        let age = world.pick(&[1, 3, 20]);
        world.run_for_up_to(age);

        let common_ending = world.pick(&ENDINGS);
        for other in 0..3 {
            let own_ending = world.pick(&ENDINGS);
            let ending = world.pick(&[common_ending, common_ending, own_ending]);
            if world.chance(90) {
                world.inject(other, ending);
            }
        }
        world.run_for_up_to(2);

        world.roll_back(machine, snapshot);
        if world.chance(50) {
            world.inject(machine, Fault::PowerCut);
        }
        let first = world.any_machine();
        for other in [first, (first + 1) % 3, (first + 2) % 3] {
            world.repair(other);
            world.run_for_up_to(15);
        }

        world.run_for(60);
        if world.hosts.iter().flat_map(|host| &host.runner).all(|runner| runner.plan.lead.is_none()) {
            let has_files = |at: &usize| world.hosts[*at].marks.integrity != Integrity::Partial;
            let usable: Vec<usize> = (0..3).filter(has_files).collect();
            let chosen = world.pick(&usable);
            world.promote(chosen);
        }
        world.expect("three copies again", 90 + LONGEST_EXCLUSION, World::is_whole);
        world.require_promised_writes();
    });
}

#[test]
fn after_a_power_cut_a_last_primary_below_the_floor_does_not_resume() {
    histories(|world| {
        world.run_for(1);
        let primary = world.primary();
        let snapshot = world.snapshot(primary);
        world.run_for(6);

        (0..3).for_each(|machine| world.inject(machine, Fault::PowerCut));
        world.roll_back(primary, snapshot);
        (0..3).for_each(|machine| world.repair(machine));
        world.run_for(60);
        assert_eq!(world.resumptions, 0);
    });
}

#[test]
fn a_restart_of_the_group_leaves_a_machine_that_was_away_nothing_to_rescue() {
    histories(|world| {
        world.run_for(1);
        let [second, away] = world.standbys();
        world.inject(away, Fault::Killed);
        world.expect("it to be dropped", 10, |world| world.record.in_sync.len() == 2);

        let running = [world.primary(), second];
        for _ in 0..2 {
            running.into_iter().for_each(|machine| world.inject(machine, Fault::Killed));
            running.into_iter().for_each(|machine| world.repair(machine));
            world.expect_answer(30);
        }

        world.repair(away);
        world.expect("three copies again", 60, World::is_whole);
        world.require(world.hosts[away].disk.rescued.is_empty(), "nothing to be rescued");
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
        machine.heard(Report { address: "twin".into(), ..machine.report() });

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
    machine.heartbeat(Duration::ZERO, link, Some(0));
    let with_address = machine.propose().unwrap();
    machine.written(with_address.clone());

    machine.heartbeat(Duration::ZERO, link, Some(5));
    machine.gate(Duration::ZERO, with_address.epoch, 4);
    assert!(!step(machine, 6).write, "it is not due yet");

    machine.hurry_floor();
    let floor = Some(Position { epoch: with_address.epoch, number: 4 });
    assert_eq!(machine.propose(), Some(Record { floor, ..with_address }));
}

#[test]
fn a_copy_that_has_just_started_leaves_the_lead_to_one_that_has_come_further() {
    let contends_beside = |number, contends| {
        let mut machine = machine(0, &[0, 1]);
        let at = |number| Some(Position { epoch: 1, number });
        machine.heard(Report { copy: Id(1), reached: at(number), contends, ..machine.report() });
        machine
            .step(Duration::ZERO, Local { reached: at(5), ..local(Integrity::Intact, 5) }, &|_| false)
            .contend
    };

    assert!(!contends_beside(6, true));
    assert!(contends_beside(5, true));
    assert!(contends_beside(6, false));
}
