//! A model of one block of a file that the service no longer changes, and that may rot or become unreadable.

use standby::{Dispute, Repair, Vote, vote};

use crate::faults::Fault;
use crate::histories;
use crate::links::Link;
use crate::world::World;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Block {
    #[default]
    Good,
    Rotten,
    Unreadable,
}

impl Block {
    fn read(self) -> Option<Self> {
        (self != Self::Unreadable).then_some(self)
    }
}

#[derive(Default)]
pub(crate) struct OldFile {
    pub(crate) block: Block,
    kept_aside: Vec<Block>,
    /// As the primary, this machine has found its own copy damaged.
    is_found_damaged: bool,
}

impl World {
    fn file(&mut self, at: usize) -> &mut OldFile {
        &mut self.hosts[at].disk.file
    }

    fn standbys_in_sync(&self, primary: usize) -> Vec<usize> {
        let runner = self.hosts[primary].runner.iter();
        runner.flat_map(|runner| runner.machine.in_sync()).map(|copy| copy.0 as usize % 3).collect()
    }

    /// What the refill leaves in the target's block. `None` ends the refill.
    pub(crate) fn compare_before_refill(&mut self, link: &Link) -> Option<Block> {
        let ours = self.file(link.primary).block;
        let theirs = self.file(link.standby).block;
        if ours == theirs && ours != Block::Unreadable {
            return Some(ours);
        }

        let third_copy =
            self.standbys_in_sync(link.primary).first().and_then(|at| self.file(*at).block.read());
        let repair =
            Dispute { primary: ours.read(), target: theirs.read(), third_copy, is_explained: false }.repair();
        match repair {
            Repair::Overwrite => Some(ours),
            Repair::OverwriteOutvoted | Repair::OverwriteOnceKept => {
                self.file(link.standby).kept_aside.push(theirs);
                Some(ours)
            }
            Repair::Leave | Repair::Stop => {
                self.file(link.primary).is_found_damaged = true;
                (repair == Repair::Leave).then_some(theirs)
            }
        }
    }

    /// A damaged primary tries to hand over, and forgets its position once its term is over.
    pub(crate) fn mind_damage(&mut self) {
        for host in self.hosts.iter_mut().filter(|host| host.disk.file.is_found_damaged) {
            match &mut host.runner {
                Some(runner) if runner.machine.report().leads => runner.machine.damaged(),
                runner => {
                    runner.iter_mut().for_each(|runner| runner.ring = None);
                    host.disk.file.is_found_damaged = false;
                }
            }
        }

        let mut files = self.hosts.iter().map(|host| &host.disk.file);
        let has_good = files.any(|file| file.block == Block::Good || file.kept_aside.contains(&Block::Good));
        self.require(has_good, "the last good copy to survive");
    }

    /// The comparison in the background.
    fn verify(&mut self) {
        self.compare_copies();
        self.settle();
    }

    fn compare_copies(&mut self) {
        let primary = self.primary();
        let ours = self.file(primary).block;
        let standbys = self.standbys_in_sync(primary);
        let theirs: Vec<_> = standbys.iter().map(|at| self.file(*at).block).collect();
        match vote(&ours, &theirs) {
            Vote::ForPrimary => {
                // Like a power cut, this leaves the copy doubtful and without a position.
                for (at, _) in standbys.into_iter().zip(theirs).filter(|(_, block)| *block != ours) {
                    self.crash_and_return(&[at], Fault::PowerCut);
                }
            }
            Vote::AgainstPrimary => self.file(primary).is_found_damaged = true,
            Vote::Undecided => {}
        }
    }

    fn crash_and_return(&mut self, machines: &[usize], fault: Fault) {
        machines.iter().for_each(|at| self.inject(*at, fault));
        self.run_for_up_to(3);
        machines.iter().for_each(|at| self.repair(*at));
    }

    fn settle(&mut self) {
        self.settle_within(60);
    }

    fn settle_within(&mut self, seconds: u64) {
        self.expect_answer(60);
        self.expect("three copies again", seconds, |world| {
            world.is_whole() && !world.hosts.iter().any(|host| host.disk.file.is_found_damaged)
        });
    }

    fn is_all_good(&self) -> bool {
        self.hosts.iter().all(|host| host.disk.file.block == Block::Good)
    }
}

#[test]
fn damage_on_any_one_machine_is_repaired_while_standbys_crash_in_turn() {
    histories(|world| {
        let damaged = world.any_machine();
        world.file(damaged).block = world.pick(&[Block::Rotten, Block::Unreadable]);
        for _ in 0..world.pick(&[0, 1, 3]) {
            let standby = world.pick(&world.standbys());
            let fault = world.pick(&[Fault::Killed, Fault::PowerCut]);
            world.crash_and_return(&[standby], fault);
            world.settle();
        }

        world.verify();
        world.require(world.is_all_good(), "the good version on all machines");
    });
}

#[test]
fn a_primary_that_cannot_read_a_block_is_repaired_even_if_no_standby_is_in_sync() {
    histories(|world| {
        world.file(world.primary()).block = Block::Unreadable;
        world.crash_and_return(&world.standbys(), Fault::PowerCut);
        world.settle();
        world.require(world.is_all_good(), "the good version on all machines");
    });
}

/// `mind_damage` checks it. A refill without a third copy copies the rot, and two rotten copies outvote the third.
#[test]
fn the_good_version_survives_any_faults_that_spare_the_disks() {
    histories(|world| {
        let damaged = world.any_machine();
        world.file(damaged).block = Block::Rotten;
        world.storm(&Fault::ALL[2..]);
        world.expect("three copies again", 90 + crate::LONGEST_EXCLUSION, World::is_whole);

        // A slow standby that was let back in for the quorum is still kept out when it connects again.
        world.compare_copies();
        world.settle_within(60 + crate::LONGEST_EXCLUSION);
    });
}

#[test]
fn a_primary_that_cannot_read_a_block_does_not_pass_a_stale_one_as_current() {
    let behind = Dispute { primary: None, target: Some(1), third_copy: None, is_explained: true };
    assert_eq!(behind.repair(), Repair::Stop);
}

#[test]
fn the_good_version_is_kept_when_the_majority_is_wrong() {
    histories(|world| {
        let [refilled, _] = world.standbys();
        for at in [world.primary(), refilled] {
            world.file(at).block = Block::Rotten;
        }
        world.verify();
        world.require(
            world.hosts.iter().all(|host| host.disk.file.block == Block::Rotten),
            "the majority to win",
        );
    });
}
