//! `once`: the same line in the crontab of every host.

use std::process::Output;
use std::time::Duration;

use rustix::process::Signal;
use testkit::{FaultLink, Rng, Store, TempDir, eventually};
use tokio::task::JoinSet;

use crate::harness::{SOON, call, done, end_lease, fails, folder_lock, lines, record, tell_share};

const HOSTS: usize = 10;
/// The clock skew between hosts.
const APART_MS: u64 = 1000;

/// The call of every host, with a command that appends a line to this file.
fn crontab<'a>(lock: &'a str, flags: &[&'a str], script: &'a str) -> Vec<&'a str> {
    let call = ["once", "--id", "job", "--lock", lock, "--fresh"];
    [&call, flags, &["--", "sh", "-c", script]].concat()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// `MUSTER_ROUNDS=200` turns this into a soak test.
#[tokio::test]
async fn ten_hosts_with_one_crontab_line_run_the_job_once_each_time() {
    let redis = Store::Redis.share().await;
    let (_dir, file) = record();
    let script = format!("echo $GONE_FENCING_TOKEN >> {}", file.display());
    let (lock, mut rng) = (redis.url(), Rng::from_env());
    let rounds = std::env::var("MUSTER_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    // The lease outlasts the job until the test ends it, however late a host starts.
    let args = crontab(&lock, &["--expiry", "60s", "--extend-every", "2s", "--at-least", "2m"], &script);
    for round in 1..=rounds {
        let mut hosts = JoinSet::new();
        for _ in 0..HOSTS {
            let (args, late) =
                (args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>(), rng.within(0..APART_MS));
            hosts.spawn(async move {
                tokio::time::sleep(Duration::from_millis(late)).await;
                call(&args.iter().map(String::as_str).collect::<Vec<_>>(), "").await
            });
        }
        let mut next_host = async || {
            let output = hosts.join_next().await.unwrap().unwrap();
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            said(&output)
        };
        for _ in 1..HOSTS {
            let said = next_host().await;
            assert!(said.starts_with("job runs on "), "{said:?} after {:?}", lines(&file));
        }
        // A lease that ends before the guard has reported the job's exit would make the call fail.
        eventually("the job to run", SOON, async || (lines(&file).len() >= round).then_some(())).await;
        let renewal = async || tell_share(&redis, "HGET gone:{job} written_us").await;
        let before = renewal().await;
        eventually("a renewal after the job", SOON, async || (renewal().await != before).then_some(())).await;
        end_lease(&redis).await;
        assert_eq!((next_host().await.as_str(), lines(&file).len()), ("", round), "one ran it");
    }
}

#[tokio::test]
async fn a_success_counts_for_its_time_in_every_store_and_a_failure_does_not() {
    let (redis, consul, etcd) =
        (Store::Redis.share().await, Store::Consul.share().await, Store::Etcd.share().await);
    let dir = TempDir::new();
    for lock in [redis.url(), consul.url(), etcd.url(), folder_lock(&dir)] {
        let flags = ["--expiry", "10s", "--at-least", "0s", "--every", "1h"];
        let failed = fails(7, &crontab(&lock, &flags, "exit 7"), "").await;
        assert!(failed.contains("the command exited with code 7"), "{failed}");
        assert_eq!(done(&crontab(&lock, &flags, "echo done"), "").await, "done\n", "{lock}");
        let skipped = done(&crontab(&lock, &flags, "echo again"), "").await;
        assert!(
            skipped.starts_with("job succeeded on ") && skipped.ends_with(" s ago\n"),
            "{lock}: {skipped}"
        );
        let short = ["--expiry", "10s", "--at-least", "0s", "--every", "1ms"];
        assert_eq!(done(&crontab(&lock, &short, "cat"), "its stdin").await, "its stdin");
    }
}

#[tokio::test]
async fn a_success_before_the_lease_is_acquired_counts_too() {
    let redis = Store::Redis.share().await;
    let lock = redis.url();
    let flags = ["--lock", &lock, "--expiry", "60s", "--at-least", "0s", "--every", "1h"];
    let other = [&["once", "--id", "other", "--fresh"], &flags[..], &["--", "true"]].concat();
    done(&other, "").await;
    // Without --fresh, it waits for one expiry after it has read the last success.
    let job = [&["once", "--id", "job"], &flags[..], &["--", "echo", "mine"]].concat();
    let (printed, ()) = tokio::join!(done(&job, ""), async {
        eventually("the call to wait for the lease", SOON, async || {
            (tell_share(&redis, "EXISTS gone:{job}").await == ":1").then_some(())
        })
        .await;
        tell_share(&redis, "RENAME gone:{other:last} gone:{job:last}").await;
        end_lease(&redis).await;
    });
    assert!(printed.starts_with("job succeeded on "), "{printed}");
}

#[tokio::test]
async fn a_signal_after_the_command_has_ended_does_not_let_it_run_again() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let flags = ["--timeout", "4s", "--at-least", "7s"];
    let verbose = [&flags[..], &["--log-level", "info"]].concat();
    let mut first = testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(crontab(&lock, &verbose, "echo first"))
        .start();
    eventually("the command to end", SOON, async || (first.stdout() == ["first"]).then_some(())).await;
    // Its output may appear before the runner notices its exit.
    first.logs("holding the lease until").await;
    first.signal(Signal::INT);
    first.logs("holding the lease so").await;
    let elsewhere = done(&crontab(&lock, &flags, "echo second"), "").await;
    assert!(elsewhere.starts_with("job r"), "{elsewhere}");
    assert!(first.ended(SOON).await.success());
}

