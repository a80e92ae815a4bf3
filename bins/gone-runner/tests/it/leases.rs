//! Mutual exclusion and failover, with real runners and real locks.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::beats::now;
use testkit::{Beats, Process, RedisServer, Store, TempDir, eventually};

use crate::harness::{SHARED, SOON, Setup, call, folder_lock, holds, prints, status};

/// Long enough, with frequent renewals, that a pause of this machine loses no lease.
const EXPIRY: Duration = Duration::from_secs(4);

fn beating(lock: &str, beats: &Beats) -> Setup {
    Setup::over(lock).flags(&["--fresh", "--expiry", "4s", "--extend-every", "500ms"]).beating(beats)
}

fn since(earlier: u64, later: u64) -> Duration {
    Duration::from_nanos(later.saturating_sub(earlier))
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

fn guard_of(child: i32) -> i32 {
    let stat = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(1).unwrap().parse().unwrap()
}

fn is_gone(pid: i32) -> bool {
    !std::path::Path::new(&format!("/proc/{pid}")).exists()
}

/// Waits for the child's first heartbeat, which may come well after its start. Returns its pid.
async fn holds_and_beats(runner: &mut Process, beats: &Beats) -> i32 {
    let child = holds(runner).await;
    beats.after(0, SOON).await;
    child
}

#[tokio::test]
async fn one_of_two_runs_and_a_stop_hands_over_at_once() {
    let redis = Store::Redis.share().await;
    let beats = Beats::new();
    // Long enough that a waiter without a notification of the release comes too late.
    let setup = Setup::over(&redis.url()).flags(&["--fresh", "--expiry", "60s"]).beating(&beats);
    // Notifications span databases: those of another test's lease must not wake the waiter.
    let setup = setup.flags(&["--id", &format!("job-{}", redis.prefix())]);
    let mut first = setup.start("first");
    holds_and_beats(&mut first, &beats).await;
    let mut second = setup.start("second");
    let waiting = eventually("the second to know who holds it", SOON, async || {
        let status = status(&mut second).await;
        status["holder"].is_string().then_some(status)
    })
    .await;
    assert_eq!(waiting["state"], "waiting");
    assert_eq!(waiting["holder"], status(&mut first).await["address"]);
    let ready = testkit::http::get(second.listening("api").await, "/readyz").await;
    assert_eq!(ready.status, 200, "a standby is ready: {}", ready.text());
    assert!(first.stop().await.success());
    let ended = beats.lives()[0].last;
    let successor = beats.next(ended).await;
    let took = since(ended, successor.first);
    assert!(took < Duration::from_secs(5), "the hand-over took {took:?}");
    assert!(second.stop().await.success());
    assert_eq!(beats.assert_one_at_a_time(), 2);
}

#[tokio::test]
async fn a_killed_runners_child_is_dead_before_the_next_starts() {
    let (redis, dir) = (Store::Redis.share().await, TempDir::new());
    for lock in [redis.url(), folder_lock(&dir)] {
        let beats = Beats::new();
        let setup = beating(&lock, &beats);
        let mut first = setup.start("first");
        let child = holds_and_beats(&mut first, &beats).await;
        let mut second = setup.start("second");
        second.logs("listening").await;
        let killed = now();
        first.kill9();
        eventually("the child to be gone", SOON, async || is_gone(child).then_some(())).await;
        let successor = beats.next(killed).await;
        let took = since(killed, successor.first);
        assert!(took < (EXPIRY + Duration::from_millis(100)) * SHARED, "{lock}: failover took {took:?}");
        second.stop().await;
        assert!(beats.assert_one_at_a_time() >= 2, "{lock}");
    }
}

#[tokio::test]
async fn a_stopped_runners_child_dies_at_its_deadline_also_where_the_kernel_keeps_the_lock() {
    let (redis, dir) = (Store::Redis.share().await, TempDir::new());
    for lock in [redis.url(), folder_lock(&dir)] {
        let beats = Beats::new();
        let setup = beating(&lock, &beats);
        let mut first = setup.start("first");
        holds_and_beats(&mut first, &beats).await;
        let mut second = setup.start("second");
        second.logs("listening").await;
        let before = now();
        first.sigstop();
        let stopped = now();
        let successor = beats.next(before).await;
        let old = beats.lives()[0].clone();
        assert!(since(stopped, old.last) < EXPIRY, "{lock}: {old:?} beat on after {stopped}");
        // When it resumes, it only waits.
        first.sigcont();
        eventually("the first to stand by", SOON, async || {
            let status = status(&mut first).await;
            (status["state"] == "waiting" && status["holder"].is_string()).then_some(())
        })
        .await;
        let later = beats.after(now(), SOON).await;
        assert_eq!(later.pid, successor.pid, "{lock}: the successor runs on");
        first.stop().await;
        second.stop().await;
        assert!(beats.assert_one_at_a_time() >= 2, "{lock}");
    }
}

#[tokio::test]
async fn a_killed_guard_takes_the_child_along_and_the_lease_goes_on_to_another() {
    let redis = Store::Redis.share().await;
    let beats = Beats::new();
    // Too long to wait for: the lease has to be released.
    let setup = Setup::over(&redis.url()).flags(&["--fresh", "--expiry", "60s"]).beating(&beats);
    let mut first = setup.start("first");
    let child = holds_and_beats(&mut first, &beats).await;
    let mut second = setup.start("second");
    second.logs("listening").await;
    let killed = now();
    signal(guard_of(child), Signal::KILL);
    beats.next(killed).await;
    first.logs("GuardLost").await;
    first.stop().await;
    second.stop().await;
    beats.assert_one_at_a_time();
}

/// The runner keeps renewing, so only the guard's silence tells it that something is wrong.
#[tokio::test]
async fn a_stopped_guard_releases_the_lease_whether_its_child_lives_or_not() {
    for ends in [false, true] {
        let redis = Store::Redis.share().await;
        let beats = Beats::new();
        let setup = beating(&redis.url(), &beats);
        let mut first = setup.start("first");
        let child = holds_and_beats(&mut first, &beats).await;
        let mut second = setup.start("second");
        second.logs("listening").await;
        let stopped = now();
        signal(guard_of(child), Signal::STOP);
        if ends {
            signal(child, Signal::KILL);
        }
        let successor = beats.next(stopped).await;
        let took = since(stopped, successor.first);
        assert!(took < (EXPIRY + Duration::from_millis(100)) * SHARED, "failover took {took:?}");
        first.logs("GuardLost").await;
        first.stop().await;
        second.stop().await;
        beats.assert_one_at_a_time();
    }
}

#[tokio::test]
async fn a_child_that_ignores_sigterm_is_killed_after_the_grace_with_its_descendants() {
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).flags(&["--grace", "200ms"]);
    let script = "trap '' TERM; sleep 100 & sleep 100 & echo ready; wait";
    let mut runner = setup.shell(script).start("runner");
    let child = holds(&mut runner).await;
    prints(&runner, "ready").await;
    assert!(runner.stop().await.success());
    assert!(is_gone(child));
    let log = runner.log().join("\n");
    assert!(log.contains("Signal(9)") && log.contains("\"strays\":2"), "{log}");
}

