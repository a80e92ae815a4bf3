//! Healing overwrites a node only on good grounds, and otherwise leaves the choice to a person.

use testkit::eventually;
use testkit::http::{ask, get};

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
    let status = get(proxy.api, "/status").await.json();
    let parts = status["data"]["parts"].as_array().unwrap();
    let part = parts.iter().find(|part| part["name"] == node.addr.to_string()).unwrap();

    let detail = part["detail"].as_str().unwrap();
    assert!(detail.contains("Healing waits for a person, because only one node"), "{detail}");
    let calls = detail.split(". ").find_map(|sentence| sentence.strip_prefix(choice)).expect(detail);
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

#[tokio::test]
async fn the_only_copy_of_an_acknowledged_write_is_not_overwritten() {
    let copies = three(false);
    let mut proxy = healing(primary_mode(&copies)).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.all_serve().await;

    copies[0].set_data(Data::default());
    copies[1..].iter().for_each(|copy| copy.fail(Fault::Answers(409)));
    assert_eq!(proxy.post("/counter", "").await.status, 200);

    assert_eq!(proxy.out_of_sync(copies[0].addr).await["reason"], "data");
    assert!(proxy.process.logs(WAITS).await.contains("only copy of write 2"));
}
