//! A service that tells others of its writes without a sync, and by another route than the gate.

use std::fs;
use std::time::Duration;

use testkit::eventually;
use tokio::time::sleep;

use crate::harness::{Group, SOON};

/// Writes a result into the mirror, and confirms the job outside it.
const WORKER: &str = "while sleep 0.05; do echo >>$0/results; echo >>confirmed; done";

fn confirmed(group: &Group) -> u64 {
    fs::metadata(group.dir.join("confirmed")).map_or(0, |found| found.len())
}

async fn group_of_worker(has_ports: bool, flags: &[&'static str]) -> Group {
    let mut group = Group::new();
    group.has_ports = has_ports;
    group.flags = [&["--expiry", "20s"], flags].concat();
    group.service =
        if has_ports { format!("{WORKER} & python3 -S notes.py $0 $1") } else { WORKER.to_owned() };
    group.up().await
}

/// How many jobs the worker confirms that no standby has, once the standbys are frozen.
async fn jobs_at_risk(group: &mut Group) -> u64 {
    (1..3).for_each(|standby| group.runner(standby).sigstop());
    sleep(Duration::from_secs(2)).await;

    let results = |standby| fs::metadata(group.data(standby).join("results")).unwrap().len();
    confirmed(group).saturating_sub(results(1).max(results(2)))
}

#[tokio::test]
async fn a_service_without_ports_confirms_nothing_that_the_standbys_lack() {
    testkit::needs::root();
    let mut group = group_of_worker(false, &[]).await;
    assert_eq!(jobs_at_risk(&mut group).await, 0);

    let before = confirmed(&group);
    (1..3).for_each(|standby| group.runner(standby).sigcont());
    eventually("the worker to go on", SOON, async || (confirmed(&group) > before).then_some(())).await;
}

#[tokio::test]
async fn any_other_service_waits_at_its_next_write() {
    testkit::needs::root();
    let mut group = group_of_worker(true, &[]).await;
    assert!(jobs_at_risk(&mut group).await <= 1);
}

#[tokio::test]
async fn the_settings_for_weaker_promises_let_writes_go_on() {
    testkit::needs::root();
    for (has_ports, flags) in [(true, ["--fsync-waits-for", "disk"]), (false, ["--failover-keeps", "synced"])]
    {
        let mut group = group_of_worker(has_ports, &flags).await;
        assert!(jobs_at_risk(&mut group).await > 1);
    }
}

#[tokio::test]
async fn a_single_server_never_waits() {
    testkit::needs::root();
    let mut group = group_of_worker(false, &[]).await;
    group.done("min-copies 1").await;
    (1..3).for_each(|standby| group.lose(standby));

    let before = confirmed(&group);
    eventually("the worker to go on", SOON, async || (confirmed(&group) > before + 20).then_some(())).await;
}
