//! Tracing: the `traceparent` that nodes receive, and the spans in the log.

use serde_json::Value;
use testkit::http::{Ask, ask};
use testkit::{Act, Entry, RecorderNode, Rule, eventually};

use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

const GIVEN: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Sends `request` and returns the `traceparent` seen by one node for a read, or by each for a write.
async fn traceparents(
    proxy: &Proxy,
    nodes: &[RecorderNode],
    request: Ask,
    write: bool,
) -> Vec<Option<String>> {
    nodes.iter().for_each(RecorderNode::forget);
    let marked = request.header("X-Mine", "yes");
    assert_eq!(marked.of(proxy.addr).await.status, 200);
    let is_mine = |entry: &Entry| entry.header("x-mine").is_some();
    let own = |node: &RecorderNode| {
        let entries = if write { node.entries() } else { node.read_entries() };
        entries.into_iter().find(is_mine)
    };
    let expected = if write { nodes.len() } else { 1 };
    let found = eventually("the request to arrive", SOON, async || {
        let found: Vec<Entry> = nodes.iter().filter_map(own).collect();
        (found.len() == expected).then_some(found)
    });
    let text = |entry: &Entry| entry.header("traceparent").map(ToOwned::to_owned);
    found.await.iter().map(text).collect()
}

/// Starts a proxy with this `traceparent` setting; `None` keeps the default.
async fn proxy_with(setting: Option<&str>, flags: Flags) -> ProxyProcess {
    let dir = testkit::TempDir::new();
    let mut program = flags.program(&dir);
    if let Some(setting) = setting {
        program = program.env("SPAWN_PROXY_TRACEPARENT", setting);
    }
    ProxyProcess::of(program.start(), dir).await
}

fn is_new(value: &str, flags: &str) -> bool {
    let parts: Vec<&str> = value.split('-').collect();
    let [version, trace, parent, last] = parts[..] else { return false };
    let hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit() && !byte.is_ascii_uppercase());
    let sizes = (trace.len(), parent.len()) == (32, 16);
    (version, last) == ("00", flags) && sizes && hex(trace) && hex(parent) && value != GIVEN
}

#[tokio::test]
async fn a_trace_is_passed_on_or_made_the_same_for_all_nodes() {
    let nodes = RecorderNode::start_many(2);
    nodes.iter().for_each(RecorderNode::keep_headers);
    let proxy = proxy_with(Some("sampled"), Flags::new().nodes(&nodes)).await;
    let mut made = Vec::new();
    for (method, write) in [("GET", false), ("POST", true)] {
        let request = || ask(method, "/kv/a").body("");
        let given = traceparents(&proxy, &nodes, request().header("traceparent", GIVEN), write).await;
        assert!(given.iter().all(|value| value.as_deref() == Some(GIVEN)), "{method} {given:?}");
        for bad in ["nonsense", &GIVEN.to_uppercase(), &GIVEN.replace("00-4", "ff-4")] {
            let replaced = traceparents(&proxy, &nodes, request().header("traceparent", bad), write).await;
            let first = replaced[0].clone().unwrap();
            assert!(is_new(&first, "01"), "{method} {bad}: {first}");
            assert!(replaced.iter().all(|value| *value == replaced[0]), "{replaced:?}");
            made.push(first);
        }
        let fresh = traceparents(&proxy, &nodes, request(), write).await;
        assert!(fresh.iter().all(|value| *value == fresh[0]), "{fresh:?}");
        made.push(fresh[0].clone().unwrap());
    }
    assert!(made.iter().all(|value| is_new(value, "01")), "{made:?}");
    let count = made.len();
    made.sort();
    made.dedup();
    assert_eq!(made.len(), count, "each is another");
}

#[tokio::test]
async fn a_new_trace_is_made_only_where_configured() {
    let nodes = RecorderNode::start_many(1);
    nodes[0].keep_headers();
    for (setting, flags) in [(None, None), (Some("none"), None), (Some("unsampled"), Some("00"))] {
        let proxy = proxy_with(setting, Flags::new().nodes(&nodes)).await;
        for value in ["", "x", GIVEN] {
            let received =
                traceparents(&proxy, &nodes, ask("GET", "/x").header("traceparent", value), false).await;
            match (value == GIVEN, flags, &received[0]) {
                (true, _, Some(kept)) => assert_eq!(kept, GIVEN),
                (false, Some(flags), Some(made)) => assert!(is_new(made, flags), "{made}"),
                (false, None, None) => {}
                other => panic!("{setting:?} {value}: {other:?}"),
            }
        }
    }
}

#[tokio::test]
async fn retries_and_late_deliveries_carry_the_same_trace() {
    let mut nodes = RecorderNode::start_many(2);
    nodes.iter().for_each(RecorderNode::keep_headers);
    nodes[0].rule(Rule::new(Act::Status(503)).writes().times(2));
    nodes[1].stop();
    let mut proxy = proxy_with(Some("sampled"), Flags::new().nodes(&nodes).and(&["--ack", "queued"])).await;
    assert_eq!(proxy.put("/kv/a", "v").await.status, 202);
    eventually("the retries", SOON, async || (nodes[0].count() == 3).then_some(())).await;
    proxy.restart().await;
    nodes[1].restart();
    proxy.caught_up().await;
    let all: Vec<_> = nodes.iter().flat_map(RecorderNode::entries).collect();
    let first = all[0].header("traceparent").unwrap().to_owned();
    assert!(is_new(&first, "01"), "{first}");
    assert!(all.len() >= 4 && all.iter().all(|entry| entry.header("traceparent") == Some(&first)), "{all:?}");
}

#[tokio::test]
async fn at_level_debug_the_log_has_a_span_of_each_request_and_delivery() {
    let node = RecorderNode::start("n");
    let proxy = Flags::new().node(node.addr()).and(&["--log-level", "debug"]).spawn().await;
    let with = |method: &str| ask(method, "/kv/a?q=1").header("traceparent", GIVEN);
    assert_eq!(with("GET").of(proxy.addr).await.status, 200);
    assert_eq!(with("PUT").body("v").of(proxy.addr).await.status, 200);
    let own = node.addr().to_string();
    let line = async |message: &str, method: Option<&str>| {
        eventually(format!("'{message}' of {method:?} to be logged"), SOON, async || {
            let lines = proxy.process.log();
            let mut parsed = lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            parsed.find(|line| {
                let span = &line["span"];
                line["message"] == message
                    && method.is_none_or(|method| span["method"] == method)
                    && span["trace"] == GIVEN[3..35]
            })
        })
        .await
    };
    let read = line("responded", Some("GET")).await;
    assert_eq!((&read["status"], &read["span"]["name"]), (&200.into(), &"request".into()));
    assert_eq!((&read["span"]["node"], &read["span"]["attempt"]), (&own.clone().into(), &1.into()));
    assert_eq!(read["span"]["target"], "/kv/a?q=***");
    let write = line("responded", Some("PUT")).await;
    assert_eq!((&write["span"]["node"], &write["span"]["sequence"]), (&own.clone().into(), &1.into()));
    let delivery = line("delivered", None).await;
    assert_eq!(delivery["span"]["name"], "delivery");
    assert_eq!((&delivery["span"]["sequence"], &delivery["span"]["attempt"]), (&1.into(), &1.into()));
    assert_eq!(delivery["span"]["node"], own);
}
