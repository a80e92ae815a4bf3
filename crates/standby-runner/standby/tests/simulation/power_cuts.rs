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
