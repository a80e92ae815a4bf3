//! Disks that fill up, and the repairs that must not make it worse.

use standby::{Duty, Id, Integrity, Local, Machine, Report, Room, may_grow};

use crate::damage::OldFile;
use crate::faults::Fault;
use crate::histories;
use crate::rules::{attach, local, primary, step};
use crate::world::{Files, World};

#[derive(Default)]
pub(crate) struct Disk {
    /// How many writes fit, if that is limited.
    capacity: Option<usize>,
    pub(crate) file: OldFile,
    pub(crate) rescued: Vec<Files>,
    /// While this is set, it has no trail, and its refill does not end.
    pub(crate) is_new: bool,
}

impl World {
    pub(crate) fn is_full(&self, at: usize) -> bool {
        let host = &self.hosts[at];
        self.suffers(at, &[Fault::DiskFull])
            || host.disk.capacity.is_some_and(|most| host.files.len() >= most)
    }

    /// Whether the service's next write on this primary succeeds.
    pub(crate) fn takes_a_write(&self, at: usize) -> bool {
        let machine = &self.hosts[at].runner.as_ref().expect("it runs").machine;
        let needed = self.links.iter().filter(|link| link.primary == at && machine.needs(link.id));
        let rooms = needed.map(|link| match self.hosts[link.standby].disk.capacity {
            Some(most) => Room { bytes: most.saturating_sub(self.hosts[at].files.len()) as u64, files: 0 },
            None => Room::UNLIMITED,
        });
        !self.is_full(at) && may_grow(Room { bytes: 1, files: 0 }, rooms, self.record.min_copies)
    }

    pub(crate) fn standbys(&self) -> [usize; 2] {
        [1, 2].map(|n| (self.primary() + n) % 3)
    }

    fn is_intact(&self, at: usize) -> bool {
        self.hosts[at].marks.integrity == Integrity::Intact
    }
}

#[test]
fn when_all_disks_fill_up_the_gate_stays_open_and_all_copies_intact() {
    histories(|world| {
        for at in 0..3 {
            let room = world.pick(&[10, 12, 14, 16]);
            world.hosts[at].disk.capacity = Some(world.hosts[world.primary()].files.len() + room);
        }
        world.run_for(10);
        world.expect("no response to be held", 5, |world| world.seen.last() == Some(&world.writes));
        world.require((0..3).all(|at| world.is_intact(at)), "three intact copies");

        (0..3).for_each(|at| world.hosts[at].disk.capacity = None);
        world.expect("three copies again", 60, World::is_whole);
    });
}

#[test]
fn members_without_room_are_not_refilled() {
    histories(|world| {
        world.expect("all to be in the set", 5, |world| world.record.in_sync.len() == 3);
        let standbys = world.standbys();
        for at in standbys {
            world.inject(at, Fault::Killed);
            world.inject(at, Fault::DiskFull);
        }
        world.run_for(3);
        for at in standbys {
            world.start(at);
            world.step(at);
        }
        world.run_for(10);
        let mut members = standbys.into_iter().filter(|at| world.record.in_sync.contains(&Id(*at as u64)));
        world.require(members.all(|at| world.is_intact(at)), "the members to stay intact");

        standbys.into_iter().for_each(|at| world.repair(at));
        world.expect("three copies again", 60, World::is_whole);
    });
}

#[test]
fn a_primary_stays_when_all_disks_fill_up_at_once() {
    histories(|world| {
        let epoch = world.record.epoch;
        let primary = world.primary();

        // The primary notices first.
        world.inject(primary, Fault::DiskFull);
        world.step(primary);
        world.standbys().into_iter().for_each(|at| world.inject(at, Fault::DiskFull));
        world.run_for(10);
        world.require(world.record.epoch == epoch, "the primary to stay");
    });
}

pub(crate) fn hear(machine: &mut Machine, copy: u64, local: Local) {
    machine.heard(Report { copy: Id(copy), local, ..machine.report() });
}

#[test]
fn an_intact_member_waits_while_another_is_partial() {
    let machine = &mut primary(&[0, 1, 2]);
    let [intact, partial] = [1, 2].map(|copy| attach(machine, copy, None));
    hear(machine, 1, local(Integrity::Intact, 0));
    hear(machine, 2, local(Integrity::Partial, 0));
    assert_eq!(step(machine, 0).links, [(intact, Duty::Wait), (partial, Duty::Refill)].into());

    machine.detach(partial);
    machine.step(standby::SILENCE * 3 / 5, local(Integrity::Intact, 0), &|_| false);
    hear(machine, 2, local(Integrity::Partial, 0));
    let mut duty = |change: fn(&mut Machine)| {
        change(machine);
        machine.step(standby::SILENCE * 4 / 5, local(Integrity::Intact, 0), &|_| false).links[&intact]
    };
    assert_eq!(duty(|_| {}), Duty::Wait);
    assert_eq!(duty(|machine| machine.unreachable(Id(2))), Duty::Refill);
}

#[test]
fn a_report_from_before_a_failed_refill_does_not_count_as_intact() {
    let machine = &mut primary(&[0, 1, 2]);
    let [first, second] = [1, 2].map(|copy| attach(machine, copy, None));
    (1..=2).for_each(|copy| hear(machine, copy, local(Integrity::Intact, 0)));
    assert_eq!(step(machine, 0).links, [(first, Duty::Refill), (second, Duty::Wait)].into());

    machine.detach(first);
    assert_eq!(step(machine, 0).links[&second], Duty::Wait);
}

#[test]
fn only_a_full_copy_outside_the_set_is_refilled_to_get_to_deletions() {
    let machine = &mut primary(&[0, 1]);
    let full = Local { has_room: false, ..local(Integrity::Intact, 0) };
    hear(machine, 1, full);
    hear(machine, 2, full);
    hear(machine, 3, local(Integrity::Intact, 0));
    assert_eq!([1, 2, 3].map(|copy| machine.is_stuck_before_deletions(Id(copy), true)), [false, true, false]);
    assert!(!machine.is_stuck_before_deletions(Id(2), false));
}
