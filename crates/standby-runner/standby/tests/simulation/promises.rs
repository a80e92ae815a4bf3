//! Leading by the members' promises. Each response is checked against the start of a successor, in every test.

use std::time::Duration;

use standby::{Gate, Id, Integrity, Machine};

use crate::faults::Fault;
use crate::histories;
use crate::rules::{EPOCH, attach, local, machine, primary, step};
use crate::world::{EXPIRY, World};

/// One round of calls, whose responses may be late by any time.
pub(crate) struct Asking {
    epoch: u64,
    asked_at: Duration,
    missing: Vec<Id>,
    promised: Vec<Id>,
}

impl World {
    /// The daemon asks when a renewal is overdue. Safety must not depend on that, so this one also asks at random.
    pub(crate) fn collect_promises(&mut self, at: usize) {
        let now = self.now;
        let Some(mut asking) = self.runner(at).asking.take() else { return self.begin_asking(at) };

        if let Some(copy) = asking.missing.pop() {
            if self.gives_promise(at, copy, asking.epoch) {
                asking.promised.push(copy);
            }
        } else if self.chance(70) {
            let until = asking.asked_at + EXPIRY;
            return self.runner(at).machine.promised(now, asking.epoch, &asking.promised, until);
        }
        self.runner(at).asking = Some(asking);
    }

    fn begin_asking(&mut self, at: usize) {
        let Some(epoch) = self.runner(at).plan.lead else { return };
        let asks_needlessly = self.suffers(at, &[Fault::StoreFlaky]) && self.chance(5);
        let is_overdue = self.runner(at).renewed_at + EXPIRY / 2 < self.now;

        if is_overdue || asks_needlessly {
            let missing = self.runner(at).machine.promises_needed();
            self.runner(at).asking =
                Some(Asking { epoch, asked_at: self.now, missing, promised: Vec::new() });
        }
    }

    fn gives_promise(&mut self, primary: usize, copy: Id, epoch: u64) -> bool {
        let Some(member) = self.hosts.iter().position(|host| host.marks.copy == copy) else { return false };
        if member == primary {
            return true;
        }
        if !self.delivers(primary, member) || !self.delivers(member, primary) {
            return false;
        }

        // No step comes first: a runner that was frozen may get the call before it has looked at the clock.
        let now = self.now;
        let has_promised = self.runner(member).machine.promise(now, epoch).is_some();
        self.step(member);
        has_promised
    }
}

#[test]
fn the_service_runs_on_while_the_store_is_away() {
    histories(|world| {
        let starts = world.starts;
        for _ in 0..3 {
            world.store_is_up = false;
            world.run_for_up_to(30);
            world.expect_answer(3);

            world.store_is_up = true;
            world.run_for_up_to(8);
        }

        world.expect("three copies again", 10, World::is_whole);
        assert_eq!(world.starts, starts);
    });
}

#[test]
fn a_service_that_fails_while_the_store_is_away_is_restarted_in_place() {
    histories(|world| {
        let primary = world.primary();
        world.store_is_up = false;

        // Reports come at random times. Until then, the primary may be the only one that has lost the store.
        world.expect("both standbys to report that they cannot take over", 3, |world| {
            world.hosts[primary]
                .runner
                .as_ref()
                .is_some_and(|runner| runner.machine.successors().count() == 0)
        });
        world.run_for(1);

        world.inject(primary, Fault::ServiceFails);
        world.run_for_up_to(10);
        world.repair(primary);
        world.expect_answer(25);
    });
}

