//! Applications that connect by ZeroMQ.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::Program;
use zmq_link::{Dealer, DealerOptions, Link, Multipart, ServerSecurity};

use crate::harness::*;

pub(crate) fn endpoint(plan: &Plan, at: usize) -> String {
    format!("ipc://{}", plan.dir.join(format!("app-{at}")).display())
}

/// Starts nodes that take applications, inside the test's process.
pub(crate) async fn start(plan: &Plan, nodes: usize) -> Vec<Node> {
    with_apps(plan, nodes, Node::start).await
}

/// Like [`start`], as processes.
pub(crate) async fn spawn(plan: &Plan, nodes: usize) -> Vec<Node> {
    with_apps(plan, nodes, Node::spawn).await
}

async fn with_apps(plan: &Plan, nodes: usize, start: impl AsyncFn(&Program, usize) -> Node) -> Vec<Node> {
    let mut started = Vec::new();
    for at in 1..=nodes {
        let program = plan.program(at).args(["--app", &endpoint(plan, at)]);
        started.push(start(&program, at).await);
    }
    joined(&started).await;
    // The status shows a join before its event is in the ring, where a new application would still get it.
    for node in &started {
        let mut events = node.events(Some("0")).await;
        for _ in 1..nodes {
            events.next("join").await;
        }
    }
    started
}

pub(crate) async fn sessions(node: &Node, count: usize) {
    let line = format!("cluster_node_apps {count}\n");
    testkit::eventually(format!("{count} applications at {}", node.name), SOON, async || {
        testkit::http::get(node.api, "/metrics").await.text().contains(&line).then_some(())
    })
    .await;
}

/// An application of this test.
struct App {
    dealer: Dealer,
    _link: Link,
}

impl App {
    async fn connect(endpoint: &str) -> Self {
        let link = Link::start("test").unwrap();
        let mut options = DealerOptions::new("app", endpoint, ServerSecurity::PlainText);
        options.socket.max_frames = 1000;
        let dealer = link.dealer(options).await.unwrap();
        Self { dealer, _link: link }
    }

    async fn hello(endpoint: &str, credit: &str) -> (Self, Value) {
        let mut app = Self::connect(endpoint).await;
        app.say(&["hello", credit]).await;
        let welcome = app.next("welcome").await;
        (app, serde_json::from_str(&welcome[1]).unwrap())
    }

    async fn say(&self, frames: &[&str]) {
        let message: Multipart = frames.iter().map(|frame| frame.as_bytes().to_vec()).collect();
        self.dealer.sender().send(message).await.unwrap();
    }

    async fn any(&mut self) -> Vec<String> {
        self.first(|kind| kind != "ping").await
    }

    async fn next(&mut self, kind: &str) -> Vec<String> {
        self.first(|other| other == kind).await
    }

    async fn first(&mut self, is_match: impl Fn(&str) -> bool) -> Vec<String> {
        let search = async {
            loop {
                let message = self.dealer.recv().await.unwrap().message;
                let frames: Vec<String> =
                    message.iter().map(|frame| String::from_utf8_lossy(frame).into_owned()).collect();
                if is_match(&frames[0]) {
                    return frames;
                }
            }
        };
        tokio::time::timeout(testkit::scaled(SOON), search).await.expect("a message in time")
    }

