//! A group whose responses do not wait for the standbys. Only what the service has synced counts as seen.

use standby::{Gate, Keeps};

use crate::faults::Fault;
use crate::rules::{EPOCH, attach, primary, step};
use crate::world::{EXPIRY, World};
use crate::{LONGEST_EXCLUSION, histories};

#[test]
fn no_synced_write_is_lost_and_no_former_primary_responds() {
    histories(|world| {
        world.keeps = Keeps::Synced;
        world.storm(&Fault::ALL[2..]);
        world.expect("three copies again", 90 + LONGEST_EXCLUSION, World::is_whole);
        world.storm(&Fault::ALL);
    });
}

#[test]
fn a_response_waits_for_the_last_primarys_changes_and_without_a_quorum_for_all() {
    let machine = &mut primary(&[0, 1]);
    let link = attach(machine, 1, Some(2));
    (0..2).for_each(|_| drop(step(machine, 5)));

    assert_eq!(machine.awaited_by_response(Keeps::Synced, 9), 5);
    assert_eq!(machine.awaited_by_response(Keeps::All, 9), 9);
    machine.heartbeat(EXPIRY / 5, link, Some(5));
    assert_eq!(machine.gate(EXPIRY / 5, EPOCH, 5), Gate::Open);

    machine.detach(link);
    assert_eq!(machine.awaited_by_response(Keeps::Synced, 9), 9);
}
