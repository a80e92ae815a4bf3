//! Kills all descendants, including those in their own process groups and sessions.

use std::collections::HashSet;

use rustix::process::{Signal, getpid};

use crate::procfs::{Process, descendants, processes, signal};

/// Maximum scans for new descendants in one round. The next round catches those that fork faster.
const MAX_SCANS: usize = 8;

/// Suspends every living descendant, and scans again until there is no new one. Then it kills them all, so that none
/// can fork or restart another meanwhile. Returns those that were alive.
pub(super) fn kill_descendants() -> Vec<i32> {
    let root = getpid().as_raw_nonzero().get();
    let mut known = HashSet::new();
    for _ in 0..MAX_SCANS {
        let all = descendants(root, &processes());
        let new: Vec<Process> =
            all.into_iter().filter(|process| process.alive() && known.insert(process.pid)).collect();
        if new.is_empty() {
            break;
        }
        for process in new {
            signal(process.pid, Signal::STOP, |now| is_descendant(root, &known, now));
        }
    }
    for pid in &known {
        signal(*pid, Signal::KILL, |now| is_descendant(root, &known, now));
    }
    known.into_iter().collect()
}

/// Sends SIGTERM to the descendants that are not in this process group.
pub(super) fn terminate_outside_group(group: i32) {
    let root = getpid().as_raw_nonzero().get();
    let living = living_descendants();
    let known: HashSet<i32> = living.iter().map(|process| process.pid).collect();

    for process in living.iter().filter(|process| process.group != group) {
        // A suspended process receives SIGTERM only when it is continued.
        for one in [Signal::TERM, Signal::CONT] {
            signal(process.pid, one, |now| is_descendant(root, &known, now));
        }
    }
}

/// All living descendants.
pub(super) fn living_descendants() -> Vec<Process> {
    let all = descendants(getpid().as_raw_nonzero().get(), &processes());
    all.into_iter().filter(Process::alive).collect()
}

/// Whether this is still a descendant: its parent is a descendant, or the guard, which adopts orphans.
fn is_descendant(root: i32, known: &HashSet<i32>, process: &Process) -> bool {
    process.parent == root || known.contains(&process.parent)
}