    async fn answer(&mut self) -> Value {
        serde_json::from_str(&self.next("sent").await[1]).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_frames_are_those_of_the_reference() {
    let plan = Plan::of(2);
    let mut nodes = spawn(&plan, 2).await;
    let (mut one, welcome) = App::hello(&endpoint(&plan, 1), "0").await;
    assert_eq!(
        welcome,
        json!({"version":1,"node":"n1","members":["n2"],"quorum":true,"messages":10000,"bytes":16777216})
    );
    let (mut two, _) = App::hello(&endpoint(&plan, 2), "100").await;
    one.say(&["send", "*", "to all"]).await;
    let answer = one.answer().await;
    assert_eq!(answer[0]["accepted"], json!(["n2"]));
    let sequence = answer[0]["sequence"].as_u64().unwrap().to_string();
    assert_eq!(two.next("message").await, ["message", "n1", &sequence, "to all"]);
    one.say(&["send", "n2", "to you", "text/plain"]).await;
    one.say(&["send", "n9", "to nobody"]).await;
    let message = two.next("message").await;
    assert_eq!(
        (&message[1], &message[3], &message[4]),
        (&"n1".into(), &"to you".into(), &"text/plain".into())
    );
    let mut outcomes = Vec::new();
    while outcomes.len() < 2 {
        outcomes.extend(one.answer().await.as_array().unwrap().clone());
    }
    assert_eq!(outcomes[1], json!({"count":1,"error":"no node n9 is configured"}));

    one.say(&["what"]).await;
    assert!(one.next("error").await[1].contains("expected hello"));
    let mut stranger = App::connect(&endpoint(&plan, 1)).await;
    stranger.say(&["send", "*", "x"]).await;
    assert!(stranger.next("error").await[1].contains("say hello first"));

    nodes[0].done("POST", "/admin/n2/flush", "now").await;
    let call = two.next("api").await;
    let data: Value = serde_json::from_str(&call[3]).unwrap();
    assert_eq!((&call[1], &data["action"], &data["data"]), (&"n1".into(), &json!("flush"), &json!("now")));
    nodes[0].process.kill9();
    let left = two.next("leave").await;
    assert_eq!((&left[1], &left[2]), (&"n1".into(), &String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_go_and_come_together() {
    let plan = Plan::of(2);
    let _nodes = start(&plan, 2).await;
    let (mut one, _) = App::hello(&endpoint(&plan, 1), "0").await;
    let mut two = App::connect(&endpoint(&plan, 2)).await;
    two.say(&["hello", "100000", "batches"]).await;
    two.next("welcome").await;
    let numbers: Vec<String> = (0..2000).map(|number| number.to_string()).collect();
    for some in numbers.chunks(500) {
        let payloads = some.iter().map(String::as_str);
        one.say(&["messages", "*"].into_iter().chain(payloads).collect::<Vec<_>>()).await;
    }
    let (mut answered, mut first) = (0, None);
    while answered < numbers.len() as u64 {
        let answer = one.answer().await;
        first = first.or_else(|| answer[0]["sequence"].as_u64());
        answered += counted(&answer);
    }
    let (mut came, mut next, mut batches) = (Vec::new(), first.unwrap(), 0);
    while came.len() < numbers.len() {
        let frames = two.next("messages").await;
        assert_eq!(frames[1..3], ["n1".to_owned(), next.to_string()]);
        next += frames.len() as u64 - 3;
        batches += 1;
        came.extend(frames.into_iter().skip(3));
    }
    assert_eq!(came, numbers);
    assert!(batches < 200, "{batches} batches for {} messages", numbers.len());
    one.say(&["send", "*", "with a type", "text/plain"]).await;
    assert_eq!(two.next("message").await[3..], ["with a type", "text/plain"]);

    one.say(&[&["messages", "*"], &["x"; 600][..]].concat()).await;
    assert!(one.next("error").await[1].contains("frames"));
}

/// Sends this many messages to all, and waits for their answers.
async fn send(app: &mut App, count: u64, most: u64) {
    let mut answered = 0;
    for number in 0..count {
        if number >= answered + most {
            answered += counted(&app.answer().await);
        }
        app.say(&["send", "*", &number.to_string()]).await;
    }
    while answered < count {
        answered += counted(&app.answer().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_dropped_from_the_ring_are_a_gap_in_the_stream() {
    let plan = Plan::of(2);
    let nodes = start(&plan, 2).await;
    let (mut sender, _) = App::hello(&endpoint(&plan, 1), "0").await;
    let mut stream = nodes[1].events(None).await;
    send(&mut sender, 1, 1).await;
    let first = stream.next("message").await;
    drop(stream);
    send(&mut sender, 12_000, 5000).await;
    let number: u64 = first.id.rsplit('-').next().unwrap().parse().unwrap();
    testkit::eventually("all messages to be in the ring", SOON, async || {
        let dump = nodes[1].done("POST", "/statedump", "").await;
        (dump["ring"]["newest"].as_u64().unwrap() >= number + 12_000).then_some(())
    })
    .await;
    let mut again = nodes[1].events(Some(&first.id)).await;
    let (mut messages, mut missed) = (0, 0);
    while messages + missed < 12_000 {
        let event = again.try_next().await.unwrap();
        if event.kind == "gap" {
            assert_eq!(event.id, "");
            missed += event.data["count"].as_u64().unwrap();
            let state = again.try_next().await.unwrap();
            assert_eq!((state.kind.as_str(), &state.data["members"]), ("quorum", &json!(["n1"])));
        } else {
            let next = json!((messages + missed).to_string());
            assert_eq!((event.kind.as_str(), &event.data["payload"]), ("message", &next));
            messages += 1;
        }
    }
    assert!(missed > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_application_gets_a_gap_and_blocks_no_other() {
    let plan = Plan::of(2).flags(&["--buffer", "100"]);
    let nodes = start(&plan, 2).await;
    let (mut sender, _) = App::hello(&endpoint(&plan, 1), "0").await;
    let (mut slow, _) = App::hello(&endpoint(&plan, 2), "0").await;
    let (mut fast, _) = App::hello(&endpoint(&plan, 2), "1000000").await;
    let count = 5000_u64;
    send(&mut sender, count, 100).await;
    for number in 0..count {
        assert_eq!(fast.next("message").await[3], number.to_string());
    }
    slow.say(&["credit", "1000000"]).await;
    let (mut messages, mut missed) = (0, 0);
    while messages + missed < count {
        let frames = slow.any().await;
        match frames[0].as_str() {
            "message" => {
                assert_eq!(frames[3], (messages + missed).to_string(), "in order, with the gap in its place");
                messages += 1;
            }
            "gap" => {
                let data: Value = serde_json::from_str(&frames[3]).unwrap();
                missed += data["count"].as_u64().unwrap();
            }
            _ => {}
        }
    }
    assert!(messages >= 100 && missed > 0, "{messages} came, {missed} did not");
    let metrics = testkit::http::get(nodes[1].api, "/metrics").await.text();
    assert!(metrics.contains(&format!("cluster_node_app_events_left_out_total {missed}\n")), "{metrics}");
}

fn counted(answer: &Value) -> u64 {
    let outcomes = answer.as_array().unwrap();
    assert!(outcomes.iter().all(|outcome| outcome.get("error").is_none()), "{answer}");
    outcomes.iter().map(|outcome| outcome["count"].as_u64().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn late_reader_gets_an_answer_for_every_message() {
    let plan = Plan::of(1).flags(&["--buffer", "8"]);
    let _nodes = start(&plan, 1).await;
    let (mut app, _) = App::hello(&endpoint(&plan, 1), "0").await;
    // Alternate the targets, so that the answers cannot be merged.
    let count = 20_000;
    for number in 0..count {
        app.say(&["send", ["x", "y"][number % 2], "text"]).await;
    }
    let mut answered = 0;
    while answered < count as u64 {
        let answer = app.answer().await;
        answered +=
            answer.as_array().unwrap().iter().map(|outcome| outcome["count"].as_u64().unwrap()).sum::<u64>();
    }
    assert_eq!(answered, count as u64);
    app.say(&["send", "x", "text"]).await;
    assert_eq!(app.answer().await[0]["count"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn welcome_holds_when_the_buffer_shrinks() {
    let plan = Plan::of(1);
    let nodes = start(&plan, 1).await;
    let (mut app, _) = App::hello(&endpoint(&plan, 1), "0").await;
    nodes[0].done("PUT", "/settings", r#"{"buffer":1}"#).await;
    app.say(&["messages", "*", "x", "y", "z"]).await;
    assert_eq!(counted(&app.answer().await), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn overlong_target_names_are_answered() {
    let plan = Plan::of(1);
    let _nodes = start(&plan, 1).await;
    let (mut app, _) = App::hello(&endpoint(&plan, 1), "0").await;
    // Answers that repeated these names in full would exceed the maximum message size.
    let names = ["x", "y"].map(|letter| letter.repeat(3 << 20));
    for number in 0..24 {
        app.say(&["send", &names[number % 2], "text"]).await;
    }
    let mut answered = 0;
    while answered < 24 {
        answered += app.answer().await.as_array().unwrap().len();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quick_reconnect_with_the_same_identity_keeps_the_session() {
    let plan = Plan::of(1);
    let _nodes = start(&plan, 1).await;
    let at = endpoint(&plan, 1);
    let connecting = tokio::task::spawn_blocking(move || {
        let context = zmq::Context::new();
        for _ in 0..500 {
            let app = context.socket(zmq::DEALER).unwrap();
            app.set_identity(b"same").unwrap();
            app.set_linger(0).unwrap();
            app.connect(&at).unwrap();
            // Skip pings, which may have been meant for the previous connection.
            let next = || loop {
                assert!(app.poll(zmq::POLLIN, SOON.as_millis() as i64).unwrap() > 0, "it is forgotten");
                let frames = app.recv_multipart(0).unwrap();
                if frames[0] != b"ping" {
                    return String::from_utf8(frames.concat()).unwrap();
                }
            };
            app.send("hello", 0).unwrap();
            assert!(next().starts_with("welcome"));
            app.send_multipart(["send", "x", "text"], 0).unwrap();
            let answer = next();
            assert!(answer.starts_with("sent"), "{answer}");
        }
    });
    connecting.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnected_applications_free_their_place_and_a_path_has_one_owner() {
    let plan = Plan::of(1).flags(&["--max-apps", "1"]);
    let mut nodes = spawn(&plan, 1).await;
    let at = endpoint(&plan, 1);
    let (first, _) = App::hello(&at, "10").await;
    let mut second = App::connect(&at).await;
    second.say(&["hello"]).await;
    assert!(second.next("error").await[1].contains("--max-apps"));
    drop(first);
    sessions(&nodes[0], 0).await;
    second.say(&["hello"]).await;
    second.next("welcome").await;

    let other = Plan::of(1);
    let mut taken = other.lone(1).args(["--app", &at]).start();
    let status = taken.ended(SOON).await;
    assert_eq!(status.code(), Some(1), "{:?}", taken.log());
    assert!(
        taken.log().iter().any(|line| line.contains("another process is listening")),
        "{:?}",
        taken.log()
    );
    // A restarted node can reuse the socket path that the killed one left behind.
    nodes[0].restart().await;
    App::hello(&at, "1").await;
    let open = run(words(&["--name", "n1", "--app", "tcp://0.0.0.0:5000"])).await;
    assert!(String::from_utf8_lossy(&open.stderr).contains("reachable from other hosts"), "{open:?}");
    assert!(!open.status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn second_hello_reports_lost_events() {
    let plan = Plan::of(2);
    let _nodes = start(&plan, 2).await;
    let (mut sender, _) = App::hello(&endpoint(&plan, 1), "0").await;
    let mut app = App::connect(&endpoint(&plan, 2)).await;
    let begin = Instant::now();
    loop {
        app.say(&["hello", "0"]).await;
        app.next("welcome").await;
        send(&mut sender, 3, 3).await;
        // By now the messages should be waiting for credit. If not, they arrive after the next welcome, and
        // the loop retries.
        tokio::time::sleep(Duration::from_millis(50)).await;
        app.say(&["hello", "10"]).await;
        app.next("welcome").await;
        let frames = app.any().await;
        if frames[0] == "gap" && frames[3].contains("\"count\":3") {
            break;
        }
        assert!(begin.elapsed() < SOON, "{frames:?}");
    }
}
