//! The tags of members.

use serde_json::{Value, json};
use testkit::eventually;

use crate::harness::*;

async fn knows(node: &Node, peer: &str, tags: Value) {
    eventually(format!("{peer} to have {tags}"), SOON, async || {
        (node.state().await["nodes"][peer]["tags"] == tags).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_changes_the_tags_without_waiting_for_a_ping() {
    let plan = Plan::of(2).flags(&["--ping-interval", "10m", "--read-timeout", "30m"]);
    let file = plan.dir.write("n2.toml", "tags = ['role=db', 'zone=a']");
    let n1 = Node::start(&plan.program(1), 1).await;
    let mut n2 = Node::spawn(&plan.program(2).arg("--config").arg(&file), 2).await;
    knows(&n1, "n2", json!({ "role": "db", "zone": "a" })).await;

    plan.dir.write("n2.toml", "tags = ['role=web']");
    n2.process.hup();
    knows(&n1, "n2", json!({ "role": "web" })).await;

    plan.dir.write("n2.toml", "tags = ['role']");
    n2.process.hup();
    n2.process.logs("is not a tag").await;
    assert_eq!(n2.state().await["tags"], json!({ "role": "web" }));

    n2.process.kill9();
    n1.sees("n2", "Offline").await;
    knows(&n1, "n2", json!({ "role": "web" })).await;

    plan.dir.write("n2.toml", "tags = []");
    n2.restart().await;
    knows(&n1, "n2", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_selects_by_the_flag_and_not_by_the_nodes_own_tags() {
    let plan = Plan::of(3);
    let mut nodes = Vec::new();
    for (at, role) in [(1, "role=web"), (2, "role=db"), (3, "role=db")] {
        nodes.push(
            Node::start(&plan.program(at).args(["--tag", role, "--tag", &format!("number={at}")]), at).await,
        );
    }
    joined(&nodes).await;
    let listed = async |flags: &[&str]| {
        let (code, table, _) = nodes[0].command(&plan, &[&["members"], flags].concat()).await;
        assert!(code == 0 && table.starts_with("n1 has a quorum: 3 of 3"), "{table}");
        table.lines().skip(1).map(|line| line[..2].to_owned()).collect::<Vec<_>>()
    };

    assert_eq!(listed(&["--tag", "role=db"]).await, ["n2", "n3"]);
    assert_eq!(listed(&["--tag", "role=db", "--tag", "number=3"]).await, ["n3"]);
    let file = plan.dir.write("n1.toml", "tags = ['role=web']");
    assert_eq!(listed(&["--config", file.to_str().unwrap()]).await, ["n1", "n2", "n3"]);

    let (_, json, _) = nodes[0].command(&plan, &["members", "--json", "--tag", "number=2"]).await;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["members"], json!(["n2"]));
    let selected = nodes[0].done("GET", "?tag=number%3D3", "").await;
    assert_eq!(selected["nodes"].as_object().unwrap().keys().collect::<Vec<_>>(), ["n3"]);
}
