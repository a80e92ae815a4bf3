//! `on-takeover`: the command that each new primary runs.

use std::fs;

use crate::harness::Group;

#[tokio::test]
async fn each_new_primary_repeats_the_command_until_it_succeeds() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--on-takeover", "test ! -e cloud-is-down && echo $STANDBY_EPOCH >>takeovers"];
    let group = group.up().await;
    let takeovers = || fs::read_to_string(group.dir.join("takeovers")).unwrap().lines().count();
    assert_eq!(takeovers(), 1);

    let outage = group.dir.write("cloud-is-down", "");
    group.done("switchover").await;
    assert!(group.failing("address_follows").await.contains("on-takeover"));
    assert_eq!(group.ask(1, "put a 1").await, "ok", "the service does not wait for it");

    fs::remove_file(outage).unwrap();
    group.whole().await;
    assert_eq!(takeovers(), 2);
}
