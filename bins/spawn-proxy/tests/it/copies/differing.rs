//! A node that differs is out of sync and serves nobody, until it is repaired.

use std::time::Duration;

use serde_json::Value;
use testkit::{TempDir, eventually};

use super::service::{Data, Fault, Service};
use super::{in_front_of, three};
use crate::harness::{Proxy, SOON};

async fn assert_serves_nobody(proxy: &Proxy, odd: &Service, path: &str) {
    for _ in 0..6 {
        let read = proxy.get(path).await;
        assert_eq!(read.status, 200);
        assert_ne!(read.header("spawn-node").unwrap(), odd.addr.to_string());
    }
}

#[tokio::test]
async fn a_node_that_refuses_what_others_stored_stays_out_until_an_operator_says_otherwise() {
    let copies = three(false);
    copies[2].fail(Fault::Answers(409));
    let mut proxy = in_front_of(&copies).and(&["--round-robin", "--ack", "quorum"]).spawn().await;
    assert_eq!(proxy.put("/items/a", "1").await.status, 200);
    let why = proxy.out_of_sync(copies[2].addr).await;
    assert_eq!(
        (&why["reason"], &why["sequence"], &why["answers"][copies[2].addr.to_string()]),
        (&"status".into(), &1.into(), &409.into())
    );
    assert!(proxy.process.logs("out of sync").await.contains("/clone?from="));
    proxy.put("/items/b", "2").await;
    proxy.caught_up().await;
    assert!(copies[2].data().items.contains_key("b"), "it still gets writes");
    proxy.restart().await;
    assert_eq!(proxy.results("/nodes").await[2]["sync"], why);
    assert_eq!(proxy.metric("node_out_of_sync{").await, 1.0);
    assert_serves_nobody(&proxy, &copies[2], "/items/a").await;
    assert_eq!(proxy.act(copies[2].addr, "in-sync").await.status, 200);
    proxy.all_serve().await;
}

#[tokio::test]
async fn declaring_a_node_in_sync_accepts_what_it_lacks_and_nothing_else() {
    for emptied in [0, 2] {
        let copies = three(false);
        let proxy = in_front_of(&copies).and(&["--timeout", "2s", "--ack", "quorum"]).start().await;
        proxy.put("/items/a", "1").await;
        proxy.caught_up().await;
        copies[2].fail(Fault::Answers(409));
        proxy.put("/items/b", "2").await;
        proxy.out_of_sync(copies[2].addr).await;

        assert_eq!(proxy.act(copies[2].addr, "in-sync").await.status, 200);
        proxy.maintain(&copies[2], || ()).await;
        proxy.all_serve().await;

        proxy.maintain(&copies[emptied], || copies[emptied].set_data(Data::default())).await;
        assert_eq!(proxy.out_of_sync(copies[emptied].addr).await["reason"], "data");
    }
}

#[tokio::test]
async fn a_sync_that_ends_in_agreeing_answers_brings_a_node_back() {
    let copies = three(false);
    copies[2].fail(Fault::Answers(409));
    let proxy = in_front_of(&copies).and(&["--ack", "quorum"]).start().await;
    proxy.put("/items/a", "1").await;
    proxy.out_of_sync(copies[2].addr).await;
    assert_eq!(proxy.act(copies[2].addr, "sync?from=1").await.status, 202);
    eventually("the node to be back", SOON, async || {
        (proxy.queue(copies[2].addr).await["state"] == "flowing").then_some(())
    })
    .await;
    proxy.all_serve().await;
    assert_eq!(copies[2].data(), copies[0].data());
}

#[tokio::test]
async fn the_only_copy_of_what_a_client_was_told_is_not_outvoted() {
    let copies = three(false);
    for copy in &copies[1..] {
        copy.fail(Fault::Answers(409));
        copy.slow_down(Duration::from_millis(500));
    }
    let proxy = in_front_of(&copies).and(&["--round-robin"]).start().await;
    assert_eq!(proxy.put("/items/a", "1").await.status, 200);
    for copy in &copies[1..] {
        proxy.out_of_sync(copy.addr).await;
        assert_serves_nobody(&proxy, copy, "/items/a").await;
    }
}

#[tokio::test]
async fn a_node_that_returns_empty_serves_nobody_and_is_healed() {
    let (copies, dir) = (three(false), TempDir::new());
    let (asked, copied) = (dir.join("asked"), dir.join("copied"));
    let command = format!("touch {}; until [ -e {} ]; do sleep 0.1; done", asked.display(), copied.display());
    let proxy = in_front_of(&copies)
        .and(&["--round-robin", "--timeout", "3s", "--heal", "--clone-command", &command])
        .spawn()
        .await;
    proxy.put("/items/old", "1").await;
    proxy.caught_up().await;
    copies[1].kill().await;
    proxy.healthy(copies[1].addr, false).await;
    copies[1].set_data(Data::default());
    copies[1].resume();
    eventually("the clone to begin", SOON, async || {
        assert_serves_nobody(&proxy, &copies[1], "/items/old").await;
        asked.exists().then_some(())
    })
    .await;
    copies[1].set_data(copies[0].data());
    dir.write("copied", "");
    proxy.all_serve().await;
}

