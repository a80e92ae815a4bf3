//! Runs the README's tour verbatim, and tests starting and stopping the demo.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use system_tests::{read, tour};
use testkit::scaled;

use crate::demo::Demo;

/// Long enough for anything that is not stuck.
const SOON: Duration = Duration::from_secs(60);

/// A process unrelated to the demo. Killed on drop.
struct Stranger(Child);

impl Drop for Stranger {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_tour_shows_what_the_readme_says() {
    let steps = tour(&read("README.md"));
    let [first, write, owners, kill, back, job, quorum, standby] = steps.as_slice() else {
        panic!("seven steps behind the one that reads addresses: {steps:#?}");
    };
    let demo = Demo::start();
    let run = |line: &str| demo.sh(&format!("{first}\n{line}"));

    let (put, dumps) = write.rsplit_once('\n').expect("two commands");
    assert_eq!(run(put), "created\n");
    let (all, limit) = ("{\"greeting\":\"hello\"}\n".repeat(3), Instant::now() + scaled(SOON));
    // One of the three nodes has answered; the others may get the write a moment later.
    while run(dumps) != all {
        assert!(Instant::now() < limit, "said {} and not\n{all}", run(dumps));
    }

    let before = owner_of(&run(owners));
    assert_eq!(before.len(), 8);

    let said = run(kill);
    let (created, after) = said.split_once('\n').expect("two answers");
    assert_eq!(created, "created", "the write is taken with a node away");
    let (after, gone) = (owner_of(after), address(&demo, "demo", 1));
    for ((key, was), (_, is)) in before.iter().zip(&after) {
        assert!(
            is != &gone && (was == &gone || is == was),
            "{key} went from {was} to {is}, {gone} being gone"
        );
    }

    let said = run(back);
    let said = said.strip_prefix(&"hello\n".repeat(6)).unwrap_or_else(|| panic!("a read was wrong: {said}"));
    let [noticed, dump, again] = said.lines().collect::<Vec<_>>()[..] else {
        panic!("three answers: {said}")
    };
    assert!(noticed.ends_with("it has lost data"), "{noticed}");
    assert_eq!((dump, owner_of(again)), ("{\"farewell\":\"bye\",\"greeting\":\"hello\"}", before));

    let said = run(job);
    let lines: Vec<(&str, u64)> = said.lines().map(beat).collect();
    let (Some((host, token)), [(_, earlier), ..]) = (lines.last(), lines.as_slice()) else {
        panic!("{said}")
    };
    assert!(*host == "gone-runner-2" && token >= earlier, "{said}");
    let log = std::fs::read_to_string(demo.path("job.log")).unwrap();
    assert_never_both(&log);

    let said = run(quorum);
    let states: Vec<Value> = said.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let quorums: Vec<&Value> = states.iter().map(|state| &state["data"]["quorum"]).collect();
    assert_eq!(quorums, [false, true], "{said}");

    run("curl -fsS $standby_api_1/primary");
    assert_eq!(run(standby), "created\nonly written once");
    assert!(!demo.path("disk-1").exists());
    // It returns without a disk, and is refilled.
    run("scripts/run --start standby-runner-1 && cmp target/demo/disk-{1,2}/data/values");