/// The primary alone loses the store, so the others could take the lease at any moment.
#[test]
fn two_primaries_never_both_respond_whatever_happens_to_those_that_promised() {
    use Fault::{CutFromPeers, Frozen, Killed, PowerCut, Stopped};

    histories(|world| {
        for _ in 0..4 {
            let primary = world.primary();
            let standby = (primary + world.pick(&[1, 2])) % 3;
            if world.chance(30) {
                world.inject(standby, CutFromPeers);
                world.run_for_up_to(4);
            }
            world.inject(primary, Fault::CutFromStore);
            world.run_for_up_to(10);

            for _ in 0..4 {
                let machine = world.pick(&[standby, standby, standby, (standby + 1) % 3, (standby + 2) % 3]);
                let fault = world.pick(&[CutFromPeers, Frozen, Killed, Killed, Stopped, Stopped]);
                let fault = if machine == standby && world.chance(10) { PowerCut } else { fault };
                world.inject(machine, fault);
                let longest = world.pick(&[1, 1, 7]);
                world.run_for_up_to(longest);

                world.repair(machine);
                world.inject(primary, Fault::CutFromStore);
                world.run_for_up_to(longest);
            }

            world.inject(primary, CutFromPeers);
            world.run_for_up_to(12);
            (0..3).for_each(|machine| world.repair(machine));
            world.expect("three copies again", 90, World::is_whole);
        }
    });
}

fn contends_at(machine: &mut Machine, now: Duration) -> bool {
    machine.step(now, local(Integrity::Intact, 0), &|_| false).contend
}

#[test]
fn a_promise_and_an_interrupted_run_each_bind_for_an_expiry() {
    let binders: [fn(&mut Machine); 2] =
        [|machine| assert_eq!(machine.promise(Duration::ZERO, 0), Some(EXPIRY)), Machine::may_have_promised];

    for bind in binders {
        let machine = &mut machine(1, &[0, 1]);
        bind(machine);
        assert!(!contends_at(machine, EXPIRY - Duration::from_millis(1)));
        assert!(contends_at(machine, EXPIRY));
    }
}

#[test]
fn a_machine_that_wins_the_lease_while_it_is_bound_claims_nothing() {
    let machine = &mut machine(1, &[0, 1]);
    machine.promise(Duration::ZERO, 0).unwrap();
    machine.won(EPOCH, EXPIRY);
    machine.copy_synced();
    assert_eq!(machine.propose(), None);
}

#[test]
fn nothing_is_promised_to_a_former_primary_nor_by_a_winner_nor_on_the_way_out() {
    assert_eq!(machine(1, &[0, 1]).promise(Duration::ZERO, EPOCH), None);

    let changes: [fn(&mut Machine); 2] = [|machine| machine.won(EPOCH, EXPIRY), Machine::leave];
    for change in changes {
        let machine = &mut machine(1, &[0, 1]);
        change(machine);
        assert_eq!(machine.promise(Duration::ZERO, 0), None);
    }
}

#[test]
fn only_timely_promises_of_all_members_move_the_deadline() {
    let gate_after_lease = |now, copies: &[u64]| {
        let machine = &mut primary(&[0, 1, 2]);
        let copies: Vec<Id> = copies.iter().copied().map(Id).collect();
        machine.promised(now, EPOCH, &copies, EXPIRY * 2);
        step(machine, 0);
        machine.gate(EXPIRY, EPOCH, 0)
    };

    assert_eq!(gate_after_lease(Duration::ZERO, &[0, 1, 2]), Gate::Wait);
    assert_eq!(gate_after_lease(Duration::ZERO, &[0, 1]), Gate::Closed);
    assert_eq!(gate_after_lease(EXPIRY, &[0, 1, 2]), Gate::Closed);
}

#[test]
fn a_new_lease_does_not_revive_a_term_whose_deadline_has_passed() {
    let machine = &mut primary(&[0, 1]);
    machine.renewed(EXPIRY, EXPIRY * 2);
    assert_eq!(machine.gate(EXPIRY, EPOCH, 0), Gate::Closed);
}

#[test]
fn no_copy_joins_while_the_deadline_rests_on_promises() {
    let machine = &mut primary(&[0]);
    machine.promised(Duration::ZERO, EPOCH, &[Id(0)], EXPIRY * 2);
    let link = attach(machine, 1, Some(0));
    step(machine, 0);
    machine.heartbeat(Duration::ZERO, link, Some(0));
    assert!(!step(machine, 0).write);

    machine.renewed(Duration::ZERO, EXPIRY * 2);
    assert!(machine.propose().unwrap().in_sync.contains(&Id(1)));
}
