//! The lease of a killed runner is released from its host, once its command is dead.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Beats, FaultLink, Process, RedisServer, Store, TempDir};
use tokio::time::sleep;

use crate::faults::parent;
use crate::harness::{SOON, Setup, holds, status};

/// Far longer than the tests wait, so only a release can move the job.
const LONG_LEASE: [&str; 3] = ["--fresh", "--expiry", "20m"];
/// Enough for a release that must not come.
const A_WHILE: Duration = Duration::from_secs(2);

/// Returns the holder with its child's pid, and a runner that waits.
async fn holder_and_successor(setup: &Setup) -> (Process, i32, Process) {
    let mut holder = setup.start("holder");
    let child = holds(&mut holder).await;

    let mut successor = setup.start("successor");
    successor.listening("api").await;
    (holder, child, successor)
}

async fn assert_still_waits(successor: &mut Process) {
    sleep(A_WHILE).await;
    assert_eq!(status(successor).await["state"], "waiting");
}

pub(crate) async fn a_killed_runner_is_replaced_at_once(lock: &str) {
    let beats = Beats::new();
    let setup = Setup::over(lock).flags(&["--id", "killed"]).flags(&LONG_LEASE).beating(&beats);
    let (holder, _, mut successor) = holder_and_successor(&setup).await;
    beats.after(0, SOON).await;

    holder.signal(Signal::KILL);
    holds(&mut successor).await;
    beats.after(testkit::beats::now(), SOON).await;
    assert_eq!(beats.assert_one_at_a_time(), 2);
    successor.stop().await;
}

#[tokio::test]
async fn in_redis() {
    let redis = RedisServer::start().await;
    a_killed_runner_is_replaced_at_once(&format!("redis://{}", redis.addr())).await;
}

#[tokio::test]
async fn in_etcd_and_consul() {
    for store in [Store::Etcd, Store::Consul] {
        let share = store.share().await;
        a_killed_runner_is_replaced_at_once(&share.url()).await;
    }
}

#[tokio::test]
async fn a_frozen_guard_releases_only_when_it_has_killed_the_command() {
    let redis = RedisServer::start().await;
    let setup = Setup::over(&format!("redis://{}", redis.addr())).flags(&LONG_LEASE).shell("exec sleep 600");
    // The kernel would wake a frozen guard whose process group has lost its last parent in the session.
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap();
    let (holder, child, mut successor) = holder_and_successor(&setup).await;
    let guard = Pid::from_raw(parent(child).unwrap()).unwrap();

    kill_process(guard, Signal::STOP).unwrap();
    holder.signal(Signal::KILL);
    assert_still_waits(&mut successor).await;

    kill_process(guard, Signal::CONT).unwrap();
    holds(&mut successor).await;
    assert_eq!(parent(child), None);
}

#[tokio::test]
async fn a_command_that_may_have_started_a_container_is_not_released() {
    let redis = RedisServer::start().await;
    let dir = TempDir::new();
    let script = format!("test -e {}/never && docker run job; exec sleep 600", dir.display());
    let setup = Setup::over(&format!("redis://{}", redis.addr())).flags(&LONG_LEASE).shell(&script);
    let (holder, _, mut successor) = holder_and_successor(&setup.flags(&["--ignore-fencing"])).await;

    holder.signal(Signal::KILL);
    assert_still_waits(&mut successor).await;
}

#[tokio::test]
async fn a_store_that_is_slower_than_the_first_timeout_still_grants_a_lease() {
    let redis = RedisServer::start().await;
    let link = FaultLink::to(redis.addr());
    // A connection takes several round trips, and gets 1 s at first.
    link.delay(Duration::from_millis(600));

    let setup = Setup::over(&format!("redis://{}", link.addr())).flags(&["--fresh"]).shell("exec sleep 600");
    holds(&mut setup.start("runner")).await;
}
