//! Dead letters: retrying and deleting them, also under faults.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::{Response, ask};
use testkit::recorder::inversions_per_path;
use testkit::{Act, IncomingRequest, RecorderNode, Rng, Rule, eventually};

use crate::faults::first_of_each;
use crate::harness::{Flags, Proxy, SOON};

/// Path ordering, because with global ordering every later write overtakes a dead letter.
const GIVE_UP_SOON: [&str; 6] = ["--max-attempts", "1", "--retry-max", "20ms", "--ordering", "path"];

async fn post(proxy: &Proxy, target: &str) -> Response {
    ask("POST", target).of(proxy.api).await
}

async fn delete(proxy: &Proxy, target: &str) -> Response {
    ask("DELETE", target).of(proxy.api).await
}

/// The sequences of a node's dead letters.
async fn letters(proxy: &Proxy, node: &RecorderNode) -> Vec<u64> {
    let found = proxy.results(&format!("/dead-letters?node={}", node.addr())).await;
    found.iter().filter_map(|letter| letter["sequence"].as_u64()).collect()
}

async fn dies(proxy: &Proxy, node: &RecorderNode, sequences: &[u64]) {
    eventually(format!("dead letters {sequences:?}"), SOON, async || {
        (letters(proxy, node).await == sequences).then_some(())
    })
    .await;
}

/// The sequences of the writes that a node applied, in order of arrival.
pub(crate) fn taken(node: &RecorderNode) -> Vec<u64> {
    node.entries().iter().filter(|entry| entry.applied).filter_map(|entry| entry.sequence).collect()
}

pub(crate) async fn takes(node: &RecorderNode, sequences: &[u64]) {
    eventually(format!("{} to have {sequences:?}", node.name()), SOON, async || {
        (taken(node) == sequences).then_some(())
    })
    .await;
}

#[tokio::test]
async fn dead_letter_is_retried_unless_overtaken() {
    let nodes = RecorderNode::start_many(2);
    let mut proxy = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON).spawn().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a"));
    assert_eq!(proxy.put("/a/1", "1").await.status, 200);
    dies(&proxy, sick, &[1]).await;
    let letter = format!("/dead-letters/{}/1", sick.addr());
    for (target, status) in [
        (format!("/dead-letters/{}/2/retry", sick.addr()), 404),
        (format!("/dead-letters/{}/1/retry", nodes[0].addr()), 404),
        ("/dead-letters/h:1/1/retry".to_owned(), 404),
        (format!("/dead-letters/{}/x/retry", sick.addr()), 400),
        ("/dead-letters/x/1/retry".to_owned(), 400),
    ] {
        assert_eq!(post(&proxy, &target).await.status, status, "{target}");
    }
    // The node still fails, so the write is dead-lettered again.
    assert_eq!(post(&proxy, &format!("{letter}/retry")).await.status, 202);
    eventually("a second dead letter", SOON, async || {
        let letters = proxy.results("/dead-letters").await;
        (letters.len() == 1 && letters[0]["attempts"].as_u64() >= Some(2)).then_some(())
    })
    .await;
    sick.heal();
    assert_eq!(proxy.put("/b", "2").await.status, 200);
    takes(sick, &[2]).await;
    let answer = post(&proxy, &format!("{letter}/retry")).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let data = &answer.json()["data"];
    assert_eq!((&data["total"], &data["results"][0]["sequence"]), (&json!(1), &json!(1)));
    takes(sick, &[2, 1]).await;
    eventually("the letter to go", SOON, async || letters(&proxy, sick).await.is_empty().then_some(())).await;
    eventually("write 1 to be delivered", SOON, async || {
        let write = &proxy.results("/updates/1").await[0];
        (write["nodes"][sick.addr().to_string()]["state"] == "delivered").then_some(())
    })
    .await;
    // The next dead letter is overtaken by a later write.
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a/1"));
    assert_eq!(proxy.put("/a/1", "3").await.status, 200);
    eventually("it to be given up", SOON, async || (!letters(&proxy, sick).await.is_empty()).then_some(()))
        .await;
    assert_eq!(proxy.put("/a", "4").await.status, 200);
    takes(sick, &[2, 1, 4]).await;
    let letter = format!("/dead-letters/{}/3/retry", sick.addr());
    for _ in 0..2 {
        let refused = post(&proxy, &letter).await;
        assert_eq!(refused.status, 409, "{}", refused.text());
        assert!(refused.text().contains("Write 4"), "{}", refused.text());
        // The overtaken flag survives a kill.
        proxy.restart().await;
    }
    sick.heal();
    assert_eq!(post(&proxy, &format!("{letter}?reorder=true")).await.status, 202);
    eventually("it to be sent", SOON, async || taken(sick).contains(&3).then_some(())).await;
}

