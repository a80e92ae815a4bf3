//! Healing overwrites a node only on good grounds, and otherwise leaves the choice to a person.

use testkit::http::ask;
use testkit::{TempDir, eventually};

use super::service::{Data, Fault, Service};
use super::{in_front_of, primary_mode, three};
use crate::harness::{Flags, Proxy, SOON};

const OVERWRITTEN: &str = "is overwritten with a copy";
const WAITS: &str = "healing waits for a person";

/// The clone never ends, so that the test sees which one began.
fn healing(flags: Flags) -> Flags {
    flags.and(&["--timeout", "2s", "--heal", "--clone-command", "sleep 60"])
}

fn assert_overwrites(line: &str, target: &Service) {
    let (before_source, _) = line.split_once("from").unwrap();
    assert!(before_source.contains(&target.addr.to_string()), "{line}");
}

/// The calls that `status` names for one choice about a node.
async fn choice(proxy: &Proxy, node: &Service, choice: &str) -> Vec<String> {
    let detail = proxy.status_detail(node.addr).await;
    assert!(detail.contains("Healing waits for a person, because only one node"), "{detail}");
    let calls = detail.split(". ").find_map(|sentence| sentence.strip_prefix(choice)).expect(&detail);
    calls.split(", ").map(str::to_owned).collect()
}

#[tokio::test]
async fn two_nodes_that_agree_heal_an_emptied_primary() {
    let copies = three(true);
    let mut proxy = healing(primary_mode(&copies)).spawn().await;
    proxy.create("1").await;
    let path = proxy.create("2").await;
    proxy.all_serve().await;

    copies[0].set_data(Data::default());
    ask("PUT", &path).header("X-Must-Exist", "1").body("3").of(proxy.addr).await;

    assert_overwrites(&proxy.process.logs(OVERWRITTEN).await, &copies[0]);
}

