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
    let said = fails(1, &crontab(&lock, &["--timeout", "500ms"], "true"), "").await;
    assert!(said.contains("the command was not run: ") && said.contains(&lock), "{said}");
    // The server accepts connections but never responds. The timeout runs from the start, not from the first
    // failure at 2 s.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let lock = format!("redis://{}", silent.local_addr().unwrap());
    let said = fails(1, &crontab(&lock, &["--timeout", "500ms"], "true"), "").await;
    assert!(said.contains(&format!("the command was not run: {lock}: no answer within 500ms")), "{said}");
    for (flags, part) in [
        (&["--every", "10s"][..], "longer than --at-least"),
        (&["--at-least", "10s"], "--at-least: must be longer than --timeout, 10s"),
        (&["--timeout", "30s"], "--at-least: must be longer than --timeout, 30s"),
        (&["--compat", "go-one"], "once does not work with go-one"),
    ] {
        assert!(fails(78, &crontab(&lock, flags, "true"), "").await.contains(part));
    }
}