#[tokio::test]
async fn background_work_that_is_killed_is_an_error() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let output = call(&crontab(&lock, &["--at-least", "0s"], "sleep 100 >/dev/null 2>&1 &"), "").await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("left this process behind"), "{output:?}");
}

#[tokio::test]
async fn a_host_that_died_with_the_job_does_not_stop_it_for_good() {
    let redis = Store::Redis.share().await;
    let (_dir, file) = record();
    let script = format!("echo >> {}; exec sleep 100", file.display());
    let lock = redis.url();
    let flags = ["--expiry", "60s", "--extend-every", "2s", "--at-least", "0s"];
    let mut first = testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(crontab(&lock, &flags, &script))
        .start();
    eventually("the job to run", SOON, async || (!lines(&file).is_empty()).then_some(())).await;
    let elsewhere = done(&crontab(&lock, &flags, "echo mine"), "").await;
    assert!(elsewhere.starts_with("job runs on "), "it is renewed: {elsewhere}");
    first.kill9();
    // The simulation of `once` in gone covers the wait for the expiry.
    end_lease(&redis).await;
    assert_eq!(done(&crontab(&lock, &flags, "echo mine"), "").await, "mine\n");
}

#[tokio::test]
async fn a_lock_that_answers_before_the_timeout_is_waited_for() {
    let redis = Store::Redis.share().await;
    let link = FaultLink::to(redis.addr());
    link.cut();
    let lock = redis.url_at(link.addr());
    let args = crontab(&lock, &["--timeout", "30s", "--at-least", "0s", "--every", "1h"], "echo mine");
    let (printed, ()) = tokio::join!(done(&args, ""), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        link.heal();
    });
    assert_eq!(printed, "mine\n");
}

#[tokio::test]
async fn what_keeps_the_job_from_running_is_an_error() {
    let lock = format!("redis://127.0.0.1:{}", testkit::free_port());
    let said = fails(1, &crontab(&lock, &["--timeout", "500ms", "--wait"], "true"), "").await;
    assert!(said.contains("the command was not run: ") && said.contains(&lock), "{said}");
    // The server accepts connections but never responds. The timeout runs from the start, not from the first
    // failure at 2 s.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let lock = format!("redis://{}", silent.local_addr().unwrap());
    let said = fails(1, &crontab(&lock, &["--timeout", "500ms", "--wait"], "true"), "").await;
    assert!(said.contains(&format!("the command was not run: {lock}: no ")), "{said}");
    assert!(said.contains(" within 500ms"), "{said}");
    for (flags, part) in [
        (&["--every", "10s"][..], "longer than --at-least"),
        (&["--at-least", "10s"], "--at-least: must be longer than --timeout, 10s"),
        (&["--timeout", "30s", "--wait"], "--at-least: must be longer than --timeout, 30s"),
    ] {
        assert!(fails(78, &crontab(&lock, flags, "true"), "").await.contains(part));
    }

    let dir = TempDir::new();
    let file = dir.write("settings.toml", "compat = 'go-one'");
    let said = fails(78, &crontab(&lock, &["--config", file.to_str().unwrap(), "--wait"], "true"), "").await;
    assert!(said.contains("once does not work with go-one"), "{said}");
}

