//! The data directory, and memory use that does not grow with the backlog.

use testkit::{Load, RecorderNode, TempDir, seed};

use super::{call, code, stderr, text};
use crate::harness::Flags;

fn start_in(data: &std::path::Path) -> std::process::Output {
    call(&["--host=127.0.0.1", "--port=0", "--api-port=0", "--node=127.0.0.1:9", "--data-dir", text(data)])
}

#[tokio::test]
async fn a_second_instance_names_the_first() {
    let node = RecorderNode::start("n");
    let proxy = Flags::new().node(node.addr()).spawn().await;
    let data = proxy.dir.join("data");
    let second = start_in(&data);
    let message = stderr(&second);
    assert_eq!(code(&second), Some(1), "{message}");
    assert!(message.contains(&proxy.process.pid().to_string()) && message.contains(text(&data)), "{message}");
    assert_eq!(message.trim().lines().count(), 1, "{message}");
    // Another data directory, but the same log.
    let log = format!("--log=file:{}", data.join("log").display());
    let second = call(&[
        "--host=127.0.0.1",
        "--port=0",
        "--api-port=0",
        &log,
        "--data-dir",
        text(&proxy.dir.join("other")),
    ]);
    assert_eq!(code(&second), Some(1), "{}", stderr(&second));
    assert_eq!(proxy.put("/k", "1").await.status, 200);
}

#[tokio::test]
async fn a_newer_format_is_refused_and_left_alone() {
    let node = RecorderNode::start("n");
    let mut proxy = Flags::new().node(node.addr()).spawn().await;
    assert_eq!(proxy.put("/k", "1").await.status, 200);
    assert!(proxy.process.stop().await.success());
    let data = proxy.dir.join("data");
    for folder in [data.clone(), data.join("log")] {
        let mut formats = std::fs::read_dir(&folder).unwrap().flatten().map(|entry| entry.path());
        let format = formats.find(|path| text(path).ends_with(".format")).expect("a format file");
        let before = std::fs::read(&format).unwrap();
        std::fs::write(&format, "99\n").unwrap();
        let output = start_in(&data);
        let message = stderr(&output);
        assert_eq!(code(&output), Some(78), "{message}");
        assert!(
            message.contains(text(&format)) && message.contains("99") && message.contains("newer"),
            "{message}"
        );
        assert_eq!(std::fs::read(&format).unwrap(), b"99\n");
        std::fs::write(&format, before).unwrap();
    }
    proxy.restart().await;
    assert_eq!(proxy.put("/k", "2").await.header("spawn-sequence"), Some("2"));
}

#[test]
fn a_data_directory_that_cannot_be_written_is_named() {
    let dir = TempDir::new();
    let file = dir.write("file", "");
    let mut places = vec![file.join("data"), "/sys/spawn-data".into(), "/proc/spawn-data".into()];
    if !rustix::process::geteuid().is_root() {
        use std::os::unix::fs::PermissionsExt;
        std::fs::create_dir(dir.join("closed")).unwrap();
        std::fs::set_permissions(dir.join("closed"), std::fs::Permissions::from_mode(0o555)).unwrap();
        places.push(dir.join("closed"));
    }
    for place in places {
        let output = start_in(&place);
        let message = stderr(&output);
        assert_eq!(code(&output), Some(1), "{message}");
        assert!(message.contains(text(&place)) && !message.contains("panicked"), "{message}");
        assert_eq!(message.trim().lines().count(), 1, "{message}");
    }
}

#[tokio::test]
async fn a_damaged_file_of_nodes_is_named() {
    let node = RecorderNode::start("n");
    let mut proxy = Flags::new().node(node.addr()).spawn().await;
    assert!(proxy.process.stop().await.success());
    let data = proxy.dir.join("data");
    std::fs::write(data.join("nodes.json"), "{\"nodes\":").unwrap();
    let output = start_in(&data);
    assert!(code(&output) == Some(1) && stderr(&output).contains("nodes.json"), "{}", stderr(&output));
}

#[tokio::test]
async fn a_taken_port_is_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    for flags in
        [[format!("--port={port}"), "--api-port=0".into()], ["--port=0".into(), format!("--api-port={port}")]]
    {
        let dir = TempDir::new();
        let output = call(&["--host=127.0.0.1", &flags[0], &flags[1], "--data-dir", text(&dir.join("data"))]);
        let message = stderr(&output);
        assert_eq!(code(&output), Some(1), "{message}");
        assert!(message.contains(&port.to_string()) && message.trim().lines().count() == 1, "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_waits_for_a_dead_node_takes_disk_and_not_memory() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--ordering", "path"]).spawn().await;
    let warm = Load::to(proxy.addr, seed()).writers(16).requests(100).body(64 << 10).run().await;
    assert_eq!(warm.answered(200), 100);
    proxy.caught_up().await;
    let before = proxy.process.rss();
    nodes[1].stop();
    let paths = (0..200).map(|number| format!("/kv/{number}"));
    let load =
        Load::to(proxy.addr, seed()).writers(16).requests(750).paths(paths).body(128 << 10).run().await;
    assert_eq!(load.answered(200), 750);
    assert_eq!(proxy.pending(nodes[1].addr()).await, 750);
    let grown = proxy.process.rss().saturating_sub(before);
    println!("BACKLOG: {} MiB more memory for 94 MiB of writes that wait", grown >> 20);
    assert!(grown < 64 << 20, "{} MiB more", grown >> 20);
    nodes[1].restart();
    proxy.caught_up().await;
    assert_eq!(nodes[1].applied(), 850);
}
