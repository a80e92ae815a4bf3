//! Read verification: comparing nodes' responses for a sample of client reads, or on an operator's request.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use testkit::http::{Response, ask, get};
use testkit::{Act, Raw, RecorderNode, Rule, TempDir, eventually};

use crate::harness::{Flags, Proxy, SOON};
use crate::plain_node::{OK, PlainNode};

/// Nodes with the same name, which answer reads identically if they have applied equally many writes.
fn alike(count: usize) -> Vec<RecorderNode> {
    (0..count).map(|_| RecorderNode::start("n")).collect()
}

/// A proxy that compares every read.
async fn verifying(nodes: &[RecorderNode], more: &str) -> Proxy {
    verifying_with(Flags::new().nodes(nodes), more).await
}

async fn verifying_with(flags: Flags, more: &str) -> Proxy {
    let dir = TempDir::new();
    flags.and(&["--config", &config(&dir, more)]).start_in(dir).await
}

/// Writes the settings of such a proxy, and returns the file's path.
fn config(dir: &TempDir, more: &str) -> String {
    dir.write("spawn.toml", format!("[reads]\nverify = 1\n{more}")).to_str().unwrap().to_owned()
}

async fn count(proxy: &Proxy, name: &str) -> u64 {
    let metrics = get(proxy.api, "/metrics").await.text();
    let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("spawn_proxy_{name}_total ")));
    line.unwrap_or_else(|| panic!("{name} in {metrics}")).parse().unwrap()
}

async fn counts(proxy: &Proxy, name: &str, expected: u64) {
    eventually(format!("{name} to be {expected}"), SOON, async || {
        (count(proxy, name).await == expected).then_some(())
    })
    .await;
}

fn body(text: &'static str) -> Act {
    Act::Answer(200, vec![("X-Kind".into(), text.into())], Bytes::from_static(b"same"))
}

#[tokio::test]
async fn equal_answers_are_counted_and_others_listed_with_both_hashes() {
    let nodes = alike(2);
    nodes[1].rule(Rule::new(Act::Status(404)).path("/odd"));
    nodes[0].rule(Rule::new(body("a")).path("/headers"));
    nodes[1].rule(Rule::new(body("b")).path("/headers"));
    let (dir, more) = (
        TempDir::new(),
        "verify-headers = [\"X-Kind\"]\nverify-except = [\"/odd/but/known\"]\n[updates]\non-divergence = 'report'",
    );
    let mut proxy = Flags::new().nodes(&nodes).and(&["--config", &config(&dir, more)]).spawn_in(dir).await;
    for target in ["/same", "/odd/but/known"] {
        assert_eq!(proxy.get(target).await.status, 200);
    }
    counts(&proxy, "reads_verified", 1).await;
    assert_eq!(count(&proxy, "read_divergences").await, 0);
    for times in 1..3 {
        assert_eq!(proxy.get("/odd?a=b").await.status, 200);
        counts(&proxy, "read_divergences", times).await;
    }
    assert_eq!(proxy.get("/headers").await.text(), "same");
    // A read counts as verified only after its divergence is listed.
    counts(&proxy, "reads_verified", 4).await;
    assert_eq!(count(&proxy, "read_divergences").await, 3);
    let found = proxy.results("/divergences/reads").await;
    let [odd, headers] = &found[..] else { panic!("{found:?}") };
    assert_eq!((&odd["method"], &odd["path"], &odd["times"]), (&json!("GET"), &json!("/odd?a=b"), &json!(2)));
    let [first, second] = [0, 1].map(|node: usize| &odd["answers"][nodes[node].addr().to_string()]);
    assert_eq!((&first["status"], &second["status"]), (&json!(200), &json!(404)));
    // The SHA-256 of "status 404\n".
    assert_eq!(second["sha256"], "156e1fdd7cddb83a70512f099b863641efcf35cc9651dd961c772f9df962eb15");
    assert_eq!(headers["answers"][nodes[1].addr().to_string()]["headers"], json!({ "x-kind": "b" }));
    proxy.process.logs("/headers").await;
    let log = proxy.process.log();
    assert_eq!(log.iter().filter(|line| line.contains("responded differently to this read")).count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_under_way_raise_no_alarm_and_a_lost_one_does() {
    let nodes = alike(2);
    let proxy = verifying(&nodes, "").await;
    // The second node is always slightly slower, so that some writes land between the two responses.
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_millis(3))));
    let written = std::cell::Cell::new(false);
    let writes = async {
        for number in 0..150 {
            assert_eq!(proxy.put(&format!("/kv/{number}"), "x").await.status, 200);
            if number % 10 == 0 {
                proxy.caught_up().await;
            }
        }
        written.set(true);
    };
    let reads = async {
        let mut reads = 0;
        while !written.get() {
            assert_eq!(proxy.get("/kv").await.status, 200);
            reads += 1;
        }
        reads
    };
    let ((), reads) = tokio::join!(writes, reads);
    proxy.caught_up().await;
    eventually("each read to be counted", SOON, async || {
        (count(&proxy, "reads_verified").await + count(&proxy, "reads_unverified").await == reads)
            .then_some(())
    })
    .await;
    let before = count(&proxy, "reads_verified").await;
    proxy.get("/kv").await;
    counts(&proxy, "reads_verified", before + 1).await;
    assert!(count(&proxy, "reads_unverified").await > 0, "no read met a write");
    assert_eq!(proxy.results("/divergences/reads").await, Vec::<serde_json::Value>::new());
    // A write that bypasses the proxy.
    ask("PUT", "/past").body("x").of(nodes[1].addr()).await;
    proxy.get("/kv").await;
    counts(&proxy, "read_divergences", 1).await;
}

