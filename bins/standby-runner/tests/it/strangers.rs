//! Other programs that change a copy, such as a job that deletes old files.

use std::fs;
use std::io::ErrorKind;
use std::process::Command;

use testkit::eventually;

use crate::harness::{Group, RUNNER, SOON};

const PAGE: &str = "pages/2020/home";
/// No directory can be mounted over itself, as for a runner without privileges.
const WITHOUT_SEALS: &str = "mount --make-runbindable /; exec";

async fn group_with_page(prelude: Option<&'static str>) -> Group {
    let mut group = Group::new();
    fs::create_dir_all(group.dir.join("seed/pages/2020")).unwrap();
    group.dir.write(format!("seed/{PAGE}"), "good");
    group.prelude = prelude;
    group.up().await
}

fn refusal(group: &Group, machine: usize) -> Option<ErrorKind> {
    let page = group.dir.join(format!("state{machine}/data/{PAGE}"));
    fs::File::options().write(true).open(page).err().map(|error| error.kind())
}

#[tokio::test]
async fn a_copy_is_read_only_for_as_long_as_its_runner_lives() {
    testkit::needs::root();
    let mut group = group_with_page(None).await;
    assert!((0..3).all(|machine| refusal(&group, machine) == Some(ErrorKind::ReadOnlyFilesystem)));

    group.runner(1).stop().await;
    assert_eq!(refusal(&group, 1), None);

    group.runner(2).kill9();
    eventually("the seal to be lifted", SOON, async || refusal(&group, 2).is_none().then_some(())).await;
}

#[tokio::test]
async fn a_seal_that_is_left_behind_is_lifted_by_the_unit_or_by_the_next_runner() {
    testkit::needs::root();
    let mut group = group_with_page(None).await;
    for standby in 1..3 {
        let runner = group.runner(standby).pid().to_string();
        assert!(
            Command::new("pkill")
                .args(["-KILL", "--parent", &runner, "seal-watchdog"])
                .status()
                .unwrap()
                .success()
        );
    }

    group.runner(1).kill9();
    group.start(1);
    assert_eq!(group.ask(0, "put a 1").await, "ok");
    group.whole().await;

    group.runner(2).kill9();
    assert!(Command::new(RUNNER).arg("close-fences").status().unwrap().success());
    assert_eq!(refusal(&group, 2), None);
    assert_eq!(refusal(&group, 0), Some(ErrorKind::ReadOnlyFilesystem));
}

#[tokio::test]
async fn without_a_seal_a_changed_copy_is_repaired_and_does_not_take_over() {
    testkit::needs::root();
    change_both_standbys(group_with_page(Some(WITHOUT_SEALS)).await).await;
}

/// As a shell can that had entered the directory before, or a program in a container.
#[tokio::test]
async fn a_copy_that_is_changed_past_its_seal_is_repaired_and_does_not_take_over() {
    testkit::needs::root();
    change_both_standbys(group_with_page(None).await).await;
}

async fn change_both_standbys(mut group: Group) {
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;

    fs::remove_file(group.data(1).join(PAGE)).unwrap();
    group.runner(1).logs("another program has changed ./pages/2020").await;
    eventually("the repair", SOON, async || group.data(1).join(PAGE).exists().then_some(())).await;
    group.whole().await;

    fs::write(group.data(2).join(PAGE), "evil").unwrap();
    // The third machine takes over in its place, unless the repair is faster.
    group.call(&format!("switchover --to {}", group.machines[2].address)).await;
    assert_eq!(group.ask(2, &format!("get {PAGE}")).await, "good");
}

#[tokio::test]
async fn the_runners_own_changes_are_not_taken_for_foreign_ones() {
    testkit::needs::root();
    let mut group = group_with_page(Some(WITHOUT_SEALS)).await;
    let job = "mkdir -p new/$n; echo >new/$n/a; ln pages/2020/home new/$n/b; mv new/$n old; rm -r old";
    group.dir.write("job", format!("cd mount0; for n in $(seq 40); do {job}; sleep 0.2; done"));

    let runner = group.runner(0).pid().to_string();
    let job =
        Command::new("nsenter").args(["--target", &runner, "--mount", "--wd", "sh", "-e", "job"]).status();
    assert!(job.unwrap().success());

    group.done("verify").await;
    group.done("switchover").await;
    group.whole().await;
    assert!((0..3).all(|machine| !group.runner(machine).log().concat().contains("another program")));
}

#[tokio::test]
async fn a_copy_that_was_changed_after_its_runner_was_killed_does_not_lead() {
    testkit::needs::root();
    let mut group = group_with_page(None).await;
    // The trail of a refill explains any change until the next mark.
    assert_eq!(group.ask(0, "put a 1").await, "ok");
    (0..3).for_each(|machine| group.runner(machine).sigstop());
    (0..3).for_each(|machine| _ = group.runner(machine).kill9());
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    fs::remove_file(group.data(1).join(PAGE)).unwrap();

    group.start(1).logs("was changed while no runner ran: this copy is no longer intact").await;
    group.start(2);
    assert_eq!(group.ask(1, &format!("get {PAGE}")).await, "good");
}
