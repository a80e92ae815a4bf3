//! How children end in normal operation, and that they leave no process behind.

use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use supervise::{Error, Io, Status, Why};
use testkit::{TempDir, eventually, scaled};
use tokio::io::AsyncReadExt;

use crate::support::{
    Beats, LIMIT, SLACK, Test, alive, carrying, end, exe, far, run, send, shell, unlocked, within,
};

pub(crate) fn tests() -> Vec<Test> {
    vec![
        ("a_stop_is_a_sigterm_that_the_child_may_follow", || run(obedient())),
        ("a_child_that_ignores_sigterm_gets_sigkill_after_the_grace", || run(stubborn())),
        ("a_child_that_is_stopped_dies_all_the_same", || run(frozen_child())),
        ("descendants_get_their_grace_when_the_child_is_gone_at_once", || run(slow_descendants())),
        ("a_descendant_that_ignores_sigterm_gets_sigkill_after_the_grace", || run(stubborn_descendant())),
        ("descendants_in_other_sessions_die_too", || run(orphans(false))),
        ("descendants_die_when_the_child_ends_by_itself", || run(orphans(true))),
        ("descendants_live_on_if_requested", || run(left_alive())),
        ("processes_that_keep_forking_leave_none", || run(forkers())),
        ("moving_the_deadline_keeps_the_child_alive", || run(rearmed())),
        ("signals_reach_the_child", || run(signals())),
        ("a_dropped_handle_kills", || run(dropped())),
        ("a_dropped_start_leaves_nothing", || run(dropped_start())),
        ("what_the_guard_keeps_is_free_when_the_end_is_reported", || run(kept())),
        ("a_lock_is_freed_for_all_when_the_deadline_ended_the_child", || run(freed())),
        ("two_hundred_cycles_leave_no_descriptor_and_no_zombie", cycles),
    ]
}

async fn obedient() {
    let script = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.01; done";
    let mut child = shell(script).stdout(Io::Pipe).grace(LIMIT * 10).spawn(far()).await.unwrap();
    let mut ready = [0; 6];
    child.stdout().unwrap().read_exact(&mut ready).await.unwrap();
    assert!(!child.is_stopping());
    child.stop().unwrap();
    child.stopping().await;
    let exit = end(&child).await;
    assert_eq!((exit.status, exit.why), (Status::Code(7), Why::Stopped));
}

async fn stubborn() {
    let dir = TempDir::new();
    let beats = Beats::new(dir.join("beats"));
    let script = format!("trap '' TERM; exec $BEAT {}", beats.path());
    let grace = Duration::from_secs(3);
    let child = shell(&script).grace(grace).spawn(far()).await.unwrap();
    beats.begun().await;
    let stopped = within(Duration::ZERO);
    child.stop().unwrap();
    let exit = end(&child).await;
    assert_eq!((exit.status, exit.why, exit.orphans), (Status::Signal(9), Why::Stopped, 0));
    beats.assert_beat_until(stopped + grace);
    beats.assert_silent_after(stopped + grace + scaled(SLACK));
    beats.assert_dead();
}

async fn slow_descendants() {
    let dir = TempDir::new();
    let database =
        "trap 'sleep 0.5; touch $1.stopped; exit' TERM; touch $1.started; while :; do sleep 0.01; done";
    dir.write("database", database);
    let script = format!("cd {}; sh database near & setsid sh database far & exec sleep 1000", dir.display());
    let child = shell(&script).grace(LIMIT * 10).spawn(far()).await.unwrap();
    let both_have =
        |what: &str| ["near", "far"].iter().all(|name| dir.join(format!("{name}.{what}")).exists());
    eventually("both to start", LIMIT, async || both_have("started").then_some(())).await;

    child.stop().unwrap();
    let exit = end(&child).await;
    assert_eq!((exit.status, exit.why, exit.orphans), (Status::Signal(15), Why::Stopped, 0));
    assert!(both_have("stopped"));
}

async fn stubborn_descendant() {
    let dir = TempDir::new();
    let beats = Beats::new(dir.join("beats"));
    let script = format!("(trap '' TERM; exec $BEAT {}) & exec sleep 1000", beats.path());
    let grace = Duration::from_secs(3);
    let child = shell(&script).grace(grace).spawn(far()).await.unwrap();
    beats.begun().await;

    let stopped = within(Duration::ZERO);
    child.stop().unwrap();
    assert_eq!(end(&child).await.orphans, 1);
    beats.assert_beat_until(stopped + grace);
    beats.assert_silent_after(stopped + grace + scaled(SLACK));
}

