//! Faults while an empty machine is being filled.

use standby::{Duty, Integrity};

use crate::disks::hear;
use crate::faults::Fault;
use crate::histories;
use crate::rules::{attach, local, primary, step};
use crate::world::World;

#[test]
fn a_short_refill_that_clients_wait_for_interrupts_a_long_one() {
    histories(|world| {
        let [new, _] = world.standbys();
        world.inject(new, Fault::Wiped);
        world.hosts[new].disk.is_new = true;
        world.repair(new);

        for _ in 0..3 {
            world.run_for(5);
            let victim = (new + world.pick(&[1, 2])) % 3;
            let fault = world.pick(&[Fault::Killed, Fault::PowerCut]);
            world.inject(victim, fault);
            world.run_for_up_to(8);
            world.repair(victim);
            world.expect_answer(15);
        }

        world.hosts[new].disk.is_new = false;
        world.expect("three copies again", 20, World::is_whole);
    });
}

#[test]
fn a_refill_that_has_failed_does_not_interrupt_again_at_once() {
    let machine = &mut primary(&[0, 1]);
    for duty in [Duty::Refill, Duty::Wait] {
        let outsider = attach(machine, 2, None);
        assert_eq!(step(machine, 0).links, [(outsider, Duty::Refill)].into());

        hear(machine, 1, local(Integrity::Doubtful, 0));
        let member = attach(machine, 1, None);
        assert_eq!(step(machine, 0).links[&member], duty);
        machine.detach(member);
    }
}

#[test]
fn no_refill_is_interrupted_while_clients_are_served() {
    let machine = &mut primary(&[0, 1, 2]);
    attach(machine, 1, Some(0));
    let outsider = attach(machine, 3, None);
    step(machine, 0);

    hear(machine, 2, local(Integrity::Doubtful, 0));
    attach(machine, 2, None);
    assert_eq!(step(machine, 0).links[&outsider], Duty::Refill);
}