/// That is how service discovery lists them.
#[tokio::test]
async fn the_first_of_three_nodes_that_came_one_by_one_is_healed_like_the_others() {
    let copies = three(false);
    let dir = TempDir::new();
    let flags = in_front_of(&copies[..1]).settings(&dir, "health-check.state-url = '/state'");
    let mut proxy = healing(flags).spawn().await;
    for copy in &copies[1..] {
        assert_eq!(proxy.change(copy.addr, r#"{"active":true}"#).await, 201);
        let is_admitted = async || (proxy.queue(copy.addr).await["state"] == "flowing").then_some(());
        eventually("the new node to be admitted", SOON, is_admitted).await;
    }
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;

    proxy.maintain(&copies[0], || copies[0].set_data(Data::default())).await;

    assert_overwrites(&proxy.process.logs(OVERWRITTEN).await, &copies[0]);
}

#[tokio::test]
async fn a_clone_command_without_heal_overwrites_a_node_only_on_request() {
    let copies = three(false);
    let mut proxy = primary_mode(&copies).and(&["--clone-command", "true"]).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.all_serve().await;

    copies[1].fail(Fault::DiesAfter);
    proxy.post("/counter", "").await;
    proxy.out_of_sync(copies[1].addr).await;

    // Healing begins at the end of an audit, and a node that returns from maintenance gets one.
    let probes = copies[2].reads_of("/items/a");
    proxy.maintain(&copies[2], || ()).await;
    eventually("an audit to end", SOON, async || {
        let is_probed = copies[2].reads_of("/items/a") > probes;
        (is_probed && proxy.queue(copies[2].addr).await["sync"].is_null()).then_some(())
    })
    .await;
    assert_eq!(proxy.queue(copies[1].addr).await["state"], "out-of-sync");

    assert_eq!(proxy.act(copies[1].addr, &format!("clone?from={}", copies[0].addr)).await.status, 202);
    proxy.process.logs("clone finished").await;
    assert!(!proxy.process.log().iter().any(|line| line.contains(OVERWRITTEN)));
}

#[tokio::test]
async fn a_lone_primary_overwrites_nobody_and_status_names_the_calls_that_overrule_it() {
    let copies = three(false);
    let mut old = Data::default();
    old.items.insert("old".into(), ("from before the proxy".into(), "\"1\"".into()));
    copies.iter().for_each(|copy| copy.set_data(old.clone()));
    let flags = primary_mode(&copies).and(&["--timeout", "2s", "--heal", "--clone-command", "true"]);
    let mut proxy = flags.spawn().await;

    // The new item is all that can be probed, and the emptied primary has it.
    copies[0].set_data(Data::default());
    proxy.put("/items/new", "1").await;
    copies[0].fail(Fault::Answers(409));
    proxy.post("/counter", "").await;
    proxy.out_of_sync(copies[1].addr).await;
    proxy.out_of_sync(copies[2].addr).await;
    proxy.process.logs(WAITS).await;
    eventually("healing to have looked at both nodes", SOON, async || {
        (proxy.process.log().iter().filter(|line| line.contains(WAITS)).count() == 2).then_some(())
    })
    .await;
    assert!(!proxy.process.log().iter().any(|line| line.contains(OVERWRITTEN)));

    let overrule = format!(
        "To overwrite {} with this node (no node serves between the first two calls): ",
        copies[0].addr
    );
    for call in choice(&proxy, &copies[1], &overrule).await {
        let words: Vec<&str> = call.split(' ').collect();
        let response = ask(words[0], words[1]).body(*words.get(2).unwrap_or(&"")).of(proxy.api).await;
        assert!(response.status < 300, "{call}: {}", response.text());
    }
    assert_eq!(proxy.get("/items/old").await.text(), "from before the proxy");
}

#[tokio::test]
async fn a_clone_of_the_lone_node_is_no_second_opinion() {
    let copies = three(false);
    let flags = primary_mode(&copies).and(&["--timeout", "2s", "--heal", "--clone-command", "true"]);
    let mut proxy = flags.spawn().await;
    proxy.put("/items/a", "1").await;
    copies[0].fail(Fault::Answers(409));
    proxy.post("/counter", "").await;
    proxy.out_of_sync(copies[1].addr).await;
    proxy.out_of_sync(copies[2].addr).await;

    assert_eq!(proxy.act(copies[1].addr, &format!("clone?from={}", copies[0].addr)).await.status, 202);
    proxy.process.logs("clone finished").await;

    eventually("healing to wait although two nodes are in sync", SOON, async || {
        assert!(!proxy.process.log().iter().any(|line| line.contains(OVERWRITTEN)));
        let clone = proxy.queue(copies[1].addr).await;
        let next = proxy.queue(copies[2].addr).await["sync"]["next"].to_string();
        (clone["state"] == "flowing" && clone["sync"].is_null() && next.contains("Healing waits"))
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn one_of_two_nodes_heals_the_other_if_that_is_plainly_empty() {
    let copies = three(false);
    let mut proxy = healing(in_front_of(&copies[..2])).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;

    proxy.maintain(&copies[1], || copies[1].set_data(Data::default())).await;

    assert_overwrites(&proxy.process.logs(OVERWRITTEN).await, &copies[1]);
}

#[tokio::test]
async fn one_of_two_nodes_does_not_heal_one_that_has_part_of_the_data() {
    let copies = three(false);
    let mut proxy = healing(in_front_of(&copies[..2])).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;
    let backup = copies[1].data();
    proxy.put("/items/b", "2").await;
    proxy.caught_up().await;

    proxy.maintain(&copies[1], || copies[1].set_data(backup)).await;

    proxy.process.logs(WAITS).await;
}

#[tokio::test]
async fn one_of_two_nodes_heals_the_other_after_a_write_in_doubt() {
    let copies = three(false);
    let mut proxy = healing(primary_mode(&copies[..2])).spawn().await;

    copies[1].fail(Fault::DiesAfter);
    proxy.post("/counter", "").await;

    assert_overwrites(&proxy.process.logs(OVERWRITTEN).await, &copies[1]);
}

/// A clone that fails leaves its target inactive, so that the source is the only node which an audit can ask.
async fn assert_failed_clone_is_not_repeated_from_a_backup(is_seen_to_leave: bool) {
    let copies = three(false);
    let flags = primary_mode(&copies[..2]).and(&["--timeout", "2s", "--heal", "--clone-command", "false"]);
    let mut proxy = flags.spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;
    let backup = copies[0].data();
    proxy.put("/items/b", "2").await;
    proxy.caught_up().await;

    copies[1].fail(Fault::DiesAfter);
    proxy.post("/counter", "").await;
    proxy.process.logs(OVERWRITTEN).await;
    proxy.process.logs("clone cancelled").await;
    let first_missed = proxy.put("/items/late", "3").await.header("spawn-sequence").unwrap().to_owned();

    let restore = || copies[0].set_data(backup);
    if is_seen_to_leave {
        proxy.maintain(&copies[0], restore).await;
    } else {
        restore();
    }
    proxy.process.logs(WAITS).await;

    // The first audit must not use up the evidence, so further ones have to run.
    let probes_of_lost_item = || copies[0].reads_of("/items/b");
    let so_far = probes_of_lost_item();
    eventually("two more audits", SOON, async || {
        let clones = proxy.process.log().iter().filter(|line| line.contains(OVERWRITTEN)).count();
        assert_eq!(clones, 1, "healing has begun another clone");
        (probes_of_lost_item() >= so_far + 2).then_some(())
    })
    .await;

    assert_eq!(proxy.queue(copies[0].addr).await["sync"]["state"] == "probation", is_seen_to_leave);
    let detail = proxy.status_detail(copies[1].addr).await;
    assert!(detail.starts_with("Its last clone did not finish"), "{detail}");
    assert!(detail.contains("Healing waits") && detail.contains("Compare their data first"), "{detail}");

    // The guide's way back to the node that has the data.
    let (restored, intact) = (copies[0].addr, copies[1].addr);
    assert!(proxy.change_with(restored, "?discard=true", r#"{"active":false}"#).await < 300);
    assert!(proxy.change(intact, r#"{"active":true}"#).await < 300);
    assert!(proxy.act(intact, "in-sync").await.status < 300);
    assert!(proxy.act(intact, &format!("sync?from={first_missed}")).await.status < 300);
    proxy.caught_up().await;
    assert_eq!(proxy.get("/items/b").await.text(), "2");
    assert_eq!(proxy.get("/items/late").await.text(), "3");
}

#[tokio::test]
async fn status_says_what_can_be_done_about_an_inactive_node() {
    let copies = three(false);
    let flags = primary_mode(&copies[..2]).and(&["--timeout", "2s", "--heal", "--clone-command", "false"]);
    let proxy = flags.spawn().await;
    let (source, target) = (copies[0].addr, copies[1].addr);

    copies[1].fail(Fault::DiesAfter);
    proxy.post("/counter", "").await;
    let detail = eventually("healing to plan another clone", SOON, async || {
        Some(proxy.status_detail(target).await).filter(|detail| detail.contains("Healing will try again"))
    })
    .await;
    assert!(
        detail.contains("exited with code 1") && detail.contains(&format!("clone?from={source}")),
        "{detail}"
    );

    proxy.change_with(source, "?discard=true", r#"{"active":false}"#).await;
    let detail = proxy.status_detail(source).await;
    assert!(detail.starts_with("It was deactivated") && detail.ends_with(r#"{"active":true}"#), "{detail}");
}

#[tokio::test]
async fn a_failed_clone_is_not_repeated_from_a_source_that_returns_from_a_backup() {
    assert_failed_clone_is_not_repeated_from_a_backup(true).await;
}

#[tokio::test]
async fn a_failed_clone_is_not_repeated_from_a_source_that_is_restored_unseen() {
    assert_failed_clone_is_not_repeated_from_a_backup(false).await;
}

#[tokio::test]
async fn the_only_copy_of_an_acknowledged_write_is_not_overwritten() {
    let copies = three(false);
    let proxy = healing(primary_mode(&copies)).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.all_serve().await;

    copies[0].set_data(Data::default());
    copies[1..].iter().for_each(|copy| copy.fail(Fault::Answers(409)));
    assert_eq!(proxy.post("/counter", "").await.status, 200);

    // Each node lacks one of the two writes.
    for (copy, reason) in copies.iter().zip(["data", "status", "status"]) {
        assert_eq!(proxy.out_of_sync(copy.addr).await["reason"], reason);
    }
    assert_eq!(proxy.get("/items/a").await.status, 503);
    assert!(!proxy.process.log().iter().any(|line| line.contains(OVERWRITTEN)));
}