#[tokio::test]
async fn a_job_that_hangs_is_stopped_and_the_next_one_runs() {
    let redis = Store::Redis.share().await;
    let lock = redis.url();
    // It ignores SIGTERM, and the lease is renewed during its grace period.
    let flags = ["--expiry", "10s", "--extend-every", "500ms", "--at-least", "0s", "--at-most", "1s"];
    let hangs = crontab(&lock, &flags, "trap '' TERM; sleep 100");
    let said = tokio::time::timeout(SOON, fails(124, &hangs, "")).await.unwrap();
    assert!(said.contains("longer than --at-most"), "{said}");
    fails(124, &crontab(&lock, &flags, "trap 'exit 0' TERM; sleep 100 & wait"), "").await;
    assert_eq!(done(&crontab(&lock, &flags, "echo next"), "").await, "next\n");
}

#[tokio::test]
async fn those_who_wait_learn_how_the_other_run_ended() {
    let redis = Store::Redis.share().await;
    let (lock, flags) = (redis.url(), ["--expiry", "10s", "--extend-every", "1s", "--at-least", "0s"]);
    for (end, code, part) in [
        ("exit 0", 0, "job succeeded on "),
        ("exit 3", 1, "with code 3"),
        ("kill -9 $(cut -d' ' -f4 /proc/$PPID/stat); sleep 100", 1, "without a result"),
    ] {
        let (_dir, go) = record();
        let script = format!("echo began; until [ -e {} ]; do sleep 0.05; done; {end}", go.display());
        let program = || testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner"));
        let mut first = program().args(crontab(&lock, &flags, &script)).start();
        crate::harness::prints(&first, "began").await;
        let mut waiter = program().args(crontab(&lock, &[&flags[..], &["--wait"]].concat(), &script)).start();
        // Each of these takes as long as the waiter needs to find the lease held.
        for _ in 0..3 {
            let skipped = done(&crontab(&lock, &flags, "true"), "").await;
            let ago = skipped.split_once(", begun ").and_then(|(_, rest)| rest.strip_suffix(" s ago\n"));
            assert!(ago.unwrap().parse::<u64>().unwrap() < 60, "{skipped}");
        }
        assert_eq!(waiter.exit_status(), None);
        std::fs::write(&go, "").unwrap();
        assert_eq!(waiter.ended(SOON * 2).await.code(), Some(code), "{lock}: {end}");
        let said = [waiter.stdout(), waiter.log()].concat().concat();
        assert!(said.contains(part), "{lock}: {said}");
        first.ended(SOON).await;
    }
}

/// The first call returns at once, although `--at-least` is 30 s.
pub(crate) async fn a_result_stands_for_late_hosts(lock: &str) {
    let once =
        |flag, script| ["once", "--id", "migrate", "--lock", lock, "--fresh", flag, "--", "sh", "-c", script];
    assert_eq!(done(&once("--wait", "echo first"), "").await, "first\n");
    assert!(done(&once("--wait", "echo first"), "").await.starts_with("migrate succeeded on "), "{lock}");
    assert!(done(&once("--at-least=30s", "echo first"), "").await.starts_with("migrate ran on "), "{lock}");
    assert_eq!(done(&once("--wait", "echo second"), "").await, "second\n");
    fails(3, &once("--wait", "exit 3"), "").await;
    assert!(fails(1, &once("--wait", "exit 3"), "").await.contains("migrate failed on "), "{lock}");
}

#[tokio::test]
async fn with_wait_the_result_stands_for_late_hosts_in_every_store() {
    let (redis, consul, etcd) =
        (Store::Redis.share().await, Store::Consul.share().await, Store::Etcd.share().await);
    let dir = TempDir::new();
    for lock in [redis.url(), consul.url(), etcd.url(), folder_lock(&dir)] {
        a_result_stands_for_late_hosts(&lock).await;
    }
}

#[tokio::test]
async fn of_many_hosts_that_wait_one_runs_each_command() {
    let redis = Store::Redis.share().await;
    let (_dir, file) = record();
    let mut rng = Rng::from_env();
    let mut hosts = JoinSet::new();
    for name in ["old", "new"].repeat(HOSTS / 2) {
        let (lock, late) = (redis.url(), Duration::from_millis(rng.within(0..APART_MS)));
        let script = format!("sleep 0.2; echo {name} >> {}", file.display());
        hosts.spawn(async move {
            tokio::time::sleep(late).await;
            done(&crontab(&lock, &["--wait"], &script), "").await
        });
    }
    hosts.join_all().await;
    let mut ran = lines(&file);
    ran.sort();
    assert_eq!(ran, ["new", "old"]);
}