#[tokio::test]
async fn a_node_that_is_behind_is_not_compared() {
    let nodes = alike(2);
    nodes[1].keep_headers();
    nodes[1].rule(Rule::new(Act::Status(503)).writes());
    let proxy = verifying(&nodes, "max-lag = \"1h\"").await;
    assert_eq!(proxy.put("/k", "1").await.status, 200);
    assert_eq!(proxy.get("/k").await.status, 200);
    counts(&proxy, "reads_unverified", 1).await;
    assert!(nodes[1].read_entries().iter().all(|entry| entry.target != "/k"));
    nodes[1].heal();
    proxy.caught_up().await;
    assert_eq!(proxy.get("/k").await.status, 200);
    counts(&proxy, "reads_verified", 1).await;
    assert_eq!(count(&proxy, "read_divergences").await, 0);
}

#[tokio::test]
async fn bodies_are_compared_as_they_come_and_no_client_waits() {
    let nodes = alike(2);
    let large = Bytes::from("x".repeat(3_000_000));
    let parts = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
    let endless = vec![Bytes::from_static(b"one"); 2000];
    for node in &nodes {
        node.rule(Rule::new(Act::Answer(200, Vec::new(), large.clone())).path("/large"));
        node.rule(Rule::new(Act::Stream(parts.clone(), Duration::from_millis(50))).path("/stream"));
        node.rule(Rule::new(Act::Stream(endless.clone(), Duration::from_millis(50))).path("/endless"));
        node.rule(Rule::new(Act::Answer(204, Vec::new(), Bytes::new())).path("/none"));
    }
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Truncate).path("/dies"));
    sick.rule(Rule::new(Act::CloseAfter).path("/closes"));
    sick.rule(Rule::new(Act::Hang).path("/hangs"));
    let proxy = verifying(&nodes, "").await;
    for target in ["/large", "/stream", "/none"] {
        assert!(proxy.get(target).await.status < 300, "{target}");
    }
    assert_eq!(ask("HEAD", "/large").of(proxy.addr).await.status, 200);
    counts(&proxy, "reads_verified", 4).await;
    // However the second node fails or hangs, the client gets its response.
    for target in ["/dies", "/closes", "/hangs"] {
        assert_eq!(proxy.get(target).await.status, 200, "{target}");
    }
    counts(&proxy, "reads_unverified", 2).await;
    // A client that disconnects mid-response.
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send("GET /endless HTTP/1.1\r\nHost: h\r\n\r\n").await;
    raw.read_until(b"one").await.unwrap();
    drop(raw);
    counts(&proxy, "reads_unverified", 3).await;
    assert_eq!(count(&proxy, "read_divergences").await, 0);
}

