//! Queries: who is asked, who replies, and who is named for not replying.

use serde_json::json;
use testkit::eventually;
use testkit::http::ask;

use crate::harness::*;

const ON_QUERY: &str = r#"case $CLUSTER_QUERY in
    who) echo "$CLUSTER_SELF for $CLUSTER_FROM" ;;
    echo) cat ;;
    fail) echo partial; exit 3 ;;
    flood) yes ;;
    hang) echo $$ >>"$PIDS"; exec sleep 100 ;;
esac"#;

/// n1 is a web server, and the others are databases.
async fn cluster(plan: &Plan, size: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for at in 1..=size {
        let role = if at == 1 { "role=web" } else { "role=db" };
        let program =
            plan.program(at).args(["--tag", role, "--on-query", ON_QUERY]).env("PIDS", plan.dir.join("pids"));
        nodes.push(Node::spawn(&program, at).await);
    }
    joined(&nodes).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_or_those_with_a_tag_reply_long_before_the_timeout() {
    let plan = Plan::of(3);
    let nodes = cluster(&plan, 3).await;

    let (code, table, _) = nodes[0].command(&plan, &["query", "who", "--timeout", "10m"]).await;
    assert_eq!((code, table.as_str()), (0, "n1  ok  n1 for n1\nn2  ok  n2 for n1\nn3  ok  n3 for n1\n"));

    let outcome = nodes[1].done("POST", "/query/who?tag=role=web&timeout=10m", "").await;
    assert_eq!(outcome, json!({ "replies": [{ "node": "n1", "payload": "n1 for n2\n" }], "missing": [] }));

    let (code, _, said) = nodes[0].command(&plan, &["query", "who", "--tag", "role=bd"]).await;
    assert!(code == 1 && said.contains("no node has role=bd"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_hang_or_are_gone_are_named() {
    let plan = Plan::of(5).flags(&["--read-timeout", "10m"]);
    let mut nodes = Vec::new();
    for at in 1..=4 {
        nodes.push(Node::spawn(&plan.program(at).args(["--tag", "role=db", "--on-query", "true"]), at).await);
    }
    for peer in ["n2", "n3", "n4"] {
        nodes[0].sees(peer, "Online").await;
    }
    nodes[2].process.sigstop();
    nodes[3].process.kill9();
    nodes[0].sees("n4", "Offline").await;

    // Longer than the command otherwise waits for the API.
    let (code, table, said) =
        nodes[0].command(&plan, &["query", "x", "--tag", "role=db", "--timeout", "6s"]).await;
    assert_eq!(
        table,
        "n1  ok\nn2  ok\nn3  no reply  it did not reply within 6s\nn4  no reply  it is offline\n\
         n5  no reply  it is offline, and its tags are not known\n"
    );
    assert!(code == 1 && said.contains("of 5 nodes, 0 failed and 3 did not reply"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn payloads_stay_data_and_have_a_limit() {
    let plan = Plan::of(2);
    let nodes = cluster(&plan, 2).await;
    let to_db = "/query/echo?tag=role=db&timeout=1m";

    let hostile = "$(touch x)\u{1b}[2J\nn1  ok  forged";
    let (_, table, _) =
        nodes[0].command(&plan, &["query", "echo", hostile, "--tag", "role=db", "--timeout", "1m"]).await;
    assert_eq!(table, "n2  ok  $(touch x)\\u001b[2J\nn2  ok  n1  ok  forged\n");
    assert!(nodes.iter().all(|node| !node.process.log().concat().contains("forged")));

    assert_eq!(nodes[0].done("POST", to_db, [0xff]).await["replies"][0]["payload_base64"], "/w==");
    let largest = "x".repeat((64 << 10) - 1) + "\n";
    assert_eq!(nodes[0].done("POST", to_db, largest.clone()).await["replies"][0]["payload"], largest);
    nodes[0].fails(413, "POST", to_db, largest + "x").await;

    for refused in [
        "/query/a%20b",
        "/query/-rf",
        "/query/who?tags=role=db",
        "/query/who?timeout=1h",
        "/query/who?tag=db",
    ] {
        nodes[0].fails(400, "POST", refused, "").await;
    }
    assert_eq!(ask("POST", &nodes[0].path("/query/who")).of(nodes[0].api).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_fails_floods_or_hangs_is_reported_and_ended() {
    let plan = Plan::of(1);
    let nodes = cluster(&plan, 1).await;

    let (code, table, _) = nodes[0].command(&plan, &["query", "fail", "--timeout", "1m"]).await;
    assert_eq!(
        (code, table.as_str()),
        (1, "n1  failed  partial\nn1  failed  the on-query command exited with code 3\n")
    );
    let (code, table, _) = nodes[0].command(&plan, &["query", "flood", "--timeout", "1m"]).await;
    assert!(code == 1 && table.contains("printed more than 65536 bytes"), "{table}");

    assert_eq!(nodes[0].command(&plan, &["query", "hang", "--timeout", "3s"]).await.0, 1);
    let pid = std::fs::read_to_string(plan.dir.join("pids")).unwrap();
    eventually("the command to be killed", SOON, async || {
        (!std::path::Path::new("/proc").join(pid.trim()).exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_command_an_application_replies_or_the_node_says_that_none_does() {
    let plan = Plan::of(2);
    let nodes = plan.start().await;
    let mut events = nodes[1].events(None).await;

    let application = async {
        let query = events.next("query").await.data;
        assert_eq!(
            (&query["name"], &query["payload"], &query["from"]),
            (&json!("size"), &json!("of a"), &json!("n1"))
        );
        nodes[1].done("POST", "/reply/n1/another-id", "wrong").await;
        nodes[1].done("POST", &format!("/reply/n1/{}", query["id"].as_str().unwrap()), "17").await;
    };
    let (outcome, ()) = tokio::join!(nodes[0].done("POST", "/query/size?timeout=1m", "of a"), application);

    assert!(outcome["replies"][0]["error"].as_str().unwrap().contains("--on-query"), "{outcome}");
    assert_eq!(outcome["replies"][1], json!({ "node": "n2", "payload": "17" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn text_reaches_the_command_as_whole_lines_and_other_bytes_as_they_are() {
    let nodes = Plan::of(1).flags(&["--on-query", "wc -c"]).spawn().await;

    for (payload, bytes) in
        [(&b"v42"[..], "4\n"), (b"v42\n", "4\n"), (b"", "0\n"), (b"\xff\x01", "2\n"), (b"a\0", "2\n")]
    {
        let result = nodes[0].done("POST", "/query/count", payload).await;
        assert_eq!(result["replies"][0]["payload"], bytes, "{payload:?}");
    }
}
