//! After a guard was killed, the runner finds and kills the remaining processes of its child.

use std::collections::HashSet;
use std::fs;
use std::time::Duration;

use rustix::process::{Signal, getpid};

use crate::boottime::Boottime;
use crate::procfs::{Process, descendants, processes, signal};
use crate::spec::MARK_VARIABLE;

const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);
/// Retries for reading a process that is in the middle of exec.
const EXEC_ROUNDS: u32 = 100;
const STUCK_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Kills all processes of the child until none is found. Returns how many it killed, without the child itself. `child`
/// is 0 when its process id is not known.
pub(crate) async fn kill_marked(child: i32, mark: &str) -> u32 {
    let mut killed = HashSet::new();
    let mut pause = FIRST_PAUSE;
    let mut last_logged = Boottime::now();
    // Two scans must find nothing: one alone could miss a process that started during the scan.
    let mut empty = 0;
    while empty < 2 {
        let mark = mark.to_owned();
        // Reading another process's environment can block.
        let found = tokio::task::spawn_blocking(move || kill_round(child, &mark)).await.unwrap_or_default();
        empty = if found.is_empty() { empty + 1 } else { 0 };
        if let (true, Some(pid)) = (Boottime::now().since(last_logged) >= STUCK_LOG_INTERVAL, found.first()) {
            last_logged = Boottime::now();
            tracing::error!(
                child,
                count = found.len(),
                pid,
                "cannot kill some descendants (stuck in the kernel, or permission denied), retrying"
            );
        }
        killed.extend(found);
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
    killed.remove(&child);
    u32::try_from(killed.len()).unwrap_or(u32::MAX)
}

/// Kills the child's live processes, and returns their pids.
fn kill_round(child: i32, mark: &str) -> Vec<i32> {
    let all = processes();
    let own = getpid().as_raw_nonzero().get();
    let mut found: HashSet<i32> = HashSet::new();
    for process in &all {
        if process.pid != own && process.alive() && belongs(process, child, mark) {
            found.insert(process.pid);
            let below = descendants(process.pid, &all).into_iter().filter(Process::alive);
            found.extend(below.map(|process| process.pid));
        }
    }
    let still = |now: &Process| belongs(now, child, mark) || found.contains(&now.parent);
    for pid in &found {
        signal(*pid, Signal::KILL, still);
    }
    found.into_iter().collect()
}

/// Recognizes a process by its session or group, which it can leave, or by the mark in its environment, which it can
/// clear.
fn belongs(process: &Process, child: i32, mark: &str) -> bool {
    let related = child != 0 && (process.session == child || process.group == child);
    related || process_has_mark(process.pid, mark)
}

fn process_has_mark(pid: i32, mark: &str) -> bool {
    let read = |file: &str| fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let mut environment = read("environ");
    // In the middle of exec a process shows neither environment nor arguments. Kernel threads never do, and have no `exe`.
    for _ in 0..EXEC_ROUNDS {
        let is_in_exec = environment.is_empty()
            && read("cmdline").is_empty()
            && fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        if !is_in_exec {
            break;
        }
        std::thread::sleep(FIRST_PAUSE);
        environment = read("environ");
    }
    has_mark(&environment, mark)
}

fn has_mark(environment: &[u8], mark: &str) -> bool {
    environment.split(|byte| *byte == 0).any(|variable| {
        let marks = variable.strip_prefix(MARK_VARIABLE.as_bytes()).and_then(|rest| rest.strip_prefix(b"="));
        marks.is_some_and(|marks| marks.split(|byte| *byte == b':').any(|each| each == mark.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::has_mark;

    #[test]
    fn a_mark_is_only_found_whole() {
        let environment = b"A=1\0SUPERVISE_CHILD=1-2-3:4-5-6\0B=2\0";
        assert!(has_mark(environment, "1-2-3") && has_mark(environment, "4-5-6"));
        assert!(!has_mark(environment, "1-2") && !has_mark(environment, "5-6"));
        assert!(!has_mark(b"XSUPERVISE_CHILD=1-2-3\0", "1-2-3") && !has_mark(b"", "1-2-3"));
    }
}
