//! Reads see what was answered.

use std::collections::BTreeSet;
use std::time::Duration;

use testkit::eventually;
use testkit::http::ask;

use super::service::Fault;
use super::{in_front_of, post, three};
use crate::harness::SOON;

#[tokio::test]
async fn a_client_reads_its_own_write_in_every_order() {
    for ordering in ["global", "causal", "path"] {
        let copies = three(false);
        copies[1].slow_down(Duration::from_millis(40));
        let proxy = in_front_of(&copies).and(&["--round-robin", "--ordering", ordering]).start().await;
        for number in 0..20 {
            let path = format!("/items/{}", number % 3);
            proxy.put(&path, &number.to_string()).await;
            assert_eq!(proxy.get(&path).await.text(), number.to_string(), "{ordering}");
        }
    }
}

#[tokio::test]
async fn a_slow_write_stalls_no_read_and_is_never_unseen() {
    let copies = three(false);
    copies[0].fail(Fault::Lingers(SOON * 2));
    let proxy = in_front_of(&copies).and(&["--round-robin", "--timeout", "60s"]).start().await;
    let slow = tokio::spawn(post("/counter", "").of(proxy.addr));
    eventually("the write to arrive", SOON, async || (copies[0].writes() == 1).then_some(())).await;
    let mut seen = Vec::new();
    for _ in 0..12 {
        seen.push(proxy.get("/counter").await.json()["value"].as_u64().unwrap());
    }
    assert!(seen.is_sorted() && !slow.is_finished(), "{seen:?}");
}

#[tokio::test]
async fn a_read_waits_for_a_slow_node_when_the_only_fresh_one_dies() {
    let copies = three(false);
    copies[1..].iter().for_each(|copy| copy.slow_down(Duration::from_millis(700)));
    let proxy = in_front_of(&copies).start().await;
    proxy.put("/items/a", "new").await;
    copies[0].kill().await;
    assert_eq!(proxy.get("/items/a").await.text(), "new");
}

#[tokio::test]
async fn reads_with_a_minimum_sequence_take_turns_too() {
    let copies = three(false);
    let proxy = in_front_of(&copies[..2]).and(&["--round-robin"]).start().await;
    proxy.put("/items/a", "new").await;
    proxy.caught_up().await;
    let mut served = BTreeSet::new();
    for _ in 0..6 {
        let read = ask("GET", "/items/a").header("Spawn-Min-Sequence", 1).of(proxy.addr).await;
        served.insert(read.header("spawn-node").unwrap().to_owned());
    }
    assert_eq!(served.len(), 2);
}
