//! Mistakes get a sentence with the next step, and lose nothing.

use std::fs;

use testkit::snapshot;

use crate::harness::{Group, ending, refuses};

#[tokio::test]
async fn init_happens_once_and_never_on_redis() {
    let mut group = Group::new();
    group.dir.write("seed/a", "1");
    group.says("status", 1, "create it with `standby-runner init`").await;
    group.says("init --state-dir state0 --from nowhere", 1, "cannot copy nowhere").await;
    group.says("init --state-dir state0 --from .", 1, "lies inside it").await;
    group.says("init --state-dir state0 --from seed", 0, "standby-runner run").await;
    group.says("init --state-dir state1", 1, "exists already").await;
    group.id = "other";
    group.says("init --state-dir state0", 1, "holds a copy of a group already").await;
    assert_eq!(snapshot(&group.data(0)), snapshot(&group.dir.join("seed")));
    let (code, said) = group.call("init --state-dir state1 --lock redis://127.0.0.1:1").await;
    assert!(code != 0 && said.contains("Redis can forget"), "{said}");
}

#[tokio::test]
async fn a_mount_that_cannot_work_is_refused_at_the_start() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("seed/a", "1");
    for (mount, why) in [("seed", "is not empty"), ("state0/data", "lie inside one another")] {
        group.flags = vec!["--mount", mount];
        refuses(group.start(0), why).await;
    }
    group.flags.clear();
    for (prelude, why) in [
        ("mount -t tmpfs none /dev; exec", "there is no /dev/fuse"),
        ("exec setpriv --bounding-set -sys_admin --inh-caps -sys_admin", "the right to mount"),
    ] {
        group.prelude = Some(prelude);
        refuses(group.start(0), why).await;
    }
}

#[tokio::test]
async fn files_of_another_group_or_of_none_are_left_alone() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("seed/a", "1");
    group.done("init --state-dir state1 --from seed --id other").await;
    group.done("init --state-dir state0").await;
    group.start(0).logs("waiting for a second machine").await;
    refuses(group.start(1), "belongs to another group").await;
    fs::remove_file(group.dir.join("state1/copy.json")).unwrap();
    refuses(group.start(1), "files that belong to no group").await;
    group.dir.write("state1/standby-runner.format", "2\n");
    refuses(group.start(1), "use a newer version").await;
    assert_eq!(snapshot(&group.data(1)), snapshot(&group.dir.join("seed")));
}

#[tokio::test]
async fn a_machine_without_the_secret_gets_nothing() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("seed/a", "1");
    group.done("init --state-dir state0 --from seed").await;
    group.start(0).logs("is the primary").await;
    group.dir.write("secret", "some other long secret\n");
    group.start(1).logs("it has another secret").await;
    group.says("backup stolen", 1, "it has another secret").await;
    // This one accepts the primary's key, so it is the primary that refuses.
    group.dir.write("secret", "some other long secret\nsixteen characters\n");
    group.says("backup stolen", 1, "").await;
    assert!(!group.data(1).join("a").exists() && !group.dir.join("stolen").exists());
    group.dir.write("secret", "\u{feff}sixteen characters\r\nsome other long secret\r\n");
    group.done("backup allowed").await;
    group.dir.write("secret", "short\n");
    assert!(ending(group.start(2)).await.1.contains("at least 16 characters"));
}

#[tokio::test]
async fn two_machines_cannot_have_one_address() {
    testkit::needs::root();
    let mut group = Group::new();
    group.done("init --state-dir state0").await;
    group.start(0);
    (group.machines[1].address, group.flags) =
        (group.machines[0].address.clone(), vec!["--listen", "127.0.0.1:0"]);
    group.start(1).logs("has the same --advertise").await;
}

#[tokio::test]
async fn a_machine_whose_service_would_miss_its_mount_does_not_join() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("seed/a", "1");
    group.done("init --state-dir state0 --from seed").await;
    group.start(0);
    // By its name it is another host, where the same command must find the same directory.
    group.machines[1].address = group.machines[1].address.replace("127.0.0.1", "localhost");
    group.start_with_command_of(1, 0).logs("give all the same --mount").await;
    assert!(!group.data(1).join("a").exists());
}

#[tokio::test]
async fn a_service_that_never_starts_is_named_and_tried_again() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("[ -e fixed ] || exit 9; {}", group.service);
    let squatter = std::net::TcpListener::bind(("127.0.0.1", group.machines[0].service)).unwrap();
    group.done("init --state-dir state0").await;
    (0..3).for_each(|machine| _ = group.start(machine));
    group.status("another program listens on").await;
    drop(squatter);
    group.status("the service exited with code 9").await;
    group.dir.write("fixed", "");
    assert_eq!(group.ask(1, "put a 1").await, "ok");
}

#[tokio::test]
async fn settings_that_cannot_work_together_are_explained() {
    let group = Group::new();
    for (flags, why) in [
        ("--mount m --port 80 -- true", "only a `unit` or a `compose` project can keep its port 80"),
        (
            "--mount m --port :80=10.0.0.1:81 --client-address real -- true",
            "only for a service on a loopback address",
        ),
        ("--mount m --dir /srv/a --unit a", "`directories` takes its place"),
        ("--dir /srv/a --dir /srv/a/b --unit a", "/srv/a/b is a part of /srv/a"),
    ] {
        let (code, said) =
            group.call(&format!("run -t --state-dir s --advertise 127.0.0.1:7160 {flags}")).await;
        assert!(code != 0 && said.contains(why), "{flags}: {said}");
    }
}

#[tokio::test]
async fn the_check_of_the_settings_names_a_missing_service() {
    let group = Group::new();
    for (service, why) in [
        ("-- no-such-program", "there is no executable \"no-such-program\""),
        ("--unit no-such-unit", "cannot use the setting `unit`"),
        ("--compose no-such-file.yml", "cannot use the setting `compose`"),
    ] {
        group
            .says(&format!("run -t --state-dir s --advertise 127.0.0.1:7160 --mount m {service}"), 0, why)
            .await;
    }
}

#[tokio::test]
async fn init_copies_each_directory_under_its_whole_path() {
    let mut group = Group::new();
    let seed = group.dir.join("seed");
    let file = group.dir.write("seed/a", "1");
    let init =
        |flags: &str| format!("init --state-dir state0 --dir {} {flags}", seed.display()).trim().to_owned();

    group.says(&init("--dir /no/such"), 1, "cannot copy /no/such").await;
    group.says(&format!("init --state-dir state0 --dir {}", file.display()), 1, "name its directory").await;
    group.says(&init("--from seed"), 1, "leave out --from").await;
    group.done(&init("")).await;
    assert_eq!(snapshot(&group.data(0).join(seed.strip_prefix("/").unwrap())), snapshot(&seed));

    // A backup has the same form as a copy.
    group.id = "restored";
    group.done(&init("--from state0/data").replace("state0 ", "state1 ")).await;
    assert_eq!(snapshot(&group.data(1)), snapshot(&group.data(0)));
}