async fn frozen_child() {
    for stop in [true, false] {
        let dir = TempDir::new();
        let beats = Beats::new(dir.join("beats"));
        let child = shell(&format!("trap '' TERM; exec $BEAT {}", beats.path()));
        let child = child.grace(Duration::from_millis(300)).spawn(far()).await.unwrap();
        beats.begun().await;
        send(child.pid(), Signal::STOP);
        if stop {
            child.stop().unwrap()
        } else {
            child.kill().unwrap()
        }
        let exit = end(&child).await;
        assert_eq!((exit.status, exit.why), (Status::Signal(9), Why::Stopped));
        beats.assert_dead();
    }
}

/// A reload command may leave a daemon behind; a deadline still kills it.
async fn left_alive() {
    for in_time in [true, false] {
        let dir = TempDir::new();
        let pid = dir.join("pid");
        let end_of_it = if in_time { "exit 0" } else { "sleep 1000" };
        let script = format!("sleep 1000 >/dev/null 2>&1 & echo $! >{}; {end_of_it}", pid.display());
        let within = if in_time { far() } else { within(Duration::from_secs(4)) };
        let child = shell(&script).leave_descendants().spawn(within).await.unwrap();
        let exit = end(&child).await;
        let left: i32 = std::fs::read_to_string(pid).unwrap().trim().parse().unwrap();
        assert_eq!(
            (exit.why, alive(left)),
            if in_time { (Why::Exited, true) } else { (Why::DeadlineReached, false) }
        );
        if in_time {
            assert_eq!((exit.status, exit.orphans), (Status::Code(0), 1));
            send(left, Signal::KILL);
        }
    }
}

/// Grandchildren that leave the group in every way: in a new session, forked twice, ignoring SIGHUP, suspended, and
/// without the environment.
async fn orphans(ends_itself: bool) {
    let dir = TempDir::new();
    let files: Vec<_> = (0..6).map(|number| Beats::new(dir.join(format!("{number}")))).collect();
    let path = |number: usize| files[number].path();
    let go = dir.join("go");
    let script = format!(
        "setsid $BEAT {} & (setsid sh -c '$BEAT {} & exit' &) & nohup $BEAT {} >/dev/null 2>&1 &
         setsid sh -c 'kill -STOP $$; exec $BEAT' & trap '' TERM; setsid env -i $BEAT {} & $BEAT {} &
         (exec setsid -f $BEAT {}) ; while ! [ -e {} ]; do sleep 0.01; done",
        path(0),
        path(1),
        path(2),
        path(3),
        path(4),
        path(5),
        go.display()
    );
    let child = shell(&script).grace(Duration::from_millis(50)).spawn(far()).await.unwrap();
    for beats in &files {
        beats.begun().await;
    }
    if ends_itself {
        std::fs::write(go, "").unwrap();
    } else {
        child.stop().unwrap();
    }
    let exit = end(&child).await;
    assert_eq!(exit.why, if ends_itself { Why::Exited } else { Why::Stopped });
    // Those that write heartbeats, except group members that exited on SIGTERM, plus the suspended one.
    assert!((5..=9).contains(&exit.orphans), "{exit:?}");
    files.iter().for_each(Beats::assert_dead);
}

/// A script that forks as fast as it can, and a binary tree of processes; each process has its own session.
const FAST: &str =
    "i=0; while [ $i -lt 1500 ]; do setsid sleep 120 & echo $! >>$PIDS; i=$(($i+1)); done; wait";
const TREE: &str = "echo $$ >>$PIDS; [ $1 -lt 5 ] && { setsid sh $0 $(($1+1)) & setsid sh $0 $(($1+1)) & }
    exec sleep 120";

async fn forkers() {
    for (script, enough) in [(TREE, 1), (TREE, 10), (TREE, 40), (FAST, 1), (FAST, 100)] {
        let dir = TempDir::new();
        let pids = dir.join("pids");
        let script = dir.write("fork", script);
        let spec = shell(&format!("exec sh {} 0", script.display())).env("PIDS", &pids);
        let child = spec.spawn(far()).await.unwrap();
        let pids_so_far = || {
            let text = std::fs::read_to_string(&pids).unwrap_or_default();
            text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i32>>()
        };
        eventually("processes to spread", LIMIT, async || (pids_so_far().len() >= enough).then_some(()))
            .await;
        child.kill().unwrap();
        assert_eq!(end(&child).await.why, Why::Stopped);
        let left: Vec<_> = pids_so_far().into_iter().filter(|pid| alive(*pid)).collect();
        assert_eq!(left, Vec::<i32>::new(), "after {enough}");
        assert_eq!(carrying(pids.to_str().unwrap()), Vec::<i32>::new());
    }
}