#[tokio::test]
async fn interim_answers_of_the_second_node_reach_no_client() {
    let hints = |_, _: &str| Some(format!("HTTP/1.1 103 Early Hints\r\n\r\n{OK}"));
    let first = PlainNode::answering(Duration::ZERO, hints).await;
    let second = PlainNode::answering(Duration::from_millis(200), hints).await;
    let proxy = verifying_with(Flags::new().node(first.addr).node(second.addr), "").await;
    let mut raw = Raw::connect(proxy.addr).await;
    for verified in 1..3 {
        raw.send("GET /x HTTP/1.1\r\nHost: h\r\n\r\n").await;
        let statuses = [raw.answer().await.unwrap().status, raw.answer().await.unwrap().status];
        assert_eq!(statuses, [103, 200], "read {verified}");
        counts(&proxy, "reads_verified", verified).await;
    }
}

async fn verify(proxy: &Proxy, body: &str) -> Response {
    ask("POST", "/verify").body(body).of(proxy.api).await
}

#[tokio::test]
async fn a_path_is_read_from_all_nodes() {
    let mut nodes = alike(3);
    for node in &nodes {
        node.keep_headers();
    }
    let proxy = Flags::new().nodes(&nodes).and(&["--check-host", "shop.example"]).start().await;
    let path = r#"{"path":"/kv/a?x=1","headers":{"Authorization":"Bearer t"}}"#;
    let table = verify(&proxy, path).await.json();
    assert_eq!((&table["data"]["equal"], &table["data"]["total"]), (&json!(true), &json!(3)), "{table}");
    let read = nodes[2].read_entries().into_iter().find(|entry| entry.target == "/kv/a?x=1").unwrap();
    assert_eq!((read.header("host"), read.header("authorization")), (Some("shop.example"), Some("Bearer t")));

    ask("PUT", "/past").body("x").of(nodes[1].addr()).await;
    nodes[2].stop();
    let table = verify(&proxy, path).await.json();
    assert_eq!(table["data"]["equal"], false, "{table}");
    let rows = table["data"]["results"].as_array().unwrap();
    assert_ne!(rows[0]["sha256"], rows[1]["sha256"]);
    assert!(rows[2]["error"].as_str().unwrap().contains("cannot connect") && rows[2]["status"].is_null());
    assert_eq!(proxy.results("/divergences/reads").await.len(), 1);

    // Once the nodes agree again, the divergence is no longer listed.
    ask("PUT", "/past").body("x").of(nodes[0].addr()).await;
    nodes[2].restart();
    ask("PUT", "/past").body("x").of(nodes[2].addr()).await;
    assert_eq!(verify(&proxy, path).await.json()["data"]["equal"], true);
    assert!(proxy.results("/divergences/reads").await.is_empty());

    // The third node has a pending write.
    nodes[2].rule(Rule::new(Act::Status(503)).writes());
    assert_eq!(proxy.put("/kv/a", "1").await.status, 200);
    for node in &nodes[..2] {
        eventually("the others to have it", SOON, async || {
            (proxy.pending(node.addr()).await == 0).then_some(())
        })
        .await;
    }
    let table = verify(&proxy, path).await.json();
    let behind: Vec<_> =
        table["data"]["results"].as_array().unwrap().iter().map(|row| &row["behind"]).collect();
    assert_eq!(
        (&table["data"]["equal"], &behind[..]),
        (&json!(true), &[&json!(false), &json!(false), &json!(true)][..])
    );

    for bad in ["", "{}", r#"{"path":"http://other/"}"#, r#"{"path":"/a","headers":{"Content-Length":"3"}}"#]
    {
        let answer = verify(&proxy, bad).await;
        assert_eq!(answer.status, 400, "{bad}: {}", answer.text());
    }
}

#[test]
fn a_share_is_from_0_to_1() {
    let dir = TempDir::new();
    for (line, expected) in [
        ("verify = 1.5", "1.5 is out of range"),
        ("verify = -1", "-1 is out of range"),
        ("verify-headers = [\"a b\"]", "'a b' is not a header"),
        ("verify-except = [\"a\"]", "'a' does not begin with a slash"),
    ] {
        let file = dir.write("spawn.toml", format!("[reads]\n{line}\n"));
        let output = crate::lifecycle::call(&["-t", "--config", file.to_str().unwrap()]);
        let message = crate::lifecycle::stderr(&output);
        assert!(output.status.code() == Some(78) && message.contains(expected), "{message}");
    }
}
