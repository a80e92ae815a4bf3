//! What can happen to a machine.

use rand::RngExt;
use standby::{CopyMarks, Id};

use crate::runner::Runner;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Wiped,
    PowerCut,
    Killed,
    Stopped,
    Frozen,
    CutOff,
    CutFromPeers,
    CutFromStore,
    Deaf,
    DiskFull,
    ServiceFails,
    DiskHangs,
    /// It applies changes only in one second of every four.
    Slow,
    /// Half of its writes to the store have an unknown result.
    StoreFlaky,
    /// Only groups with a floating address can have it, so it is not among [`Fault::ALL`].
    UplinkLost,
}

use Fault::*;

impl Fault {
    pub(crate) const OF_ONE_MACHINE: [Self; 13] = *Self::ALL.first_chunk().expect("there are more");
    pub(crate) const ALL: [Self; 14] = [
        Wiped,
        PowerCut,
        Killed,
        Stopped,
        Frozen,
        CutOff,
        CutFromPeers,
        CutFromStore,
        Deaf,
        DiskFull,
        ServiceFails,
        DiskHangs,
        Slow,
        StoreFlaky,
    ];
}

impl World {
    pub(crate) fn inject(&mut self, machine: usize, fault: Fault) {
        self.say(format_args!("{machine}: {fault:?}"));
        let host = &mut self.hosts[machine];
        host.faults.insert(fault);
        match fault {
            Wiped => (host.marks, host.files) = (CopyMarks::new(Id(host.marks.copy.0 + 3)), Vec::new()),
            PowerCut => {
                host.files.truncate(self.rng.random_range(host.synced..=host.files.len()));
                host.reached = if self.rng.random() { host.reached } else { host.reached_on_disk };
            }
            Killed => return self.kill_runner(machine),
            _ => return,
        }
        (host.runner, host.boot, host.synced) = (None, host.boot + 1, host.files.len());
    }

    pub(crate) fn repair(&mut self, machine: usize) {
        self.say(format_args!("{machine}: repaired"));
        self.hosts[machine].faults.clear();
        self.start(machine);
    }

    pub(crate) fn start(&mut self, machine: usize) {
        let host = &mut self.hosts[machine];
        if host.runner.is_none() {
            host.runner = Some(Runner::new(machine, host, self.now, self.rng.random()));
        }
    }

    /// Faults and repairs at any moment, and in the end none is left.
    pub(crate) fn storm(&mut self, faults: &[Fault]) {
        let pace = self.pick(&[1, 3, 8]);
        let store_uptime = self.pick(&[100, 80, 40]);
        for _ in 0..40 {
            let (machine, fault) = (self.any_machine(), self.pick(faults));
            let fault = self.pick(&[fault, fault, fault, StoreFlaky]);
            if self.chance(45) {
                self.inject(machine, fault)
            } else {
                self.repair(machine)
            }
            self.store_is_up = self.chance(store_uptime);
            self.run_for_up_to(pace);
        }
        self.store_is_up = true;
        (0..3).for_each(|machine| self.repair(machine));
    }

    pub(crate) fn suffers(&self, machine: usize, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.hosts[machine].faults.contains(fault))
    }

    pub(crate) fn is_awake(&self, machine: usize) -> bool {
        self.hosts[machine].runner.is_some() && !self.suffers(machine, &[Frozen])
    }

    pub(crate) fn delivers(&self, from: usize, to: usize) -> bool {
        self.is_awake(to)
            && !self.suffers(from, &[CutOff, CutFromPeers])
            && !self.suffers(to, &[CutOff, CutFromPeers, Deaf])
    }

    pub(crate) fn reaches_store(&self, machine: usize) -> bool {
        self.store_is_up && !self.suffers(machine, &[CutOff, CutFromStore, Deaf])
    }

    pub(crate) fn disk_responds(&self, machine: usize) -> bool {
        let stalls = self.suffers(machine, &[Slow]) && !self.now.as_secs().is_multiple_of(4);
        !stalls && !self.suffers(machine, &[DiskHangs])
    }
}