async fn rearmed() {
    let dir = TempDir::new();
    let beats = Beats::new(dir.join("beats"));
    // The lease is longer than a stall of a busy machine, and shorter than the whole test.
    let (lease, whole) = (scaled(Duration::from_secs(3)), scaled(Duration::from_secs(4)));
    let child = shell(&format!("exec $BEAT {}", beats.path())).spawn(within(lease)).await.unwrap();
    let until = within(whole);
    while within(Duration::ZERO) < until {
        child.rearm(within(lease)).unwrap();
        tokio::time::sleep(lease / 300).await;
    }
    let deadline = within(lease);
    child.rearm(deadline).unwrap();
    let exit = end(&child).await;
    assert_eq!((exit.status, exit.why), (Status::Signal(9), Why::DeadlineReached));
    beats.assert_beat_until(deadline);
    beats.assert_silent_after(deadline + scaled(SLACK));
}

async fn signals() {
    let script = "trap 'echo got' USR1; echo ready; while :; do sleep 0.01; done";
    let mut child = shell(script).stdout(Io::Pipe).spawn(far()).await.unwrap();
    let mut out = child.stdout().unwrap();
    let mut line = [0; 6];
    out.read_exact(&mut line).await.unwrap();
    child.signal(Signal::USR1.as_raw()).unwrap();
    out.read_exact(&mut line[..4]).await.unwrap();
    assert_eq!(&line[..4], b"got\n");
    assert!(matches!(child.signal(4711), Err(Error::Signal(4711))));
    assert!(!child.is_stopping());
}

async fn dropped() {
    let dir = TempDir::new();
    let beats = [Beats::new(dir.join("a")), Beats::new(dir.join("b"))];
    let script = format!("setsid $BEAT {} & trap '' TERM; exec $BEAT {}", beats[0].path(), beats[1].path());
    let child = shell(&script).grace(LIMIT * 10).spawn(far()).await.unwrap();
    for each in &beats {
        each.begun().await;
    }
    let guard = child.guard_pid();
    drop(child);
    eventually("all to be dead", LIMIT, async || (!alive(guard)).then_some(())).await;
    beats.iter().for_each(Beats::assert_dead);
}

async fn dropped_start() {
    let dir = TempDir::new();
    let text = dir.join("nothing-else-has-this-path");
    for wait in [0, 1, 3, 10, 30] {
        let spec = shell("setsid sleep 120 & exec sleep 120").env("TEXT", &text);
        let _ = tokio::time::timeout(Duration::from_millis(wait), spec.spawn(far())).await;
    }
    let left = || carrying(text.to_str().unwrap());
    eventually("nothing to be left", LIMIT, async || left().is_empty().then_some(())).await;
}

async fn kept() {
    let dir = TempDir::new();
    let path = dir.write("lock", "");
    let file = std::fs::File::open(&path).unwrap();
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
    let spec = shell("setsid sleep 120 & exec sleep 120").keep(OwnedFd::from(file));
    let child = spec.spawn(far()).await.unwrap();
    drop(spec);
    assert!(!unlocked(&path), "the guard holds it alone");
    child.kill().unwrap();
    end(&child).await;
    assert!(unlocked(&path));
}

/// This process keeps a copy of the lock throughout, like a suspended runner.
async fn freed() {
    let dir = TempDir::new();
    let path = dir.write("lock", "");
    let file = std::fs::File::open(&path).unwrap();
    let take = || rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
    let spec = shell("exec sleep 120").unlock_last(file.try_clone().unwrap());
    take();
    let ended = spec.spawn(within(Duration::from_secs(3))).await.unwrap();
    assert!(!unlocked(&path));
    assert_eq!(end(&ended).await.why, Why::DeadlineReached);
    assert!(unlocked(&path), "the guard frees what a deadline ended");
    take();
    let stopped = spec.spawn(far()).await.unwrap();
    stopped.kill().unwrap();
    end(&stopped).await;
    assert!(!unlocked(&path), "and leaves the lock to a runner that acts itself");
}

fn cycles() {
    let output = Command::new(exe()).arg("role:cycles").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let line = |begin: &str| text.lines().find_map(|line| line.strip_prefix(begin)).unwrap_or_default();
    let (before, after) = line("descriptors ").split_once(' ').unwrap_or_else(|| panic!("{text}"));
    assert_eq!(before, after);
    assert_eq!(line("children "), "[]");
}
