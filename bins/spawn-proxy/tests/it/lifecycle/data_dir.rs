//! The proxy finds its log from any working directory, and never takes that of another service.

use std::time::Duration;

use testkit::http::ask;
use testkit::{Program, RecorderNode, RedisServer, TempDir, eventually, free_port};

use crate::copies::three;
use crate::harness::{ProxyProcess, SOON};
use crate::shared_log::Database;

/// A proxy of the user with this home, started in one of its subdirectories.
fn proxy(home: &TempDir, folder: &str, port: u16, node: &RecorderNode) -> Program {
    without_nodes(home, folder, port).arg(format!("--node={}", node.addr()))
}

fn without_nodes(home: &TempDir, folder: &str, port: u16) -> Program {
    std::fs::create_dir_all(home.join(folder)).unwrap();
    Program::new(env!("CARGO_BIN_EXE_spawn-proxy"))
        .args(["--log-format=json", "--host=127.0.0.1", "--api-port=0"])
        .arg(format!("--port={port}"))
        .env("STATE_DIRECTORY", "")
        .env("XDG_STATE_HOME", "")
        .env("HOME", home.join(""))
        .folder(home.join(folder))
}

/// Runs the proxy for one write, and returns the number of that write in its log.
async fn next_sequence(program: Program) -> u64 {
    let mut process = program.start();
    let addr = process.listening("proxy").await;
    let response = ask("PUT", "/k").body("1").within(Duration::from_secs(30)).of(addr).await;
    assert!(process.stop().await.success());
    response.header("spawn-sequence").unwrap().parse().unwrap()
}

/// Expects a refusal to start that has this advice.
async fn assert_refused(program: Program, advice: &str) {
    let mut process = program.start();
    assert_eq!(process.ended(SOON).await.code(), Some(78));
    process.logs(advice).await;
}

#[tokio::test]
async fn the_default_log_is_found_from_another_directory() {
    let (home, port, node) = (TempDir::new(), free_port(), RecorderNode::start("n"));
    assert_eq!(next_sequence(proxy(&home, "one", port, &node)).await, 1);
    assert_eq!(next_sequence(proxy(&home, "another", port, &node)).await, 2);
}

#[tokio::test]
async fn another_service_gets_its_own_log_or_none() {
    let (home, port) = (TempDir::new(), free_port());
    let nodes = RecorderNode::start_many(2);
    assert_eq!(next_sequence(proxy(&home, "one", port, &nodes[0])).await, 1);

    assert_refused(proxy(&home, "one", port, &nodes[1]), "none of the configured nodes").await;
    assert_eq!(next_sequence(proxy(&home, "one", free_port(), &nodes[1])).await, 1);
}

#[tokio::test]
async fn another_port_or_environment_begins_no_second_log_for_the_same_nodes() {
    let (home, port, node) = (TempDir::new(), free_port(), RecorderNode::start("n"));
    assert_eq!(next_sequence(proxy(&home, "one", port, &node)).await, 1);

    let advice = format!("--data-dir {}", home.join(format!(".local/state/spawn-proxy/{port}")).display());
    assert_refused(proxy(&home, "one", free_port(), &node), &advice).await;
    assert_refused(proxy(&home, "one", port, &node).env("XDG_STATE_HOME", home.join("xdg")), &advice).await;
}

#[tokio::test]
async fn with_a_log_in_redis_the_directory_is_in_the_working_directory() {
    let (home, node) = (TempDir::new(), RecorderNode::start("n"));
    let log = format!("--log=redis://127.0.0.1:{}/0?stream=s", free_port());

    let _process = proxy(&home, "one", free_port(), &node).args([log]).start();
    eventually("the directory to be made", SOON, async || home.join("one/spawn-data").exists().then_some(()))
        .await;
    assert!(!home.join(".local").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_redis_leaves_no_translations_behind_in_the_default_directory() {
    let (home, port, copies) = (TempDir::new(), free_port(), three(true));
    let redis = RedisServer::start().await;
    let nodes = copies.each_ref().map(|copy| format!("--node={}", copy.addr));
    let program = |port| without_nodes(&home, "one", port).args(nodes.clone());

    let mut in_files = ProxyProcess::of(program(port).start(), TempDir::new()).await;
    in_files.create("1").await;
    in_files.caught_up().await;
    assert!(in_files.process.stop().await.success());

    let advice = format!("restore {}", home.join(format!(".local/state/spawn-proxy/{port}/log")).display());
    for new_port in [port, free_port()] {
        assert_refused(program(new_port).args(["--log", &redis.log_url()]), &advice).await;
    }
}

#[tokio::test]
async fn a_log_in_the_working_directory_is_not_overlooked() {
    let (home, port, node) = (TempDir::new(), free_port(), RecorderNode::start("n"));
    let in_old_place = || proxy(&home, "one", port, &node).arg("--data-dir=spawn-data");
    assert_eq!(next_sequence(in_old_place()).await, 1);

    let advice = format!("--data-dir {}", home.join("one/spawn-data").display());
    assert_refused(proxy(&home, "one", port, &node), &advice).await;
    assert_refused(proxy(&home, "one", port, &node).arg("--check-config"), &advice).await;

    let file = home.write("proxy.toml", "data-dir = 'spawn-data'");
    assert_refused(proxy(&home, "one", port, &node).arg("--config").arg(file), &advice).await;
    assert_eq!(next_sequence(in_old_place()).await, 2);
}

#[tokio::test]
async fn paths_in_the_file_are_relative_to_the_file() {
    for setting in ["data-dir = 'data'", "log = 'file:data'"] {
        let (home, port, node) = (TempDir::new(), free_port(), RecorderNode::start("n"));
        home.write("proxy.toml", setting);

        assert_eq!(next_sequence(proxy(&home, "one", port, &node).arg("--config=../proxy.toml")).await, 1);
        assert_eq!(next_sequence(proxy(&home, "", port, &node).arg("--config=proxy.toml")).await, 2);
    }
}