#[tokio::test]
async fn dead_letter_is_marked_overtaken_before_the_later_write_is_sent() {
    let nodes = RecorderNode::start_many(2);
    let mut proxy = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON).spawn().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes());
    assert_eq!(proxy.put("/a", "1").await.status, 200);
    dies(&proxy, sick, &[1]).await;
    sick.heal();
    // A directory in place of its temporary file keeps the dead letter from being rewritten.
    let folder = proxy.dir.join("data/log/dead");
    let letter = std::fs::read_dir(&folder).unwrap().next().unwrap().unwrap().file_name();
    let in_the_way = folder.join(format!("{}.new", letter.to_str().unwrap()));
    std::fs::create_dir(&in_the_way).unwrap();
    assert_eq!(proxy.put("/a", "2").await.status, 200);
    proxy.process.logs("cannot record that dead letters are overtaken").await;
    assert_eq!(proxy.pending(sick.addr()).await, 1);
    std::fs::remove_dir(&in_the_way).unwrap();
    proxy.caught_up().await;
    let refused = post(&proxy, &format!("/dead-letters/{}/1/retry", sick.addr())).await;
    assert_eq!(refused.status, 409, "{}", refused.text());
}

#[tokio::test]
async fn dead_letter_is_overtaken_by_writes_that_waited_for_it() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON).start().await;
    let sick = &nodes[1];
    let odd = |request: &IncomingRequest<'_>| {
        let sequence = request.headers.get("spawn-sequence").and_then(|sequence| sequence.to_str().ok());
        sequence.and_then(|sequence| sequence.parse::<u64>().ok()).is_some_and(|sequence| sequence % 2 == 1)
    };
    sick.rule(Rule::new(Act::Status(503)).writes().when(odd));
    for round in 1..=5 {
        let (given_up, by) = (round * 2 - 1, round * 2);
        for body in ["first", "second"] {
            assert_eq!(proxy.put("/a", body).await.status, 200);
        }
        eventually("the second to arrive", SOON, async || taken(sick).contains(&by).then_some(())).await;
        eventually("the first to be given up", SOON, async || {
            letters(&proxy, sick).await.contains(&given_up).then_some(())
        })
        .await;
        let refused = post(&proxy, &format!("/dead-letters/{}/{given_up}/retry", sick.addr())).await;
        assert_eq!(refused.status, 409, "{}", refused.text());
        assert!(refused.text().contains(&format!("Write {by}")), "{}", refused.text());
    }
}

