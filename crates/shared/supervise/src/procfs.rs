//! Processes and their parents, read from `/proc`.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Read;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// Ids that are reused while a chain of parents is read could make it a cycle.
const MOST_GENERATIONS: usize = 1000;
/// More than the fields of `/proc/PID/stat` that we use can take.
const STAT_BYTES: usize = 1024;

/// The fields of `/proc/PID/stat` for one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) parent: i32,
    pub(crate) group: i32,
    pub(crate) session: i32,
    state: u8,
    threads: u32,
}

impl Process {
    /// Whether any of its threads is alive. A main thread that ended before the others looks like a zombie.
    pub(crate) fn alive(&self) -> bool {
        !matches!(self.state, b'Z' | b'X') || self.threads > 1
    }
}

/// All visible processes. Not a snapshot: a process that starts or ends meanwhile may be missed.
pub(crate) fn processes() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(process).collect()
}

/// One process, while it exists.
pub(crate) fn process(pid: i32) -> Option<Process> {
    // The kernel takes no memory lock for this file, so only a process stuck inside exec blocks the reader.
    let mut file = File::open(format!("/proc/{pid}/stat")).ok()?;

    // One call returns the whole line. `fs::read` would make six, since the file has no size, and a runner looks up
    // all ancestors of each process that opens a file.
    let mut stat = [0; STAT_BYTES];
    let length = file.read(&mut stat).ok()?;
    parse(pid, &stat[..length])
}

/// The name in the second field can contain anything, even parentheses and spaces, so fields are counted from
/// its last closing parenthesis.
fn parse(pid: i32, stat: &[u8]) -> Option<Process> {
    let name_ends = stat.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(&stat[name_ends + 1..]).ok()?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().take(18).collect();
    let number = |at: usize| fields.get(at)?.parse().ok();
    Some(Process {
        pid,
        state: *fields.first()?.as_bytes().first()?,
        parent: number(1)?,
        group: number(2)?,
        session: number(3)?,
        threads: u32::try_from(number(17)?).ok()?,
    })
}

/// The descendants of `root` in this list, parents before their children.
pub(crate) fn descendants(root: i32, list: &[Process]) -> Vec<Process> {
    let mut found: Vec<Process> = Vec::new();
    let mut known = HashSet::from([root]);
    let mut next = 0;
    let mut parent = root;
    loop {
        // Real parents form no cycle, but this list is not a snapshot and can have one.
        found.extend(list.iter().filter(|process| process.parent == parent && known.insert(process.pid)));
        let Some(process) = found.get(next) else { return found };
        parent = process.pid;
        next += 1;
    }
}

/// The ids of the processes below this one, such as a [guard](crate::Child::guard_pid). It may block.
pub fn descendants_of(pid: i32) -> Vec<i32> {
    descendants(pid, &processes()).iter().map(|process| process.pid).collect()
}

/// Whether a process is below this one. Cheaper than [`descendants_of`], but it may block too.
pub fn is_descendant_of(pid: i32, ancestor: i32) -> bool {
    let parent_of = |pid: &i32| process(*pid).map(|process| process.parent);
    std::iter::successors(parent_of(&pid), parent_of).take(MOST_GENERATIONS).any(|parent| parent == ancestor)
}

/// Sends a signal to the process that has this id now, if `still` holds for it. False when it was not sent.
///
/// A pidfd is opened before the check, so the signal never hits another process that got the same id.
pub(crate) fn signal(pid: i32, signal: Signal, still: impl FnOnce(&Process) -> bool) -> bool {
    let Some(held) = Pid::from_raw(pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok()) else {
        return false;
    };
    process(pid).is_some_and(|process| still(&process)) && pidfd_send_signal(&held, signal).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &[u8] =
        b"42 (a) b (c)) S 7 40 39 0 -1 4194304 93 0 0 0 0 0 0 0 20 0 3 0 5555 2490368 200 1844674 1 1";

    #[test]
    fn a_name_with_brackets_and_blanks_moves_no_field() {
        let expected = Process { pid: 42, parent: 7, group: 40, session: 39, state: b'S', threads: 3 };
        assert_eq!(parse(42, LINE), Some(expected));
        assert_eq!(parse(42, b"42 (x) S 7"), None);
        assert_eq!(parse(42, b""), None);
    }

    #[test]
    fn a_leader_that_left_its_threads_is_alive() {
        let of = |state, threads| Process { pid: 1, parent: 1, group: 1, session: 1, state, threads };
        assert!(of(b'S', 1).alive() && of(b'D', 1).alive() && of(b'T', 1).alive() && of(b'Z', 2).alive());
        assert!(!of(b'Z', 1).alive() && !of(b'X', 0).alive());
    }

    #[test]
    fn descendants_come_after_their_parents_and_rings_end() {
        let of = |pid, parent| Process { pid, parent, group: 0, session: 0, state: b'S', threads: 1 };
        let list = [of(5, 4), of(3, 2), of(4, 3), of(2, 1), of(9, 8), of(8, 9), of(6, 2)];
        let pids: Vec<_> = descendants(2, &list).iter().map(|process| process.pid).collect();
        assert_eq!(pids, [3, 6, 4, 5]);
        assert_eq!(descendants(9, &list).len(), 1);
        assert_eq!(descendants(77, &list), []);
    }

    #[test]
    fn looking_a_process_up_takes_one_read() {
        let reads_so_far = || -> u64 {
            let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
            counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
        };

        let before = reads_so_far();
        for _ in 0..100 {
            assert!(process(std::process::id().cast_signed()).is_some());
        }

        // Reading the counters counts too.
        assert!(reads_so_far() - before < 120);
    }

    #[test]
    fn this_process_is_found() {
        let me = i32::try_from(std::process::id()).unwrap();
        let found = processes().into_iter().find(|process| process.pid == me).unwrap();
        assert!(found.alive() && found.parent > 0);
    }
}
