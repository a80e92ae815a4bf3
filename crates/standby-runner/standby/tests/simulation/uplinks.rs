//! Machines whose link to the floating address's subnet is dead, while they reach each other over another one.

use crate::faults::Fault;
use crate::world::{EXPIRY, World};
use crate::{LONGEST_EXCLUSION, histories};

/// The primary first.
fn by_role(world: &mut World) -> [usize; 3] {
    let step = world.pick(&[1, 2]);
    [0, step, 2 * step].map(|offset| (world.primary() + offset) % 3)
}

#[test]
fn a_primary_without_its_uplink_hands_over_to_the_standby_that_has_one() {
    histories(|world| {
        let [primary, cut, connected] = by_role(world);
        let starts = world.starts;
        world.inject(primary, Fault::UplinkLost);
        world.inject(cut, Fault::UplinkLost);

        world.expect("the connected standby to lead", 12, |world| world.primary() == connected);
        world.run_for(20);

        world.expect_answer_at_once();
        assert_eq!(world.starts, starts + 1);
    });
}

#[test]
fn a_standby_without_its_uplink_is_no_successor_and_takes_over_only_as_the_last() {
    histories(|world| {
        let [primary, cut, connected] = by_role(world);
        world.inject(cut, Fault::UplinkLost);
        world.run_for(2);
        assert_eq!(world.runner(primary).machine.successors().count(), 1);

        world.inject(primary, Fault::Killed);
        world.expect("a failover", EXPIRY.as_secs() + 6, |world| world.primary() != primary);
        assert_eq!(world.primary(), connected);

        world.inject(primary, Fault::UplinkLost);
        world.start(primary);
        world.run_for(20);
        world.inject(connected, Fault::Killed);
        world.expect_answer(2 * EXPIRY.as_secs() + 6);
    });
}

#[test]
fn the_service_stays_while_all_uplinks_are_lost_and_return_one_by_one() {
    histories(|world| {
        let [primary, first, second] = by_role(world);
        let starts = world.starts;
        for machine in [primary, first, second] {
            world.inject(machine, Fault::UplinkLost);
            world.run_for_up_to(1);
        }
        world.run_for(20);

        for machine in [first, second, primary] {
            world.repair(machine);
            world.run_for_up_to(2);
        }
        world.run_for(10);
        assert_eq!(world.starts, starts);
    });
}

#[test]
fn lost_uplinks_among_other_faults_lose_nothing_and_need_no_person() {
    // As often as all the others together, so that two machines lack theirs while the third has a fault.
    let sparing_the_disks = &Fault::ALL[2..];
    let faults: Vec<Fault> = sparing_the_disks.iter().flat_map(|fault| [*fault, Fault::UplinkLost]).collect();

    histories(|world| {
        world.storm(&faults);
        world.expect("three copies again", 90 + LONGEST_EXCLUSION, World::is_whole);
        assert_eq!(world.resumptions, 0);
    });
}
