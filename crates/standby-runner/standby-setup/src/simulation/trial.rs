//! One run of a story: it counts the steps, and lets a mishap strike at one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Weak};

use anyhow::ensure;
use parking_lot::Mutex;

use super::world::{Machine, World};
use crate::commands::invite::Invitations;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mishap {
    /// The process is killed after the step.
    Kill,
    /// The machine boots after the step, without what was not synced below these mount points.
    PowerCut(&'static [&'static str]),
    /// The primary loses power after the step, and another machine takes over. Processes on the others go on.
    Failover,
    /// A call to the disk fails. Here reads count as steps too.
    DiskError,
}

/// Unwinds a process that a mishap has ended.
struct Ended;

pub(super) struct Trial {
    pub(super) world: Mutex<World>,
    /// The mishap that is still to come, and how many steps pass before it.
    pub(super) pending: Mutex<Option<(Mishap, usize)>>,
    /// The process of each machine's unit for invitations.
    pub(super) invitations: Mutex<BTreeMap<usize, Arc<Invitations>>>,
    /// The machines on which that process is having its turn.
    pub(super) inviting: Mutex<BTreeSet<usize>>,
    pub(super) transcript: Mutex<Vec<String>>,
}

impl Trial {
    /// Counts a step for the mishaps of a kind, and returns the one that strikes now.
    fn count_step(&self, is_of_kind: fn(Mishap) -> bool) -> Option<Mishap> {
        let mut pending = self.pending.lock();
        let (_, steps) = pending.as_mut().filter(|(mishap, _)| is_of_kind(*mishap))?;
        if *steps > 0 {
            *steps -= 1;
            return None;
        }
        pending.take().map(|(mishap, _)| mishap)
    }
}

/// `None` if a mishap has ended it.
pub(super) fn run_process<T>(work: impl FnOnce() -> T) -> Option<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => Some(result),
        Err(cause) if cause.is::<Ended>() => None,
        Err(failure) => resume_unwind(failure),
    }
}

/// A process of the installer on one machine.
#[derive(Clone)]
pub(super) struct Process {
    trial: Weak<Trial>,
    pub(super) machine: usize,
    boot: u32,
}

impl Process {
    pub(super) fn new(trial: &Arc<Trial>, machine: usize) -> Self {
        Self { trial: Arc::downgrade(trial), machine, boot: trial.world.lock().machines[machine].boots }
    }

    pub(super) fn trial(&self) -> Arc<Trial> {
        self.trial.upgrade().unwrap()
    }

    /// It ends here if its machine has lost power at a step of another process.
    pub(super) fn in_world<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        let trial = self.trial();
        let mut world = trial.world.lock();
        if world.machines[self.machine].boots != self.boot {
            resume_unwind(Box::new(Ended));
        }
        act(&mut world)
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Machine) -> T) -> T {
        self.in_world(|world| look(&world.machines[self.machine]))
    }

    pub(super) fn reach_disk(&self, path: &str) -> anyhow::Result<()> {
        let mishap = self.trial().count_step(|mishap| mishap == Mishap::DiskError);
        ensure!(mishap.is_none(), "the disk has failed at {path}");
        Ok(())
    }

    /// A step that changes this machine.
    pub(super) fn change(&self, name: &str, change: impl FnOnce(&mut Machine)) {
        self.step(name, |world| change(&mut world.machines[self.machine]));
    }

    pub(super) fn step<T>(&self, name: &str, change: impl FnOnce(&mut World) -> T) -> T {
        let trial = self.trial();
        trial.transcript.lock().push(format!("  {}: {name}", self.machine));
        let result = self.in_world(change);
        self.in_world(World::settle);
        self.in_world(World::serve_client);

        let Some(mishap) = trial.count_step(|mishap| mishap != Mishap::DiskError) else { return result };
        trial.transcript.lock().push(format!("{mishap:?}"));

        let mut world = trial.world.lock();
        if mishap == Mishap::Failover {
            world.fail_over();
            return result;
        }
        if let Mishap::PowerCut(losing) = mishap {
            world.machines[self.machine].switch_off(losing);
            world.settle();
            world.machines[self.machine].boot();
            world.settle();
        }
        world.check_nothing_is_lost();
        resume_unwind(Box::new(Ended))
    }
}