#[tokio::test]
async fn an_unreachable_lock_does_not_delay_the_end() {
    let (mut redis, dir) = (RedisServer::start().await, TempDir::new());
    let file = dir.write("runner.toml", "drain-timeout = '1h'\n");
    // The child ends at once, so that it needs no grace.
    let flags = ["--fresh", "--expiry", "5m", "--stop-grace", "5m", "--config", file.to_str().unwrap()];
    let mut runner = Setup::over(&redis.url()).flags(&flags).shell("exec sleep 100").start("runner");
    let child = holds(&mut runner).await;
    dir.write("runner.toml", "drain-timeout = '300ms'\n");
    runner.hup();
    runner.logs("reloaded").await;
    redis.process().kill9();
    runner.signal(Signal::TERM);
    // Far less than the lease, which cannot be released.
    assert!(runner.ended(SOON).await.success());
    assert!(is_gone(child));
}

#[tokio::test]
async fn another_expiry_for_the_same_id_is_refused() {
    let redis = Store::Redis.share().await;
    let setup = Setup::over(&redis.url()).flags(&["--fresh"]).shell("exec sleep 100");
    let mut first = setup.start("first");
    holds(&mut first).await;
    let url = redis.url();
    let args = ["run", "--id", "job", "--lock", &url, "--expiry", "2s", "--", "true"];
    let output = call(&args, "").await;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(78), "{said}");
    assert!(said.contains("with an expiry of 10s"), "{said}");
}

/// Kills the holder. Another runner must take over after the child's death and within this time.
async fn fails_over(lock: &str, expiry: &str, within: Duration) {
    let beats = Beats::new();
    let setup = Setup::over(lock).flags(&["--fresh", "--expiry", expiry]).beating(&beats);
    let mut first = setup.start("first");
    holds_and_beats(&mut first, &beats).await;
    let mut second = setup.start("second");
    eventually("the second to know who holds it", SOON, async || {
        status(&mut second).await["holder"].is_string().then_some(())
    })
    .await;
    let killed = now();
    first.kill9();
    let next = async || beats.lives().into_iter().find(|life| life.first > killed);
    let successor = eventually("another child to beat", within * SHARED, next).await;
    let took = since(killed, successor.first);
    assert!(took < within * SHARED, "failover took {took:?}");
    assert!(status(&mut second).await["token"].as_u64() == Some(successor.token));
    assert!(second.stop().await.success());
    assert!(beats.assert_one_at_a_time() >= 2);
    let free = crate::harness::done(&["status", "--id", "job", "--lock", lock], "").await;
    assert!(free.starts_with("job: free"), "{free}");
}

#[tokio::test]
async fn a_killed_holder_is_followed_by_another_over_consul() {
    let consul = Store::Consul.share().await;
    // A generous bound: the guarantee is the expiry plus 100 ms.
    fails_over(&consul.url(), "10s", Duration::from_secs(35)).await;
}

#[tokio::test]
async fn a_killed_holder_is_followed_by_another_over_etcd() {
    let etcd = Store::Etcd.share().await;
    // Long enough that a stall of 2 s in etcd does not cost the successor its lease.
    fails_over(&etcd.url(), "6s", Duration::from_secs(6)).await;
}
