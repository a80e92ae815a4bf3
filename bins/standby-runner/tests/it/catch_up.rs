//! A machine that returns reads what it has missed, and not all that it stores.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use testkit::{eventually, snapshot};

use crate::harness::{Group, SOON};

const STORED: usize = 48 << 20;

async fn group_with_archive() -> Group {
    let group = Group::new();
    fs::create_dir(group.dir.join("seed/old")).unwrap();
    group.dir.write("seed/old/archive", vec![7; STORED]);
    group.up().await
}

/// More than the ring holds.
fn write_much(group: &Group, primary: usize) {
    fs::write(group.mount(primary).join("new"), vec![8; 10 << 20]).unwrap();
}

/// Starts a machine, and returns how many bytes its refill has compared.
async fn bytes_compared_for(group: &mut Group, machine: usize) -> usize {
    let address = format!("standby=\"{}\"", group.machines[machine].address);
    let others: Vec<usize> = (0..3).filter(|other| *other != machine).collect();
    let refills = |group: &mut Group| -> Vec<Vec<String>> {
        let is_its = |line: &String| line.contains("refilled a standby") && line.contains(&address);
        others.iter().map(|other| group.runner(*other).log().into_iter().filter(is_its).collect()).collect()
    };

    let before = refills(group);
    group.start(machine).logs("this copy is refilled").await;
    let primary = group.whole().await;
    assert_eq!(snapshot(&group.data(machine)), snapshot(&group.data(primary)));

    let new_lines =
        refills(group).into_iter().zip(before).flat_map(|(now, before)| now[before.len()..].to_vec());
    let line = new_lines.last().unwrap();
    line.split(' ').find_map(|field| field.strip_prefix("compared_bytes=")).unwrap().parse().unwrap()
}

#[tokio::test]
async fn after_a_kill_or_a_power_cut_of_standby_or_primary() {
    testkit::needs::root();
    let mut group = group_with_archive().await;

    for (is_primary, loses_power) in [(false, false), (false, true), (true, false), (true, true)] {
        let victim = (group.whole().await + usize::from(!is_primary)) % 3;
        let survivor = (victim + 1) % 3;
        assert_eq!(group.ask(survivor, "put a before").await, "ok");

        if loses_power {
            group.cut_power(&[victim]);
        } else {
            group.runner(victim).kill9();
        }
        assert_eq!(group.ask(survivor, "put a after").await, "ok");
        let compared = bytes_compared_for(&mut group, victim).await;
        assert!(compared < STORED / 10, "{is_primary} {loses_power}: {compared}");
    }
}

#[tokio::test]
async fn after_a_failover_and_a_shutdown_of_all_machines() {
    testkit::needs::root();
    let mut group = group_with_archive().await;
    group.runner(2).stop().await;
    write_much(&group, 0);
    group.done("switchover").await;

    for machine in [1, 0] {
        assert!(group.runner(machine).stop().await.success());
    }
    (0..2).for_each(|machine| _ = group.start(machine));
    group.status("The service runs").await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");

    let compared = bytes_compared_for(&mut group, 2).await;
    assert!(compared < STORED / 2, "{compared}");
}

#[tokio::test]
async fn what_the_trail_cannot_know_has_everything_compared() {
    testkit::needs::root();
    let mut group = group_with_archive().await;

    group.runner(1).kill9();
    tokio::time::sleep(Duration::from_millis(50)).await;
    fs::write(group.data(1).join("old/archive"), vec![9; STORED]).unwrap();
    assert!(bytes_compared_for(&mut group, 1).await >= STORED);
    group.runner(1).logs("was changed while no runner ran: this copy is no longer intact").await;

    // Version 0.3 has run in between.
    group.runner(2).kill9();
    group.edit_marks(2, |marks| drop(marks.as_object_mut().unwrap().remove("keeps_trail")));
    assert!(bytes_compared_for(&mut group, 2).await >= STORED);
}

#[tokio::test]
async fn a_fill_that_is_interrupted_goes_on() {
    testkit::needs::root();
    let mut group = group_with_archive().await;
    group.lose(2);
    group.start(2);

    let archive = group.data(2).join("old/archive");
    let written = || archive.metadata().map_or(0, |found| found.blocks() as usize * 512);
    eventually("half of the archive", SOON, async || (written() > STORED / 2).then_some(())).await;
    group.runner(2).kill9();

    let compared = bytes_compared_for(&mut group, 2).await;
    assert!(compared < STORED * 3 / 5, "{compared}");
}
