//! Safeguards that random histories seldom need, or that only save time.

use std::time::Duration;

use standby::{Duty, Entry, Gate, Hello, Id, Integrity, LinkId, Local, Machine, Plan, Position, Record};
use standby::{Report, Ring, SILENCE};

use crate::world::EXPIRY;

pub(crate) const EPOCH: u64 = 2;

pub(crate) fn local(integrity: Integrity, number: u64) -> Local {
    Local { integrity, position: Some(Position { epoch: 1, number }), reached: None, has_room: true }
}

/// The machine of copy 0.
pub(crate) fn machine(primary: u64, members: &[u64]) -> Machine {
    let mut machine = Machine::new(Id(0), "0".into(), EXPIRY, local(Integrity::Intact, 0), Duration::ZERO);
    let in_sync = members.iter().copied().map(Id).collect();
    machine.read(Record { in_sync, ..Record::new(Id(9), Id(primary), 2) });
    machine
}

pub(crate) fn primary(members: &[u64]) -> Machine {
    let mut machine = machine(0, members);
    machine.won(EPOCH, EXPIRY);
    machine.copy_synced();
    let claim = machine.propose().expect("a claim");
    machine.written(claim);
    machine.begin_term();
    machine
}

pub(crate) fn attach(machine: &mut Machine, copy: u64, number: Option<u64>) -> LinkId {
    let position = number.map(|number| Position { epoch: 1, number });
    machine
        .attach(Hello {
            epoch: EPOCH,
            copy: Id(copy),
            address: copy.to_string(),
            position,
            revision: 1,
            lacks_trail: false,
            may_have_more: false,
        })
        .expect("room")
}

pub(crate) fn step(machine: &mut Machine, head: u64) -> Plan {
    machine.step(SILENCE / 2, local(Integrity::Intact, head), &|position| position.number <= head)
}

#[test]
fn a_copy_joins_once_the_gate_waits_for_it_and_it_has_what_was_released() {
    let machine = &mut primary(&[0, 1]);
    let [member, joining] = [1, 2].map(|copy| attach(machine, copy, Some(0)));
    (0..2).for_each(|_| drop(step(machine, 1)));
    machine.heartbeat(SILENCE, member, Some(3));
    assert_eq!(machine.gate(SILENCE, EPOCH, 2), Gate::Open);
    machine.heartbeat(SILENCE, joining, Some(1));
    step(machine, 3);
    assert_eq!(machine.gate(SILENCE, EPOCH, 3), Gate::Wait);
    assert!(!machine.propose().unwrap().in_sync.contains(&Id(2)));
    machine.heartbeat(SILENCE, joining, Some(2));
    assert!(machine.propose().unwrap().in_sync.contains(&Id(2)));
}

#[test]
fn the_gate_waits_for_min_copies_and_closes_at_the_deadline() {
    let machine = &mut primary(&[0]);
    step(machine, 0);
    assert_eq!(machine.gate(SILENCE, EPOCH, 0), Gate::Wait);
    assert_eq!(machine.gate(EXPIRY, EPOCH, 0), Gate::Closed);
}

#[test]
fn a_write_with_an_unknown_result_is_followed_by_another() {
    let machine = &mut primary(&[0, 1]);
    let link = attach(machine, 1, Some(0));
    step(machine, 0);
    machine.propose().unwrap();
    machine.detach(link);
    assert!(step(machine, 0).write);
}

#[test]
fn copies_are_refilled_one_at_a_time_and_members_last() {
    let machine = &mut primary(&[0, 1]);
    let [member, other] = [1, 2].map(|copy| attach(machine, copy, None));
    for _ in 0..2 {
        assert_eq!(step(machine, 0).links, [(member, Duty::Wait), (other, Duty::Refill)].into());
    }
}

#[test]
fn the_tail_of_a_member_is_fetched_before_the_service_starts() {
    let machine = &mut primary(&[0, 1]);
    let link = attach(machine, 1, Some(5));
    let plan = step(machine, 3);
    assert_eq!((plan.links[&link], plan.serve), (Duty::Fetch, false));
    machine.fetched(link);
    let plan = step(machine, 5);
    assert_eq!((plan.links[&link], plan.serve), (Duty::Stream, true));
}

#[test]
fn a_doubtful_copy_leads_only_as_the_last_primary_and_if_all_report_no_better() {
    use Integrity::{Doubtful, Intact, Partial};
    let contends = |primary, own, other: Option<Integrity>| {
        let mut machine = machine(primary, &[0, 1]);
        if let Some(other) = other {
            machine.heard(Report { copy: Id(1), local: local(other, 0), ..machine.report() });
        }
        machine.step(SILENCE, local(own, 0), &|_| false).contend
    };
    assert!(contends(0, Doubtful, Some(Doubtful)));
    assert!(!contends(1, Doubtful, Some(Doubtful)));
    assert!(!contends(0, Doubtful, Some(Intact)));
    assert!(!contends(0, Doubtful, None));
    assert!(!contends(0, Partial, Some(Doubtful)));
}

#[test]
fn a_ring_does_not_reach_the_same_number_of_another_epoch() {
    let mut ring = Ring::new(Position { epoch: 1, number: 0 }, 1000);
    ring.push(Entry { epoch: 2, change: "a".into() });
    assert_eq!([1, 2, 3].map(|epoch| ring.reaches(Position { epoch, number: 1 })), [false, true, false]);
}
