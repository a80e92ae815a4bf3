//! A group that runs the program of the last release gets this one, one machine at a time.

use std::cell::Cell;
use std::time::Duration;

use testkit::snapshot;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::follower::Follower;
use crate::harness::{Group, RUNNER};

async fn put(port: u16, note: &str) -> std::io::Result<bool> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
    socket.write_all(format!("put {note} {note}\n").as_bytes()).await?;

    let mut response = [0; 3];
    socket.read_exact(&mut response).await?;
    Ok(&response == b"ok\n")
}

/// Writes through each machine in turn, and returns the notes that were acknowledged.
async fn keep_writing(ports: [u16; 3], is_over: &Cell<bool>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !is_over.get()) {
        let note = format!("note-{number}");
        if put(ports[number % ports.len()], &note).await.unwrap_or(false) {
            acknowledged.push(note);
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    acknowledged
}

/// Each machine leads once in each mixed group, so that either version leads the other.
async fn upgrade_each_machine(group: &mut Group) {
    group.program = RUNNER.into();
    group.done("backup from-old-primary").await;

    for upgraded in 0..3 {
        assert!(group.runner(upgraded).stop().await.success());
        group.start(upgraded);

        for successor in [upgraded, (upgraded + 1) % 3] {
            make_primary(group, successor).await;
        }
    }
}

/// A machine that has only just started can lose a switchover to the other standby, also in a group of one version.
async fn make_primary(group: &Group, machine: usize) {
    for _ in 0..3 {
        if group.whole().await == machine {
            return;
        }

        let (code, said) = group.call(&format!("switchover --to {}", group.machines[machine].address)).await;
        assert!(code == 0 || said.contains("took over instead"), "{said}");
    }
    assert_eq!(group.whole().await, machine);
}

#[tokio::test]
async fn a_group_is_upgraded_under_load_and_its_old_backup_goes_on_following() {
    testkit::needs::root();
    let mut group = Group::new();
    group.program = testkit::last_release("standby-runner");
    let mut group = group.up().await;
    let follower = Follower::of(&group, &[]);

    assert_eq!(group.ask(0, "put old 1").await, "ok");
    let old_second = follower.until_current().await;
    let old_files = snapshot(&group.data(0));

    let ports = group.machines.each_ref().map(|machine| machine.public);
    let is_over = Cell::new(false);
    let upgrade_and_fail_over = async {
        upgrade_each_machine(&mut group).await;

        let primary = group.whole().await;
        group.lose(primary);
        assert_eq!(group.ask((primary + 1) % 3, "get old").await, "1");
        group.start(primary);
        group.whole().await;
        is_over.set(true);
    };
    let (acknowledged, ()) = tokio::join!(keep_writing(ports, &is_over), upgrade_and_fail_over);

    assert!(acknowledged.len() > 10, "the client was hardly served");
    for note in acknowledged {
        assert_eq!(group.ask(0, &format!("get {note}")).await, note);
    }
    group.done("verify").await;

    follower.restore(old_second).await.unwrap().assert_equals(&old_files);
    let new_second = follower.until_current().await;
    follower.restore(new_second).await.unwrap().assert_equals(&snapshot(&group.data(0)));
}