#[tokio::test]
async fn reads_go_to_an_unchecked_node_only_if_no_checked_one_is_left() {
    let copies = three(false);
    let proxy = in_front_of(&copies).and(&["--round-robin"]).start().await;
    // It makes no resource that could be probed.
    proxy.post("/counter", "").await;
    proxy.caught_up().await;
    proxy.maintain(&copies[0], || copies[0].set_data(Data::default())).await;
    proxy.all_serve().await;

    // The unchecked node has each write first.
    copies[1..].iter().for_each(|copy| copy.slow_down(Duration::from_millis(50)));
    let writes = async {
        for _ in 0..5 {
            proxy.put("/items/a", "1").await;
        }
    };
    tokio::join!(writes, assert_serves_nobody(&proxy, &copies[0], "/counter"));

    for copy in &copies[1..] {
        copy.kill().await;
    }
    assert_eq!(proxy.get("/counter").await.header("spawn-node").unwrap(), copies[0].addr.to_string());
}

#[tokio::test]
async fn the_last_node_in_sync_heals_nobody_after_an_absence() {
    let copies = three(false);
    let mut proxy = in_front_of(&copies[..2]).and(&["--heal", "--clone-command", "true"]).spawn().await;
    proxy.post("/counter", "").await;
    proxy.caught_up().await;

    // There is nothing to probe, so nothing vouches for either.
    for copy in &copies[..2] {
        proxy.maintain(copy, || ()).await;
        let is_back = async || (proxy.queue(copy.addr).await["sync"]["state"] == "unchecked").then_some(());
        eventually("the node to serve unchecked", SOON, is_back).await;
    }

    copies[1].fail(Fault::Answers(409));
    proxy.post("/counter", "").await;
    proxy.out_of_sync(copies[1].addr).await;
    let line = proxy.process.logs("healing waits").await;
    assert!(line.contains("no other node is known to have kept its data"), "{line}");
}

#[tokio::test]
async fn a_read_of_a_known_target_shows_a_restart_that_nobody_saw() {
    let copies = three(true);
    let proxy = in_front_of(&copies).and(&["--mode", "primary", "--timeout", "2s"]).start().await;
    let path = proxy.create("1").await;
    proxy.get(&path).await;
    proxy.all_serve().await;
    copies[0].set_data(Data::default());

    // A 404 may be the truth, as for a link that works once, so it only starts an audit.
    assert_eq!(proxy.get(&path).await.status, 404);
    assert_eq!(proxy.out_of_sync(copies[0].addr).await["reason"], "data");
    assert_serves_nobody(&proxy, &copies[0], &path).await;
}

#[tokio::test]
async fn the_audit_of_another_node_shows_a_restart_that_nobody_saw() {
    let copies = three(false);
    let proxy = in_front_of(&copies).and(&["--timeout", "2s"]).start().await;
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;

    copies[1].set_data(Data::default());
    proxy.maintain(&copies[0], || ()).await;

    assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "data");
}

#[tokio::test]
async fn the_state_page_shows_a_restart_that_nobody_saw() {
    for emptied in [0, 2] {
        let (copies, dir) = (three(false), TempDir::new());
        let settings = "timeout = '2s'\nhealth-check.state-url = '/state'";
        let proxy = in_front_of(&copies).settings(&dir, settings).start().await;
        proxy.post("/counter", "").await;
        proxy.caught_up().await;

        // Only the page that all nodes had after the last write shows that the others are right.
        let reads = copies[0].reads_of("/state");
        let has_compared = async || (copies[0].reads_of("/state") > reads + 1).then_some(());
        eventually("the state pages to be compared", SOON, has_compared).await;

        copies[emptied].set_data(Data::default());
        assert_eq!(proxy.out_of_sync(copies[emptied].addr).await["reason"], "state");
        assert_eq!(proxy.get("/counter").await.json()["value"], 1);
    }
}

#[tokio::test]
async fn a_node_whose_bodies_keep_differing_gets_no_reads_until_they_agree_again() {
    let copies = three(false);
    copies[1].set_data(Data { counter: 7, ..copies[1].data() });
    let proxy = in_front_of(&copies).and(&["--ack", "all", "--round-robin"]).start().await;
    let write_until = async |state: Value| {
        eventually(format!("the node to be {state}"), SOON, async || {
            proxy.post("/counter", "").await;
            (proxy.queue(copies[1].addr).await["sync"]["state"] == state).then_some(())
        })
        .await;
    };

    write_until("unchecked".into()).await;
    assert!(copies[0].data().counter >= 5);
    assert_serves_nobody(&proxy, &copies[1], "/counter").await;

    proxy.caught_up().await;
    copies[1].set_data(copies[0].data());
    write_until(Value::Null).await;
}

#[tokio::test]
async fn an_upgrade_that_adds_a_field_to_stored_documents_costs_no_node() {
    let copies = three(false);
    let proxy = in_front_of(&copies).and(&["--timeout", "1s"]).start().await;
    proxy.put("/items/a", r#"{"text":"milk"}"#).await;
    proxy.caught_up().await;
    let mut migrated = copies[0].data();
    migrated.items.values_mut().for_each(|(body, _)| *body = r#"{"text":"milk","done":false}"#.into());

    for copy in &copies {
        proxy.maintain(copy, || copy.set_data(migrated.clone())).await;
        proxy.all_serve().await;
    }

    eventually("all nodes to be checked again", SOON, async || {
        proxy.results("/queues").await.iter().all(|queue| queue["sync"].is_null()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn generated_ids_in_broadcast_mode_take_the_followers_out_and_name_the_mode() {
    let copies = three(true);
    let proxy = in_front_of(&copies).and(&["--mode", "broadcast", "--round-robin"]).start().await;
    let path = proxy.create("1").await;

    for copy in &copies[1..] {
        let sync = proxy.out_of_sync(copy.addr).await;
        assert_eq!(sync["reason"], "ids");
        assert!(sync["next"].as_str().unwrap().contains("--mode primary"), "{sync}");
        assert_serves_nobody(&proxy, copy, &path).await;
    }
}
