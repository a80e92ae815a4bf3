//! Three machines under random faults, with time, syncs and a store whose writes may land late or never.
//!
//! `MUSTER_HISTORIES` sets the number of histories of each test. `SEED=N MUSTER_HISTORIES=1` runs one and prints it.

mod damage;
mod departures;
mod disks;
mod faults;
mod links;
mod long_fills;
mod orphans;
mod pace;
mod power_cuts;
mod promises;
mod rules;
mod runner;
mod service;
mod sick_disks;
mod snapshots;
mod synced_only;
mod uplinks;
mod world;

use faults::Fault;
use world::{EXPIRY, World};

/// In seconds. A standby that was slow again and again is kept out this long.
const LONGEST_EXCLUSION: u64 = 600;

fn histories(run: impl Fn(&mut World)) {
    let seeds = testkit::seeds(500);
    let is_traced = seeds.end - seeds.start == 1;

    for seed in seeds {
        let mut world = World::new(seed, is_traced);
        world.expect("three copies at the start", 20, World::is_whole);
        run(&mut world);
    }
}

#[test]
fn the_service_outlives_the_loss_of_any_one_machine() {
    histories(|world| {
        for earlier_faults in 0..4 {
            world.run_for_up_to(3);
            let (machine, fault) = (world.any_machine(), world.pick(&Fault::OF_ONE_MACHINE));
            world.inject(machine, fault);
            let time_to_notice = if fault == Fault::DiskHangs { 15 } else { EXPIRY.as_secs() };
            world.expect_answer(time_to_notice + 6);
            world.run_for_up_to(8);
            world.repair(machine);

            // A standby that made clients wait is kept out for 15 s, and for twice as long each further time.
            // A deaf one does so too, because its heartbeats still arrive.
            let holds_the_gate = matches!(fault, Fault::Slow | Fault::DiskHangs | Fault::Deaf);
            let exclusion = if holds_the_gate { 15 << earlier_faults } else { 0 };
            world.expect("three copies again", 60 + exclusion, World::is_whole);
        }
        assert_eq!(world.resumptions, 0);
        world.require(world.hosts.iter().all(|host| host.disk.rescued.is_empty()), "nothing to be rescued");
    });
}

#[test]
fn a_switchover_reaches_its_target() {
    histories(|world| {
        world.reports_at_once = true;
        // What has changed before that still has to get around.
        world.run_for(2);

        for _ in 0..4 {
            world.run_for_up_to(3);
            let (old, new) = (world.primary(), (world.primary() + world.pick(&[1, 2])) % 3);
            let copy = world.hosts[new].marks.copy;
            world.runner(old).machine.switch_over(copy);
            world.expect("the target to lead", 5, |world| world.primary() == new);
            world.expect("three copies again", 20, World::is_whole);
        }
    });
}

#[test]
fn after_a_power_cut_on_all_the_synced_changes_are_served() {
    histories(|world| {
        world.run_for_up_to(10);
        (0..3).for_each(|machine| world.inject(machine, Fault::PowerCut));
        for machine in 0..3 {
            world.run_for_up_to(8);
            world.repair(machine);
        }
        world.expect("three copies again", 40, World::is_whole);
        assert_eq!(world.resumptions, 1);
    });
}

#[test]
fn any_faults_that_spare_the_disks_heal_without_a_person() {
    histories(|world| {
        world.storm(&Fault::ALL[2..]);
        world.expect("three copies again", 90 + LONGEST_EXCLUSION, World::is_whole);
        assert_eq!(world.resumptions, 0);
    });
}

#[test]
fn no_faults_break_the_invariant_even_if_the_lease_fails() {
    histories(|world| {
        world.lease_works = world.pick(&[true, false]);
        world.storm(&Fault::ALL);
        world.run_for_up_to(20);
    });
}
