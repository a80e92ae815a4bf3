//! Power cuts that meet another fault.

use crate::faults::Fault;
use crate::histories;
use crate::world::World;

#[test]
fn a_synced_change_survives_a_failover_and_then_a_power_cut() {
    histories(|world| {
        world.run_for_up_to(3);
        let old = world.primary();
        world.inject(old, Fault::PowerCut);
        world.expect("a successor in the record", 20, |world| world.primary() != old);

        (0..3).for_each(|machine| world.inject(machine, Fault::PowerCut));
        (0..3).for_each(|machine| world.repair(machine));
        world.expect("three copies again", 60, World::is_whole);
    });
}

#[test]
fn a_member_that_a_power_cut_has_spared_rescues_what_the_others_have_lost() {
    histories(|world| {
        world.run_for_up_to(3);
        let [second, spared] = world.standbys();
        let hit = [world.primary(), second];
        let acknowledged = world.seen.clone();
        world.inject(spared, Fault::CutOff);

        // Before it returns, the others may lose power once more, or fail over.
        for _ in 0..world.pick(&[1, 2]) {
            hit.into_iter().for_each(|machine| world.inject(machine, Fault::PowerCut));
            hit.into_iter().for_each(|machine| world.repair(machine));
            world.expect_answer(45);
        }
        if world.chance(50) {
            world.inject(hit[0], Fault::Killed);
            world.repair(hit[0]);
            world.expect_answer(30);
        }

        // Its disk has had the time to write everything.
        world.hosts[spared].synced = world.hosts[spared].files.len();
        let fault = world.pick(&[Fault::CutOff, Fault::Killed, Fault::PowerCut]);
        world.inject(spared, fault);
        world.repair(spared);
        world.expect("three copies again", 60, World::is_whole);

        let is_rescued =
            matches!(&world.hosts[spared].disk.rescued[..], [files] if files.starts_with(&acknowledged));
        world.require(is_rescued, "the acknowledged writes to be rescued, once");
    });
}
