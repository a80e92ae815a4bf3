//! Disks that are slow, and disks that hang.

use crate::faults::Fault;
use crate::histories;
use crate::world::World;

fn is_member(world: &World, machine: usize) -> bool {
    world.record.in_sync.contains(&world.hosts[machine].marks.copy)
}

#[test]
fn a_slow_standby_is_kept_out_for_a_growing_time() {
    histories(|world| {
        let slow = (world.primary() + world.pick(&[1, 2])) % 3;
        world.inject(slow, Fault::Slow);
        world.expect("it to be dropped", 10, |world| !is_member(world, slow));

        let mut seconds_as_member = 0;
        for _ in 0..100 {
            world.run_for(1);
            seconds_as_member += u32::from(is_member(world, slow));
        }
        world.require(seconds_as_member <= 9, "it to return twice at most");

        world.repair(slow);
        world.expect("three copies again", 130, World::is_whole);
    });
}

#[test]
fn a_slow_standby_returns_at_once_when_it_is_needed_and_stays() {
    histories(|world| {
        let slow = (world.primary() + 1) % 3;
        let other = (world.primary() + 2) % 3;
        world.inject(slow, Fault::Slow);
        world.expect("it to be dropped", 10, |world| !is_member(world, slow));

        world.inject(other, Fault::Wiped);
        world.expect("it to return", 12, |world| is_member(world, slow));
        for _ in 0..5 {
            world.expect_answer(9);
        }
    });
}

#[test]
fn a_primary_stays_while_all_disks_hang() {
    histories(|world| {
        let starts = world.starts;
        (0..3).for_each(|machine| world.inject(machine, Fault::DiskHangs));
        world.run_for_up_to(40);

        (0..3).for_each(|machine| world.repair(machine));
        world.expect_answer(5);
        assert_eq!(world.starts, starts);
    });
}
