//! `--watch`: the file is reloaded when its content changes, however it is modified.

use std::io::Write as _;
use std::os::unix::fs::{FileExt, symlink};
use std::time::Duration;

use keyrouter::services::watch::POLL_INTERVAL;
use testkit::{TempDir, eventually};

use crate::harness::{Router, SOON, service};

/// Waits until the service has this one node.
async fn has(router: &Router, node: &str) {
    eventually(format!("{node} to be the node"), SOON, async || {
        (router.nodes("s", "k", 9).await == [node]).then_some(())
    })
    .await;
}

/// Number of file reads with this outcome.
async fn reads(router: &Router, outcome: &str) -> f64 {
    let name = format!("keyrouter_services_reads_total{{outcome=\"{outcome}\"}} ");
    let text = router.get("/metrics").await.text();
    // An outcome that never occurred has no series.
    text.lines().find_map(|line| line.strip_prefix(&name)).map_or(0.0, |count| count.parse().unwrap())
}

/// Waits for these read counts: a file is served a moment before its read is counted.
async fn counted(router: &Router, applied: f64, unchanged: f64) {
    eventually(format!("{applied} reads applied, {unchanged} unchanged"), SOON, async || {
        let counts = (reads(router, "applied").await, reads(router, "unchanged").await);
        (counts == (applied, unchanged)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn any_way_of_changing_the_file_is_noticed() {
    let router = Router::spawn(&service("s", &["a:1"]), &["--watch"]).await;
    has(&router, "a:1").await;
    // Replace it with a file of the same length.
    router.write(&service("s", &["b:1"]));
    has(&router, "b:1").await;
    // Overwrite in place, without truncating: a file that stays empty for two checks would be an extra
    // version.
    let file = std::fs::File::options().write(true).open(&router.file).unwrap();
    file.write_all_at(service("s", &["c:1"]).as_bytes(), 0).unwrap();
    drop(file);
    has(&router, "c:1").await;
    // Remove it for a while.
    std::fs::remove_file(&router.file).unwrap();
    eventually("the loss to be reported", SOON, async || {
        (!router.condition("services-file").await.1).then_some(())
    })
    .await;
    has(&router, "c:1").await;
    router.write(&service("s", &["d:1"]));
    has(&router, "d:1").await;
    // SIGHUP still works, and identical content is not a change.
    router.hup_and_loaded().await;
    counted(&router, 4.0, 1.0).await;
    router.write(&service("s", &["d:1"]));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    router.write(&service("s", &["e:1"]));
    has(&router, "e:1").await;
    counted(&router, 5.0, 1.0).await;
}

#[tokio::test]
async fn file_that_changes_all_the_time_is_reloaded() {
    let router = Router::start(&service("s", &["n-0:1"]), &["--watch"]).await;
    let (mut number, mut generations) = (0, std::collections::HashSet::new());
    eventually("two of the versions to be served", SOON, async || {
        number += 1;
        router.write(&service("s", &[format!("n-{number}:1")]));
        // Every check sees a different version.
        tokio::time::sleep(Duration::from_millis(200)).await;
        generations.insert(router.generation("s").await);
        (generations.len() >= 3).then_some(())
    })
    .await;
    assert_eq!(reads(&router, "failed").await, 0.0);
}

#[tokio::test]
async fn hold_empty_works_with_watch() {
    let router = Router::start(&service("s", &["a:1"]), &["--watch", "--hold-empty"]).await;
    for (count, text) in [(1.0, "# empty\n"), (2.0, "# and again\n")] {
        router.write(text);
        eventually("it to be held", SOON, async || (reads(&router, "held").await == count).then_some(()))
            .await;
        has(&router, "a:1").await;
    }
    router.write(&service("s", &["b:1"]));
    has(&router, "b:1").await;
    eventually("the file to be in effect", SOON, async || {
        router.condition("services-file").await.1.then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_config_map_is_followed_through_its_symlinks() {
    let dir = TempDir::new();
    for (version, node) in [("v1", "a:1"), ("v2", "b:1")] {
        std::fs::create_dir(dir.join(version)).unwrap();
        std::fs::write(dir.join(version).join("services.toml"), service("s", &[node])).unwrap();
    }
    symlink("v1", dir.join("..data")).unwrap();
    symlink("..data/services.toml", dir.join("services.toml")).unwrap();
    let file = dir.join("services.toml");
    let router = Router::start_in(dir, file, &["--watch"]).await;
    has(&router, "a:1").await;
    symlink("v2", router.dir.join("..data_tmp")).unwrap();
    std::fs::rename(router.dir.join("..data_tmp"), router.dir.join("..data")).unwrap();
    has(&router, "b:1").await;
}

#[tokio::test]
async fn a_file_that_appears_late_is_noticed() {
    let dir = TempDir::new();
    let file = dir.join("services.toml");
    let router = Router::start_in(dir, file, &["--watch"]).await;
    assert_eq!(router.get("/readyz").await.status, 503);
    router.write(&service("s", &["a:1"]));
    eventually("it to be ready", SOON, async || (router.get("/readyz").await.status == 200).then_some(()))
        .await;
    has(&router, "a:1").await;
}

#[tokio::test]
async fn file_is_loaded_only_when_its_writer_has_closed_it() {
    for flags in [&["--watch"][..], &[]] {
        let router = Router::spawn(&service("s", &["a:1"]), flags).await;
        let mut writer = std::fs::File::create(&router.file).unwrap();
        writer.write_all(service("s", &["b:1"]).as_bytes()).unwrap();

        router.hup_and_loaded().await;
        tokio::time::sleep(POLL_INTERVAL * 3).await;
        let (status, is_in_effect, why) = router.condition("services-file").await;
        assert!(status == 200 && !is_in_effect && why.contains("is still being written"), "{why}");
        assert_eq!(router.nodes("s", "k", 9).await, ["a:1"]);

        writer.write_all(service("t", &["c:1"]).as_bytes()).unwrap();
        drop(writer);
        has(&router, "b:1").await;
        assert_eq!(router.nodes("t", "k", 9).await, ["c:1"]);
    }
}

#[tokio::test]
async fn router_that_starts_on_an_empty_file_sends_clients_elsewhere() {
    let router = Router::start("# Generated\n", &[]).await;
    assert_eq!(router.get("/readyz").await.status, 503);
    assert_eq!(router.get("/service/s?key=k&min=1&max=1").await.status, 503);

    router.write(&service("s", &["a:1"]));
    eventually("it to be ready", SOON, async || (router.get("/readyz").await.status == 200).then_some(()))
        .await;
}
