//! A message reaches a reader, or its sender is told, whatever happens to the reader and its node.

use cluster::Event;
use cluster::app::App;
use serde_json::json;

use crate::apps::{endpoint, sessions, spawn, start};
use crate::harness::*;

async fn send(from: &Node, payloads: &[&str]) {
    for payload in payloads {
        assert_eq!(from.done("POST", "/send/n2", *payload).await["accepted"], json!(["n2"]));
    }
}

async fn next_message(app: &mut App) -> String {
    loop {
        let event = tokio::time::timeout(SOON, app.next()).await.unwrap().unwrap();
        if let Event::Message(message) = event {
            return String::from_utf8(message.payload.to_vec()).unwrap();
        }
    }
}

/// The range and the count of the next loss.
async fn next_loss(events: &mut Stream) -> [u64; 3] {
    let lost = events.next("undelivered").await.data;
    ["from", "to", "count"].map(|field| lost[field].as_u64().unwrap())
}

/// Waits until n2 has acknowledged everything.
async fn acknowledged(sender: &Node) {
    testkit::eventually("the acknowledgement", SOON, async || {
        let metrics = testkit::http::get(sender.api, "/metrics").await.text();
        metrics.contains("cluster_node_peer_queue_messages{peer=\"n2\"} 0.0\n").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn application_gets_what_waited_for_it_and_the_sender_hears_of_what_it_left_unfinished() {
    let plan = Plan::of(2);
    let nodes = start(&plan, 2).await;
    let mut told = nodes[0].events(None).await;
    send(&nodes[0], &["before its start", "unfinished"]).await;
    acknowledged(&nodes[0]).await;

    let mut first = App::connect(&endpoint(&plan, 2), 1).await.unwrap();
    assert_eq!(next_message(&mut first).await, "before its start");
    assert_eq!(next_message(&mut first).await, "unfinished");
    send(&nodes[0], &["buffered"]).await;
    drop(first);
    sessions(&nodes[1], 0).await;
    send(&nodes[0], &["during the restart"]).await;

    let mut second = App::connect(&endpoint(&plan, 2), 100).await.unwrap();
    assert_eq!(next_message(&mut second).await, "buffered");
    assert_eq!(next_message(&mut second).await, "during the restart");
    let [from, to, count] = next_loss(&mut told).await;
    assert!((from..=to).contains(&2) && count == 1, "{count} among {from} to {to}");
}

#[tokio::test(flavor = "multi_thread")]
async fn application_that_keeps_only_its_sender_takes_no_messages() {
    let plan = Plan::of(2);
    let nodes = start(&plan, 2).await;
    let mut told = nodes[0].events(None).await;
    let mut first = App::connect(&endpoint(&plan, 2), 100).await.unwrap();
    send(&nodes[0], &["unfinished"]).await;
    assert_eq!(next_message(&mut first).await, "unfinished");

    let sender = first.sender();
    drop(first);
    assert_eq!(next_loss(&mut told).await, [1, 1, 1]);

    send(&nodes[0], &["for the next"]).await;
    acknowledged(&nodes[0]).await;
    let mut second = App::connect(&endpoint(&plan, 2), 100).await.unwrap();
    assert_eq!(next_message(&mut second).await, "for the next");

    sender.send(cluster::Target::Cluster, "still here").await.unwrap().await.unwrap();
    assert_eq!(told.next("message").await.data["payload"], "still here");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_event_stream_gets_what_waited_but_nothing_that_was_read() {
    let nodes = Plan::of(2).start().await;
    send(&nodes[0], &["one"]).await;
    acknowledged(&nodes[0]).await;

    let mut first = nodes[1].events(None).await;
    assert_eq!(first.next("quorum").await.data["members"], json!(["n1"]));
    assert_eq!(first.next("message").await.data["payload"], "one");

    let mut second = nodes[1].events(None).await;
    send(&nodes[0], &["two"]).await;
    assert_eq!(second.next("message").await.data["payload"], "two");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_actions_that_nobody_reads_are_reported_and_hold_up_no_query() {
    let nodes = Plan::of(2).flags(&["--resend-for", "2s", "--on-query", "cat"]).spawn().await;
    let mut told = nodes[0].events(None).await;
    send(&nodes[0], &["one", "two"]).await;
    nodes[0].done("POST", "/admin/n2/flush", "").await;

    assert_eq!(nodes[0].done("POST", "/query/ping", "").await["missing"], json!([]));

    let mut lost = 0;
    while lost < 3 {
        lost += next_loss(&mut told).await[2];
    }
    assert_eq!(lost, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_node_holds_when_it_ends_is_reported() {
    for is_killed in [false, true] {
        let plan = Plan::of(2);
        let mut nodes = spawn(&plan, 2).await;
        let mut told = nodes[0].events(None).await;
        send(&nodes[0], &["one", "two"]).await;
        acknowledged(&nodes[0]).await;

        if is_killed {
            nodes[1].restart().await;
        } else {
            nodes[1].done("POST", "/admin/n2/shutdown", "").await;
        }
        assert_eq!(next_loss(&mut told).await, [1, 2, 2], "killed: {is_killed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn response_says_for_whom_a_message_is_only_queued() {
    let plan = Plan::of(3);
    let nodes = [Node::start(&plan.program(1), 1).await, Node::start(&plan.program(2), 2).await];
    joined(&nodes).await;

    let sent = nodes[0].done("POST", "/broadcast", "x").await;
    assert_eq!((&sent["accepted"], &sent["queued"]), (&json!(["n2", "n3"]), &json!(["n3"])));
    assert_eq!(nodes[0].done("POST", "/send/n2", "x").await.get("queued"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_of_applications_and_their_node_lose_no_message_in_silence() {
    let faults = std::env::var("MUSTER_KILLS").map_or(4, |kills| kills.parse::<u64>().unwrap());
    let mut rng = testkit::Rng::from_env();
    let plan = Plan::of(2);
    let mut nodes = spawn(&plan, 2).await;
    let mut told = nodes[0].events(None).await;

    let mut sent = 0;
    let mut reported = 0;
    // Messages that were accepted, and that were neither read nor reported. Each is its own sequence.
    let mut open = std::collections::BTreeSet::new();
    for _ in 0..faults {
        for _ in 0..20 {
            sent += 1;
            send(&nodes[0], &[&sent.to_string()]).await;
            open.insert(sent);
        }

        let credit = rng.within(1..10);
        let mut app = App::connect(&endpoint(&plan, 2), credit).await.unwrap();
        for _ in 0..rng.within(0..15) {
            open.remove(&next_message(&mut app).await.parse::<u64>().unwrap());
        }
        drop(app);

        match rng.within(0..3) {
            0 => sessions(&nodes[1], 0).await,
            1 => nodes[1].restart().await,
            _ => {
                nodes[1].process.stop().await;
                nodes[1].restart().await;
            }
        }
        joined(&nodes).await;
    }

    let mut app = App::connect(&endpoint(&plan, 2), 100).await.unwrap();
    send(&nodes[0], &["the last"]).await;
    while let Ok(number) = next_message(&mut app).await.parse::<u64>() {
        open.remove(&number);
    }

    while !open.is_empty() {
        let [from, to, count] = next_loss(&mut told).await;
        open.retain(|number| !(from..=to).contains(number));
        reported += count;
    }
    println!("kills={faults} accepted={sent} reported={reported}");
}