#[tokio::test]
async fn all_are_tried_again_in_order_and_the_refused_are_listed() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON).start().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a"));
    for target in ["/a/1", "/a/1", "/a/2", "/b"] {
        assert_eq!(proxy.put(target, "x").await.status, 200);
    }
    dies(&proxy, sick, &[1, 2, 3]).await;
    sick.heal();
    assert_eq!(proxy.put("/a/2", "y").await.status, 200);
    takes(sick, &[4, 5]).await;
    let answer = post(&proxy, &format!("/dead-letters/retry?node={}", sick.addr())).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let data = answer.json()["data"].clone();
    let sequences = |of: &Value| {
        let items = of.as_array().cloned().unwrap_or_default();
        items.iter().filter_map(|item| item["sequence"].as_u64()).collect::<Vec<_>>()
    };
    assert_eq!((sequences(&data["results"]), sequences(&data["refused"])), (vec![1, 2], vec![3]), "{data}");
    assert_eq!(data["refused"][0]["error"], 409);
    takes(sick, &[4, 5, 1, 2]).await;
    assert_eq!(letters(&proxy, sick).await, [3]);
    // A node can be deactivated only when its queue is empty, in the log too.
    proxy.caught_up().await;
    // An inactive node keeps its dead letters, and they can be removed.
    assert_eq!(proxy.change(sick.addr(), r#"{"active":false}"#).await, 202);
    assert_eq!(
        post(&proxy, &format!("/dead-letters/{}/3/retry?reorder=true", sick.addr())).await.status,
        409
    );
    assert_eq!(delete(&proxy, &format!("/dead-letters/{}/9", sick.addr())).await.status, 404);
    assert_eq!(delete(&proxy, "/dead-letters?node=h:1").await.json()["data"]["discarded"], 0);
    let gone = delete(&proxy, &format!("/dead-letters/{}/3", sick.addr())).await;
    assert_eq!((gone.status, gone.json()["data"].clone()), (200, json!({ "discarded": 1, "success": true })));
    assert!(letters(&proxy, sick).await.is_empty());
}

#[tokio::test]
async fn all_are_tried_again_although_the_client_leaves() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON).start().await;
    let sick = &nodes[1..];
    sick.iter().for_each(|node| node.fail_with(503));
    assert_eq!(proxy.put("/a", "1").await.status, 200);
    for node in sick {
        dies(&proxy, node, &[1]).await;
        node.heal();
        node.rule(Rule::new(Act::Late(Duration::from_secs(5))).writes());
    }
    // Retries have to wait for this slow delivery.
    assert_eq!(proxy.put("/b", "2").await.status, 200);
    for node in sick {
        takes(node, &[2]).await;
    }
    let request = ask("POST", "/dead-letters/retry").try_of(proxy.api);
    // Long enough for a stalled proxy to start on the request before the client leaves.
    let patience = Duration::from_millis(2200);
    assert!(tokio::time::timeout(patience, request).await.is_err(), "it was too quick");
    for node in sick {
        takes(node, &[2, 1]).await;
    }
}

#[tokio::test]
async fn a_kill_in_the_middle_of_trying_all_again_loses_none() {
    let mut rng = Rng::from_env();
    let nodes = RecorderNode::start_many(2);
    let flags = ["--max-attempts", "1", "--retry-max", "20ms"];
    let mut proxy = Flags::new().nodes(&nodes).and(&flags).spawn().await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a"));
    let all: Vec<u64> = (1..=40).collect();
    for number in &all {
        assert_eq!(proxy.put(&format!("/a/{}", number % 5), &number.to_string()).await.status, 200);
    }
    eventually("all to be given up", SOON * 3, async || {
        // A successful write, so that the node counts as healthy.
        assert_eq!(proxy.put("/b", "fine").await.status, 200);
        (letters(&proxy, sick).await == all).then_some(())
    })
    .await;
    sick.forget();
    sick.heal();
    sick.rule(Rule::new(Act::Delay(Duration::from_millis(10))).writes());
    for _ in 0..4 {
        let target = "/dead-letters/retry?reorder=true";
        let request = ask("POST", target).try_of(proxy.api);
        let kill = tokio::time::sleep(Duration::from_millis(rng.within(1..150)));
        let _ = tokio::join!(tokio::time::timeout(SOON, request), kill);
        proxy.restart().await;
        proxy.healthy(sick.addr(), true).await;
    }
    assert_eq!(post(&proxy, "/dead-letters/retry?reorder=true").await.status, 202);
    proxy.caught_up().await;
    let mut have: Vec<u64> = taken(sick).into_iter().filter(|sequence| all.contains(sequence)).collect();
    assert_eq!(
        inversions_per_path(&[first_of_each(sick.entries().iter())]),
        [],
        "first arrivals, seed {}",
        rng.number()
    );
    have.sort_unstable();
    have.dedup();
    assert_eq!(have, all);
    assert!(letters(&proxy, sick).await.is_empty());
    let attempts: Vec<_> = sick.entries().iter().map(|entry| (entry.sequence, entry.attempt)).collect();
    let distinct: std::collections::HashSet<_> = attempts.iter().collect();
    assert_eq!(distinct.len(), attempts.len(), "an attempt number was used twice");
}
