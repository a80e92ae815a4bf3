//! What operators do to a running group.

use std::fs;
use std::path::Path;

use testkit::eventually;

use crate::harness::{Group, SOON, ending};

#[tokio::test]
async fn a_switchover_lets_requests_end_and_new_ones_wait() {
    testkit::needs::root();
    let group = Group::new().up().await;
    group.says("switchover --to 127.0.0.1:1", 1, "is not in sync").await;
    for to in [2, 0, 1] {
        let (name, is_over) = (format!("slow{to}"), std::cell::Cell::new(false));
        let switch = async {
            eventually("the request", SOON, async || group.data(to).join(&name).exists().then_some(())).await;
            group.done(&format!("switchover --to {}", group.machines[to].address)).await;
            is_over.set(true);
        };
        let write = async {
            for n in (0..).take_while(|_| !is_over.get()) {
                assert_eq!(group.ask(n % 3, "put a 1").await, "ok");
            }
        };
        let slow = async { assert_eq!(group.ask(1, &format!("slow {name}")).await, "done") };
        tokio::join!(slow, switch, write);
        assert_eq!(group.whole().await, to);
    }
}

#[tokio::test]
async fn a_switchover_waits_a_moment_for_its_standby() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let switchover = format!("switchover --to {}", group.machines[1].address);
    group.runner(1).stop().await;
    group.says(&switchover, 1, "is not in sync").await;

    let mut waiting = group.spawn(&switchover);
    group.start(1);
    let (code, said) = ending(&mut waiting).await;
    assert_eq!(code, 0, "{said}");
    assert_eq!(group.whole().await, 1);
}

#[tokio::test]
async fn a_planned_switchover_logs_no_warning() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let earlier_lines = [0, 1, 2].map(|machine| group.runner(machine).log().len());

    for to in [1, 2] {
        group.done(&format!("switchover --to {}", group.machines[to].address)).await;
        assert_eq!(group.whole().await, to);
    }

    for (machine, earlier) in earlier_lines.into_iter().enumerate() {
        let log = group.runner(machine).log();
        assert!(!log[earlier..].iter().any(|line| line.contains(" WARN ")), "{log:#?}");
    }
}

#[tokio::test]
async fn exec_runs_on_the_primary_only_and_ends_with_its_term() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--drain-timeout", "1s"];
    let group = group.up().await;
    let [primary, standby, _] = group.machines.each_ref().map(|machine| &machine.address);
    group.dir.write("job", "echo migrated >mount0/a; exit 3");
    group.says(&format!("exec --advertise {standby} -- sh job"), 75, primary).await;
    group.says(&format!("exec --advertise {standby} --if-primary -- sh job"), 0, primary).await;
    assert!(!group.data(0).join("a").exists());
    group.says("exec -- sh job", 3, "").await;
    assert_eq!(fs::read(group.data(2).join("a")).unwrap(), b"migrated\n");

    group.dir.write("job", "while :; do echo >>mount0/b; sleep 0.01; done");
    let switch = async {
        eventually("the job", SOON, async || group.data(0).join("b").exists().then_some(())).await;
        group.done("switchover").await
    };
    tokio::join!(group.says("exec -- sh job", 1, "the command was killed"), switch);
    assert!(!group.mount(0).join("b").exists());
}

#[tokio::test]
async fn a_backup_under_load_is_of_one_moment_and_restores() {
    testkit::needs::root();
    let group = Group::new();
    group.dir.write("seed/m", vec![7; 20 << 20]);
    let (group, restored) = (group.up().await, Group::new());
    let write = async |from, to| {
        for n in from..to {
            group.ask(0, &format!("put a{n} x\nput z{n} x")).await;
        }
    };
    write(0, 1).await;
    let backup = format!("backup {}", restored.dir.join("seed").display());
    tokio::select! {
        _ = group.done(&backup) => {}
        () = write(1, u32::MAX) => {}
    }
    group.says(&backup, 1, "not an empty directory").await;
    group.says("backup mount0/inside", 1, "inside the service's own files").await;
    let restored = restored.up().await;
    let in_order = (0..).flat_map(|n| [format!("a{n}"), format!("z{n}")]);
    let without_gap = in_order.take_while(|name| restored.data(1).join(name).exists()).count();
    assert_eq!(restored.data(1).read_dir().unwrap().count(), without_gap + 1);
    assert_eq!(restored.ask(2, "get z0").await, "x");
}

/// Changes a file behind the runner's back, and keeps its size and time.
pub(crate) fn damage(group: &Group, machine: usize) {
    damage_file(group, machine, "a");
}

pub(crate) fn damage_file(group: &Group, machine: usize, name: &str) {
    rot(&group.data(machine).join(name), "evil");
}

/// Overwrites four bytes, and keeps the mtime.
fn rot(path: &Path, content: &str) {
    let time = path.metadata().unwrap().modified().unwrap();
    fs::write(path, content).unwrap();
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}

#[tokio::test]
async fn a_damaged_standby_is_refilled_and_a_damaged_primary_overwrites_nothing() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.ask(0, "put a good").await;
    group.says("verify", 0, "equals the primary").await;
    damage(&group, 1);
    group.says("verify", 1, "differed at ./a, and is being refilled").await;
    group.whole().await;

    // No two copies agree.
    damage(&group, 0);
    rot(&group.data(1).join("a"), "else");
    group.dir.write("settings.toml", "secret-file = 'secret'\nverify-every = '1s'\n");
    group.runner(0).hup();
    group.runner(0).logs("no copy agrees with the primary").await;
    assert_eq!(group.status("all copies are kept").await.0, 1);
    let versions = [0, 1, 2].map(|machine| fs::read_to_string(group.data(machine).join("a")).unwrap());
    assert_eq!(versions, ["evil", "else", "good"]);
}

#[tokio::test]
async fn a_group_shrinks_to_one_machine_only_on_request() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let [_, second, third] = group.machines.each_ref().map(|machine| format!("remove {}", machine.address));
    group.says(&third, 1, "stop its runner first").await;
    group.lose(2);
    group.ask(0, "put a 1").await;
    group.done(&third).await;
    group.says("min-copies 3", 1, "add machines first").await;
    group.lose(1);
    group.status("Clients wait").await;
    group.says(&second, 1, "one of the last machines").await;
    group.says("min-copies 1", 0, "lost with its disk").await;
    assert_eq!(group.ask(0, "put a 2").await, "ok");
    group.done(&second).await;
}

#[tokio::test]
async fn reload_signals_the_service() {
    testkit::needs::root();
    let group = Group::new().up().await;
    group.done("reload").await;
    eventually("the reload", SOON, async || (group.ask(0, "get reloaded").await == "yes").then_some(()))
        .await;
}
