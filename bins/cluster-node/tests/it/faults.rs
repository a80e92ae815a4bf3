//! Faults: killed and hung nodes, and wrong secrets.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::apps;
use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
async fn killed_nodes_leave_at_once_and_the_minority_loses_the_quorum() {
    let mut nodes = Plan::of(3).spawn().await;
    let mut events = nodes[0].events(None).await;
    let begin = Instant::now();
    nodes[2].process.kill9();
    assert_eq!(events.next("leave").await.data["node"], "n3");
    println!("the death was reported after {:?}", begin.elapsed());
    assert_eq!(nodes[0].state().await["quorum"], true);
    nodes[1].process.kill9();
    assert_eq!(events.next("leave").await.data["node"], "n2");
    assert_eq!(events.next("quorum").await.data["quorum"], false);
    let ready = testkit::http::get(nodes[0].api, "/readyz").await;
    assert_eq!(ready.status, 200, "no quorum is a condition, not an illness");
    assert!(ready.text().contains("no quorum: 1 of 3"), "{}", ready.text());
    assert!(begin.elapsed() < SOON);

    nodes[1].restart().await;
    assert_eq!(events.next("join").await.data["node"], "n2");
    assert_eq!(events.next("quorum").await.data["quorum"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_shutdown_is_reported_as_a_leave_at_once() {
    let mut nodes = Plan::of(2).flags(&["--read-timeout", "60s"]).spawn().await;
    let mut events = nodes[0].events(None).await;
    let ended = nodes[1].process.stop().await;
    assert!(ended.success(), "{ended}");
    assert_eq!(events.next("leave").await.data["node"], "n2");
    nodes[1].process.logs("left the cluster").await;
    nodes[1].restart().await;
    assert_eq!(events.next("join").await.data["node"], "n2");
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_node_blocks_no_sender_and_its_losses_are_reported() {
    let plan = Plan::of(3).flags(&["--window", "64KiB", "--max-message", "16KiB", "--read-timeout", "60s"]);
    let nodes = plan.spawn().await;
    let mut at1 = nodes[0].events(None).await;
    let mut at2 = nodes[1].events(None).await;
    nodes[2].process.sigstop();
    let body = "x".repeat(8 << 10);
    let mut undelivered = Vec::new();
    for _ in 0..600 {
        let answer = nodes[0].call("POST", "/broadcast", body.clone()).await;
        if answer.status == 503 {
            assert_eq!(answer.header("retry-after"), Some("1"));
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        }
        let data = answer.json()["data"].clone();
        let event = at2.next("message").await;
        assert_eq!(event.data["sequence"], data["sequence"], "the healthy one gets each in order");
        if data["undelivered"] == json!(["n3"]) {
            undelivered.push(data["sequence"].as_u64().unwrap());
        }
    }
    assert!(!undelivered.is_empty(), "the window is full");
    let lost = at1.next("undelivered").await.data;
    assert_eq!(lost["node"], "n3");
    assert!(lost["count"].as_u64().unwrap() >= 1, "{lost}");
    let dump = nodes[0].done("POST", "/statedump", "").await;
    assert_eq!(dump["nodes"]["n3"]["stalled"], true, "{dump}");
    nodes[2].process.sigcont();
    nodes[0].sees("n3", "Online").await;
    let mut at3 = nodes[2].events(None).await;
    testkit::eventually("n3 to take messages again", SOON, async || {
        let data = nodes[0].done("POST", "/send/n3", "back").await;
        (data["accepted"] == json!(["n3"])).then_some(())
    })
    .await;
    loop {
        if at3.next("message").await.data["payload"] == "back" {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_for_acknowledgements_until_a_second_signal() {
    let mut nodes = Plan::of(2).flags(&["--drain-timeout", "60s", "--read-timeout", "60s"]).spawn().await;
    nodes[1].process.sigstop();
    nodes[0].done("POST", "/broadcast", "x").await;
    nodes[0].process.signal(Signal::TERM);
    nodes[0].process.logs("draining").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(nodes[0].process.exit_status(), None, "it waits");
    nodes[0].process.signal(Signal::TERM);
    assert_eq!(nodes[0].process.ended(SOON).await.code(), Some(1));
    nodes[1].process.sigcont();
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_reports_messages_queued_for_an_unreachable_peer() {
    let mut nodes = Plan::of(2).spawn().await;
    let mut events = nodes[0].events(None).await;
    nodes[1].process.kill9();
    assert_eq!(events.next("leave").await.data["node"], "n2");
    let sent = nodes[0].done("POST", "/broadcast", "x").await;
    assert_eq!(sent["accepted"], json!(["n2"]));
    assert!(nodes[0].process.stop().await.success());
    let lost = events.next("undelivered").await.data;
    assert_eq!((&lost["node"], &lost["count"]), (&json!("n2"), &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_application_takes_bounded_memory() {
    const MESSAGES: usize = 400;
    let plan = Plan::of(2).flags(&["--app-patience", "100ms"]);
    let nodes = apps::spawn(&plan, 2).await;
    let stopped = zmq::Context::new().socket(zmq::DEALER).unwrap();
    stopped.set_rcvhwm(1).unwrap();
    stopped.set_linger(0).unwrap();
    stopped.connect(&apps::endpoint(&plan, 2)).unwrap();
    stopped.send_multipart(["hello", "2000"], 0).unwrap();
    apps::sessions(&nodes[1], 1).await;
    let number = |text: String| {
        text.lines().find_map(|line| line.strip_prefix("cluster_node_received_total ")?.parse().ok())
    };
    testkit::eventually("the messages at n2", SOON * 2, async || {
        for _ in 0..10 {
            nodes[0].call("POST", "/broadcast", vec![b'x'; 1 << 20]).await;
        }
        let received: usize = number(testkit::http::get(nodes[1].api, "/metrics").await.text())?;
        (received >= MESSAGES).then_some(())
    })
    .await;
    let memory = nodes[1].process.rss() >> 20;
    println!("{memory} MiB after {MESSAGES} MiB of messages");
    assert!(memory < 300, "{memory} MiB");
}

/// The sequence numbers of the messages received until the stream ends or the message `end` arrives.
async fn sequences(mut events: Stream) -> Vec<u64> {
    let mut came = Vec::new();
    while let Some(event) = events.try_next().await {
        if event.data["payload"] == "end" {
            break;
        }
        if event.kind == "message" {
            came.push(event.data["sequence"].as_u64().unwrap());
        }
    }
    came
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_ends_during_an_upload_loses_no_accepted_message() {
    let mut nodes = Plan::of(2).flags(&["--drain-timeout", "2s"]).spawn().await;
    let mut reports = nodes[0].events(None).await;
    let before = tokio::spawn(sequences(nodes[1].events(None).await));
    let mut upload = testkit::Raw::connect(nodes[1].api).await;
    let (path, token) = (nodes[1].path("/broadcast"), &nodes[1].token);
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n");
    upload.send(format!("{head}Content-Length: 100\r\nExpect: 100-continue\r\n\r\n")).await;
    upload.read_until(b"100 Continue\r\n\r\n").await.unwrap();
    upload.send("unfinished").await;

    let mut accepted = 0;
    let mut send = async |from: &Node| {
        let sent = from.done("POST", "/broadcast", "x").await;
        accepted += usize::from(sent["accepted"] == json!(["n2"]));
    };
    for at in 0..200 {
        if at == 100 {
            nodes[1].process.signal(Signal::TERM);
        }
        send(&nodes[0]).await;
    }
    while nodes[1].process.exit_status().is_none() {
        send(&nodes[0]).await;
    }
    nodes[1].restart().await;
    let after = tokio::spawn(sequences(nodes[1].events(Some("0")).await));
    nodes[0].sees("n2", "Online").await;
    nodes[0].done("POST", "/broadcast", "end").await;

    let mut came = before.await.unwrap();
    came.extend(after.await.unwrap());
    assert!(came.is_sorted_by(|one, next| one < next), "in order, each once");
    let mut undelivered = 0;
    while came.len() + undelivered < accepted {
        let lost = reports.next("undelivered").await.data;
        undelivered += usize::try_from(lost["count"].as_u64().unwrap()).unwrap();
    }
    println!("{accepted} were accepted, {} came, {undelivered} were reported", came.len());
    assert_eq!(came.len() + undelivered, accepted);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_secret_is_reported_on_both_sides() {
    let plan = Plan::of(2);
    let mut n1 = Node::spawn(&plan.program(1), 1).await;
    plan.secret(2, OTHER);
    let mut process = plan.program(2).start();
    let api = process.listening("api").await;
    let there = process.logs("it has a different secret or key").await;
    assert!(there.contains("our key is") && there.contains(&plan.address(1)), "{there}");
    // A client that has already hung up is logged without an address, so wait for a later attempt.
    let here = testkit::eventually("who is refused", SOON, async || {
        let mut lines = n1.process.log().into_iter();
        lines.find(|line| line.contains("refused: ") && line.contains("127.0.0.1"))
    })
    .await;
    assert!(here.contains("own_key"), "{here}");
    let mut events = n1.events(Some("0")).await;
    while !events.next("log").await.data["message"].as_str().unwrap().starts_with("refused 127.0.0.1") {}
    let state = testkit::http::get(api, "/api/v1/cluster/n2").await.json()["data"].clone();
    assert_ne!(state["nodes"]["n1"]["status"], "Online");
    assert_ne!(n1.state().await["nodes"]["n2"]["status"], "Online");
    testkit::eventually("the reason to be shown", SOON, async || {
        let state = testkit::http::get(api, "/api/v1/cluster/n2").await.json()["data"].clone();
        state["nodes"]["n1"]["error"].as_str().filter(|error| error.contains("secret")).map(drop)
    })
    .await;
    let metrics = testkit::http::get(n1.api, "/metrics").await.text();
    assert!(!metrics.contains("cluster_node_denied_total 0\n"), "{metrics}");
    n1.process.stop().await;
}
