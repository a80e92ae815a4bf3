//! Membership changes across restarts.

use serde_json::json;

use crate::harness::*;

fn body(plan: &Plan, at: usize) -> String {
    json!({ "addr": plan.address(at) }).to_string()
}

async fn peers(node: &Node) -> Vec<String> {
    node.state().await["nodes"].as_object().unwrap().keys().cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_the_api_added_counts_for_the_quorum_after_a_restart() {
    let plan = Plan::of(3);
    let mut n1 = Node::spawn(&plan.lone(1).arg("--peer").arg(plan.peer(2)), 1).await;
    let added = n1.done("PUT", "/nodes/n3", body(&plan, 3)).await;
    assert_eq!(added, json!({ "name": "n3", "addr": plan.address(3), "kept": true }));
    n1.fails(409, "PUT", "/nodes/n1", body(&plan, 1)).await;
    n1.restart().await;
    n1.done("PUT", "/settings", r#"{"expect":4,"buffer":77}"#).await;
    n1.restart().await;
    assert_eq!(
        (peers(&n1).await, &n1.state().await["quorum"]),
        (vec!["n2".into(), "n3".into()], &json!(false))
    );
    let settings = n1.done("GET", "/settings", "").await;
    assert_eq!((&settings["expect"], &settings["buffer"]), (&json!(4), &json!(10_000)));
    assert_eq!(n1.done("DELETE", "/nodes/n2", "").await, json!({ "name": "n2", "kept": true }));
    n1.restart().await;
    assert_eq!(peers(&n1).await, ["n3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_wins_where_it_changed_also_while_the_node_was_down() {
    let plan = Plan::of(4);
    let write = |peers: &[usize]| {
        let rows =
            peers.iter().map(|at| format!("[[peers]]\nname = \"n{at}\"\naddr = \"{}\"\n", plan.address(*at)));
        plan.dir.write("n1.toml", rows.collect::<String>())
    };
    let mut n1 = Node::spawn(&plan.lone(1).arg("--config").arg(write(&[2])), 1).await;
    n1.done("PUT", "/nodes/n3", body(&plan, 3)).await;
    n1.process.stop().await;
    write(&[4]);
    n1.restart().await;
    assert_eq!(peers(&n1).await, ["n3", "n4"]);
    write(&[]);
    n1.process.hup();
    n1.process.logs("the file has no settings any more").await;
    assert_eq!(peers(&n1).await, ["n3", "n4"]);
    plan.dir.write("n1.toml", "peers = []");
    n1.process.hup();
    n1.process.logs("the reload removed 'peers'").await;
    n1.process.logs("\"reloaded\"").await;
    n1.restart().await;
    assert_eq!(peers(&n1).await, ["n3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_members_that_cannot_be_saved_is_refused() {
    let plan = Plan::of(3);
    // Another process of this name holds the state directory.
    let _taken = daemon::state_dir::StateDir::open(plan.dir.join("data/node-n1")).unwrap();
    let n1 = Node::start(&plan.lone(1).arg("--peer").arg(plan.peer(2)), 1).await;

    for (method, route, body) in [
        ("PUT", "/nodes/n3", body(&plan, 3)),
        ("DELETE", "/nodes/n2", String::new()),
        ("PUT", "/settings", r#"{"expect":5}"#.to_owned()),
    ] {
        assert!(n1.fails(503, method, route, body).await.contains("--data-dir"), "{method} {route}");
    }
    assert_eq!(peers(&n1).await, ["n2"]);
    assert_ne!(n1.done("PUT", "/settings", r#"{"buffer":77}"#).await["expect"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_cannot_be_read_keep_the_node_from_starting() {
    let plan = Plan::of(1);
    plan.dir.write("data", "no directory");

    let mut process = plan.lone(1).start();
    process.logs("pass a --data-dir").await;
    assert!(!process.ended(SOON).await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_list_of_peers_serves_all_nodes() {
    let plan = Plan::of(3);
    let mut nodes = Vec::new();
    for at in 1..=3 {
        let program = (1..=3).fold(plan.lone(at), |program, peer| program.arg("--peer").arg(plan.peer(peer)));
        nodes.push(Node::start(&program, at).await);
    }
    joined(&nodes).await;
    assert_eq!(peers(&nodes[0]).await, ["n2", "n3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn default_directory_is_found_from_anywhere_and_an_older_one_is_not_overlooked() {
    let plan = Plan::of(3);
    let node = |home: &str, directory: &str, listen: usize| {
        std::fs::create_dir_all(plan.dir.join(directory)).unwrap();
        let flags = [
            "--name",
            "n1",
            "--listen",
            &plan.address(listen),
            "--api",
            "127.0.0.1:0",
            "--log-format",
            "json",
        ];
        let program =
            testkit::Program::new(EXE).args(flags).arg("--secret-file").arg(plan.dir.join("secret-1"));
        let program = program.env("XDG_STATE_HOME", plan.dir.join(home)).env("HOME", plan.dir.join(home));
        program.folder(plan.dir.join(directory))
    };
    let is_refused = async |program: testkit::Program| {
        let mut process = program.start();
        process.logs("pass --data-dir").await;
        assert_eq!(process.ended(SOON).await.code(), Some(78));
    };

    let first = Node::spawn(&node("home", "here", 1), 1).await;
    first.done("PUT", "/nodes/n3", body(&plan, 3)).await;
    drop(first);
    assert_eq!(peers(&Node::spawn(&node("home", "there", 1), 1).await).await, ["n3"]);
    is_refused(node("home", "there", 2)).await;

    let old = Node::spawn(&node("other", "old", 1).args(["--data-dir", "cluster-data"]), 1).await;
    old.done("PUT", "/nodes/n3", body(&plan, 3)).await;
    drop(old);
    is_refused(node("other", "old", 1)).await;
    is_refused(node("other", "old", 1).arg("--check-config")).await;
}
