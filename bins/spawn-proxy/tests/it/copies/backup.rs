//! The ids that clients hold work after a move from files to Redis, and after a restore.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use testkit::{Program, RedisServer, TempDir, eventually};

use super::{primary_mode, three};
use crate::harness::{Proxy, ProxyProcess, SOON};
use crate::shared_log::Database;

/// Runs the program to its end, and returns its exit code and its log.
async fn run(words: &[&str], dir: &Path) -> (Option<i32>, String) {
    let mut process = Program::new(env!("CARGO_BIN_EXE_spawn-proxy")).args(words).arg(dir).start();
    (process.ended(SOON).await.code(), process.log().join("\n"))
}

pub(super) async fn done(words: &[&str], dir: &Path) {
    let (code, log) = run(words, dir).await;
    assert_eq!(code, Some(0), "{log}");
}

pub(super) async fn has_all(proxy: &Proxy, items: &[String]) {
    for item in items {
        eventually(item, SOON, async || (proxy.get(item).await.status == 200).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_moves_from_files_to_redis_with_its_translations_and_is_not_left_behind() {
    let (server, copies) = (RedisServer::start().await, three(true));
    let mut alone = primary_mode(&copies).spawn().await;
    let (url, log) = (server.log_url(), alone.dir.join("data/log"));
    let items = [alone.create("1").await, alone.create("2").await];
    alone.all_serve().await;
    assert!(run(&["restore", "--log", &url], &log).await.1.contains("stop that process"));
    assert!(alone.process.stop().await.success());

    let moved = || primary_mode(&copies).and(&["--log", &url]).program(&alone.dir);
    let mut refused = moved().start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));
    assert!(refused.log().concat().contains("spawn-proxy restore"));
    done(&["restore", "--log", &url], &log).await;
    assert!(run(&["restore", "--log", &url], &log).await.1.contains("is not overwritten"));

    let shared = ProxyProcess::of(moved().start(), TempDir::new()).await;
    shared.all_serve().await;
    copies[0].kill().await;
    has_all(&shared, &items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_write_is_not_left_behind_in_files() {
    let (server, copies) = (RedisServer::start().await, three(false));
    let mut alone = primary_mode(&copies).spawn().await;
    alone.all_serve().await;
    copies[2].kill().await;
    assert_eq!(alone.put("/items/a", "1").await.status, 200);
    assert!(alone.process.stop().await.success());

    let mut refused = primary_mode(&copies).and(&["--log", &server.log_url()]).program(&alone.dir).start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));
    assert!(refused.log().concat().contains("has pending writes"));
}

/// The steps of the operations guide, "Backup".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_and_the_log_restore_the_service_in_redis_or_in_files() {
    let (server, copies, dir) = (RedisServer::start().await, three(true), TempDir::new());
    let (url, backup) = (server.log_url(), dir.join("backup"));
    let mut proxy = primary_mode(&copies).and(&["--log", &url]).spawn().await;
    let mut items = vec![proxy.create("before").await];
    proxy.all_serve().await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":true}"#).await, 202);
    let data = copies[2].data();
    items.push(proxy.create("meanwhile").await);
    done(&["backup", "--log", &url], &backup).await;
    assert!(run(&["backup", "--log", &url], &backup).await.1.contains("it has files"));
    assert!(proxy.process.stop().await.success());

    for copy in &copies[..2] {
        copy.kill().await;
    }
    for log in [format!("{url}-again"), format!("file:{}", dir.join("log").display())] {
        copies[2].set_data(data.clone());
        done(&["restore", "--log", &log], &backup).await;
        let proxy = primary_mode(&copies).and(&["--log", &log]).spawn().await;
        assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":false}"#).await, 202);
        has_all(&proxy, &items).await;
        assert_eq!(copies[2].data().items.len(), 2, "{log}");
    }
}

/// When each file and folder below `path` was last changed.
fn modification_times(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let mut times = BTreeMap::from([(path.to_owned(), path.metadata().unwrap().modified().unwrap())]);
    for entry in path.read_dir().into_iter().flatten() {
        times.extend(modification_times(&entry.unwrap().path()));
    }
    times
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_changes_nothing_in_a_snapshot_and_names_a_damaged_file_in_it() {
    let server = RedisServer::start().await;
    let copies = three(true);
    let dir = TempDir::new();
    let mut proxy = primary_mode(&copies).spawn().await;
    let items = [proxy.create("1").await];
    proxy.all_serve().await;
    proxy.process.kill9();

    // It was not closed, so it needs a recovery. An archive has dropped its empty folder.
    let snapshot = proxy.dir.join("data/log");
    std::fs::remove_dir(snapshot.join("dead")).unwrap();
    let before = modification_times(&snapshot);
    for log in [server.log_url(), format!("file:{}", dir.join("log").display())] {
        done(&["restore", "--log", &log], &snapshot).await;
        assert_eq!(modification_times(&snapshot), before);
        let restored = primary_mode(&copies).and(&["--log", &log]).spawn().await;
        has_all(&restored, &items).await;
    }

    std::fs::write(snapshot.join("notes"), "damaged").unwrap();
    let (code, log) = run(&["restore", "--data-dir", dir.join("new").to_str().unwrap()], &snapshot).await;
    assert_eq!(code, Some(1));
    assert!(log.contains(&format!("{} is damaged", snapshot.join("notes").display())), "{log}");
    assert_eq!(dir.join("new").read_dir().unwrap().count(), 0);
}
