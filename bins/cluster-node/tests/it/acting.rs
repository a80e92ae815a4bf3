//! What scripts act on: `--on-change`, `members`, the quorum, and the state and reasons in the stream.

use serde_json::{Value, json};
use testkit::eventually;
use testkit::http::get;

use crate::client::lines;
use crate::harness::*;

async fn has_metric(node: &Node, line: &str) {
    let has = async || get(node.api, "/metrics").await.text().contains(line).then_some(());
    eventually(line, SOON, has).await;
}

async fn printed(args: &[&str]) -> (Option<i32>, String) {
    let output = run(words(args)).await;
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn on_change_runs_one_at_a_time_and_last_with_the_last_state() {
    let plan = Plan::of(3);
    let (runs, gate) = (plan.dir.join("runs"), plan.dir.join("gate"));
    let command = format!(
        "exec >>{}; echo \"$CLUSTER_SELF $CLUSTER_QUORUM [$CLUSTER_MEMBERS] $(cat)\"; \
         until [ -e {} ]; do sleep 0.05; done; echo end",
        runs.display(),
        gate.display()
    );
    let flags = ["--on-change", &command, "--on-change-timeout", "10m"];
    let mut n1 = Node::spawn(&plan.program(1).args(flags), 1).await;
    let has_lines =
        async |count| eventually("runs", SOON, async || (lines(&runs).len() >= count).then_some(())).await;
    has_lines(1).await;
    // Three changes while the first run waits.
    let others = [Node::start(&plan.program(2), 2).await, Node::start(&plan.program(3), 3).await];
    n1.sees("n2", "Online").await;
    n1.sees("n3", "Online").await;
    plan.dir.write("gate", "");
    has_lines(4).await;
    n1.done("PUT", "/settings", r#"{"expect":7}"#).await;
    has_lines(6).await;
    n1.done("POST", "/admin/n2/admindown", "").await;
    has_metric(&n1, "cluster_node_on_change_runs_total 4\n").await;
    has_metric(&n1, "cluster_node_on_change_failures_total 0\n").await;
    assert!(n1.process.stop().await.success());
    let expected = [
        r#"n1 false [] {"node":"n1","quorum":false,"members":[],"addresses":{}}"#,
        r#"n1 true [n2 n3] {"node":"n1","quorum":true,"members":["n2","n3"],"addresses":{"n2":"@2","n3":"@3"}}"#,
        r#"n1 false [n2 n3] {"node":"n1","quorum":false,"members":["n2","n3"],"addresses":{"n2":"@2","n3":"@3"}}"#,
        r#"n1 false [n3] {"node":"n1","quorum":false,"members":["n3"],"addresses":{"n3":"@3"}}"#,
    ];
    let expected = expected.map(|run| run.replace("@2", &plan.address(2)).replace("@3", &plan.address(3)));
    assert_eq!(lines(&runs), expected.map(|run| [run, "end".to_owned()]).concat());
    drop(others);
}

#[tokio::test(flavor = "multi_thread")]
async fn on_change_of_a_node_that_joins_a_healthy_cluster_starts_with_the_quorum() {
    let plan = Plan::of(3);
    let _others = [Node::start(&plan.program(1), 1).await, Node::start(&plan.program(3), 3).await];
    let runs = plan.dir.join("runs");
    let command = format!("echo $CLUSTER_QUORUM $CLUSTER_ADDRESSES >>{}", runs.display());
    let _n2 = Node::spawn(&plan.program(2).args(["--on-change", &command]), 2).await;
    let first = eventually("a run", SOON, async || lines(&runs).into_iter().next()).await;
    assert_eq!(first, format!("true {} {}", plan.address(1), plan.address(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn on_change_that_hangs_or_fails_is_reported_and_runs_again() {
    let plan = Plan::of(2);
    let command = r#"[ -z "$CLUSTER_MEMBERS" ] || exit 3; trap '' TERM; sleep 600"#;
    let mut n1 =
        Node::spawn(&plan.program(1).args(["--on-change", command, "--on-change-timeout", "4s"]), 1).await;
    n1.process.logs("the on-change command did not finish within 4s").await;
    let _n2 = Node::start(&plan.program(2), 2).await;
    n1.process.logs("the on-change command exited with code 3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_prints_the_state_and_logs_in_where_it_has_to() {
    let plan = Plan::of(3);
    let n1 = Node::start(&plan.program(1), 1).await;
    let _n2 = Node::start(&plan.program(2), 2).await;
    n1.sees("n2", "Online").await;
    let api = format!("127.0.0.1:{}", n1.api.port());
    let (code, table) = printed(&["members", "--api", &api]).await;
    let rows: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(
        (code, table.lines().next()),
        (Some(0), Some("n1 has a quorum: 2 of 3 configured nodes are online"))
    );
    assert_eq!(rows[1..3], [&["n1", "Online", "(this", "node)"][..], &["n2", "Online", &plan.address(2)]]);
    assert_eq!(rows[3][..3], ["n3", "Offline", &plan.address(3)]);

    assert_eq!(printed(&["members", "--api", &format!("http://{api}/")]).await.0, Some(0));

    // This also connects over loopback, but with a `Host` that does not count as local.
    let api = format!("127.1:{}", n1.api.port());
    let (code, said) = printed(&["members", "--api", &api]).await;
    assert!(code == Some(1) && said.contains("requires a login"), "{said}");
    let secret = plan.dir.join("secret-1");
    let (_, json) =
        printed(&["members", "--json", "--api", &api, "--secret-file", secret.to_str().unwrap()]).await;
    let state: Value = serde_json::from_str(&json).expect(&json);
    assert_eq!(
        [&state["node"], &state["quorum"], &state["members"]],
        [&json!("n1"), &json!(true), &json!(["n2"])]
    );
    assert_eq!(state["nodes"]["n3"]["status"], "Offline");
    let (code, said) = printed(&["members", "--api", &format!("127.0.0.1:{}", testkit::free_port())]).await;
    assert!(code == Some(1) && said.contains("does not respond"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_begins_with_the_state_and_says_why_a_node_left() {
    let mut nodes = Plan::of(3).spawn().await;
    let (mut stream, first) = eventually("both joins in the state", SOON, async || {
        let mut stream = nodes[0].events(None).await;
        let first = stream.try_next().await.unwrap();
        assert_eq!(first.kind, "quorum");
        (first.data["members"].as_array().unwrap().len() == 2 && first.data["quorum"] == true)
            .then_some((stream, first))
    })
    .await;
    assert!(nodes[1].process.stop().await.success());
    let left = stream.next("leave").await;
    assert_eq!([&left.data["node"], &left.data["reason"]], ["n2", "left"]);
    nodes[2].process.kill9();
    let failed = stream.next("leave").await.data;
    assert_eq!([&failed["node"], &failed["reason"]], ["n3", "failed"]);
    // The state has an id to resume from.
    assert_eq!(nodes[0].events(Some(&first.id)).await.next("leave").await.id, left.id);
    nodes[0].process.logs("left without notice").await;
    let log = nodes[0].process.log();
    let warned =
        |peer: &str| log.iter().any(|line| ["WARN", "\"left", peer].iter().all(|part| line.contains(part)));
    assert!(warned("\"n3\"") && !warned("\"n2\""), "{log:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_of_a_pair_has_no_quorum_alone_whatever_it_expects() {
    let plan = Plan::of(2);
    let n1 = Node::spawn(&plan.lone(1).args(["--peer", &plan.peer(2)]), 1).await;
    assert_eq!(n1.done("GET", "", "").await["quorum"], false);

    n1.done("PUT", "/settings", r#"{"expect":1}"#).await;
    assert_eq!(n1.done("GET", "", "").await["quorum"], false);

    n1.done("DELETE", "/nodes/n2", "").await;
    assert_eq!(n1.done("GET", "", "").await["quorum"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_on_change_is_repeated_without_a_further_change() {
    let plan = Plan::of(1);
    let runs = plan.dir.join("runs");
    let command = format!("echo run >>{0}; test $(wc -l <{0}) = 3", runs.display());
    let n1 = Node::spawn(&plan.lone(1).args(["--on-change", &command]), 1).await;

    has_metric(&n1, "cluster_node_on_change_runs_total 3\n").await;
    has_metric(&n1, "cluster_node_on_change_failures_total 2\n").await;
}