    let mut stranger = Stranger(Command::new("sleep").arg("600").spawn().unwrap());
    let running = demo.processes();
    // All but the gone-runner that was killed: Redis, three services, three standby-runners and seven other daemons.
    assert_eq!(running.len(), 14, "{running:?}");
    // Simulate pid reuse: record its pid as that of an earlier process.
    let mut pids = std::fs::read_to_string(demo.path("pids")).unwrap();
    pids.push_str(&format!("stranger {} 1\n", stranger.0.id()));
    std::fs::write(demo.path("pids"), pids).unwrap();
    demo.sh("scripts/run --stop");
    for (name, pid) in running {
        assert!(!lives(pid), "{name} ({pid}) still runs");
    }
    assert!(stranger.0.try_wait().unwrap().is_none(), "--stop ended a process that it had not started");
    assert!(!demo.path("endpoints.json").exists());
    demo.sh("! grep -F $PWD/ /proc/self/mounts");
}

#[test]
fn endpoints_are_in_the_promised_shape() {
    let demo = Demo::start();
    let all = demo.endpoints();
    let http = |value: &Value| value.as_str().is_some_and(|url| url.starts_with("http://127.0.0.1:"));
    let tcp = |value: &Value| value.as_str().is_some_and(|url| url.starts_with("tcp://127.0.0.1:"));
    assert!(http(&all["spawn-proxy"]["proxy"]) && http(&all["spawn-proxy"]["api"]), "{all}");
    assert!(http(&all["keyrouter"]["api"]) && http(&all["reception-agent"]["api"]), "{all}");
    for name in ["gone-runner-1", "gone-runner-2", "cluster-node-1", "cluster-node-2", "cluster-node-3"] {
        assert!(http(&all[name]["api"]) && tcp(&all[name]["link"]), "{name}: {all}");
    }
    assert!(all["redis"].as_str().is_some_and(|url| url.starts_with("redis://127.0.0.1:")), "{all}");
    let demos = all["demo"].as_array().expect("a list");
    assert!(demos.len() == 3 && demos.iter().all(http), "{all}");
    for name in (1..=3).map(|number| format!("standby-runner-{number}")) {
        assert!(http(&all[&name]["api"]) && http(&all[&name]["service"]), "{name}: {all}");
    }
    assert_eq!(all.as_object().map(serde_json::Map::len), Some(13), "nothing else: {all}");

    // A second start reports that the demo is running, and stops nothing.
    let again = demo.sh("! scripts/run --detach 2>&1");
    assert!(again.contains("already running"), "{again}");
    assert!(demo.processes().iter().all(|(_, pid)| lives(*pid)));
}

/// Whether a process is running. A zombie does not count.
fn lives(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

#[test]
fn in_the_foreground_it_runs_until_ended_whatever_is_killed() {
    // The way it is stopped, and the expected exit code.
    for (how, code) in [("Ctrl-C", 130), ("--stop", 0)] {
        let (demo, mut script) = Demo::start_in_the_foreground();
        demo.sh("scripts/run --kill cluster-node-2");
        assert!(script.try_wait().unwrap().is_none(), "what was killed on purpose ends nothing");
        let router = demo.processes().iter().find(|(name, _)| name == "keyrouter").expect("it runs").1;
        send(router, Signal::TERM);
        while lives(router) {
            std::thread::sleep(Duration::from_millis(50));
        }
        demo.sh("scripts/run --start keyrouter");
        assert!(script.try_wait().unwrap().is_none(), "one that somebody killed ends nothing");
        let running = demo.processes();
        match how {
            "Ctrl-C" => send(script.id(), Signal::INT),
            _ => drop(demo.sh("scripts/run --stop")),
        }
        assert_eq!(script.wait().unwrap().code(), Some(code), "{how}");
        let left: Vec<_> = running.into_iter().filter(|(_, pid)| lives(*pid)).collect();
        assert!(left.is_empty(), "{how}: {left:?}");
    }
}

fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("not zero");
    kill_process(pid, signal).unwrap();
}

/// The keys and their owners in a batch response, in order.
fn owner_of(answer: &str) -> Vec<(String, String)> {
    let answer: serde_json::Map<String, Value> = serde_json::from_str(answer).expect("an object");
    let one = |(key, nodes): (String, Value)| (key, nodes[0].as_str().expect("an owner").to_owned());
    answer.into_iter().map(one).collect()
}

fn address(demo: &Demo, list: &str, at: usize) -> String {
    let url = demo.endpoints()[list][at].as_str().expect("an address").to_owned();
    url.trim_start_matches("http://").to_owned()
}

/// Runner and token of `14:03:07 gone-runner-1 (token 1795): beat 3`.
fn beat(line: &str) -> (&str, u64) {
    let mut words = line.split_whitespace().skip(1);
    let host = words.next().expect("a runner");
    let token = words.nth(1).and_then(|word| word.trim_end_matches("):").parse().ok());
    (host, token.unwrap_or_else(|| panic!("a token in {line}")))
}

/// Asserts that each token belongs to one runner and that tokens never decrease.
fn assert_never_both(log: &str) {
    let beats: Vec<(&str, u64)> = log.lines().map(beat).collect();
    for pair in beats.windows(2) {
        let [(host, token), (next_host, next_token)] = pair else { continue };
        assert!(next_token > token || (next_token == token && host == next_host), "{pair:?} in {log}");
    }
}
