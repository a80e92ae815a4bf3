//! What waits for a person, and the commands for planned work.

use std::fs;

use testkit::{Program, TempDir};

use super::{SPAWN_PROXY, Site, add, items_in, three};
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn of_several_directories_with_data_a_person_chooses_one() {
    let dir = TempDir::new();
    let (mut shops, flags) = three(&dir);
    fs::write(shops[0].data.join("items"), "old 0\n").unwrap();
    fs::write(shops[1].data.join("items"), "new 0\n").unwrap();
    for shop in &mut shops {
        shop.start().await;
    }
    let site = Site { proxy: flags.spawn().await, shops, dir };

    site.says(1, "data that the proxy does not know").await;
    assert_eq!(site.proxy.get("/items").await.status, 503);

    site.succeeds(&["node", "in-sync", &site.address(1)]).await;
    site.shops[2].has_items(&["new"]).await;
    site.succeeds(&["wait", &site.address(1), &site.address(2)]).await;
    site.says(0, "To overwrite this node").await;
    assert_eq!(site.shops[0].items(), ["old"]);

    site.succeeds(&["node", "replace", &site.address(0), "--with", &site.address(1), "--yes"]).await;
    site.all_have(&["new"]).await;
    let kept = fs::read_dir(site.shops[0].data.join(".spawn/kept")).unwrap().next().unwrap();
    assert_eq!(items_in(&kept.unwrap().path()), ["old"]);
}

#[tokio::test]
async fn a_declared_restore_becomes_the_data_of_all_nodes() {
    let mut site = Site::start().await;
    let backup = fs::read(site.shops[1].data.join("items")).unwrap();
    site.add("mistake").await;
    site.all_have(&["one", "mistake"]).await;

    for shop in &mut site.shops {
        shop.stop().await;
    }
    fs::write(site.shops[1].data.join("items"), backup).unwrap();
    site.shops[1].start().await;
    site.succeeds(&["node", "in-sync", &site.address(1)]).await;
    assert_eq!(site.proxy.get("/items").await.text(), r#"["one"]"#);

    site.shops[0].start().await;
    site.shops[2].start().await;
    site.all_have(&["one"]).await;
    assert_eq!(site.add("two").await.json()["id"], 2);
}

#[tokio::test]
async fn a_node_is_not_refilled_from_another_version_of_the_service() {
    let mut site = Site::start().await;

    site.shops[2].crash().await;
    site.shops[2].start_with(&["--service-version", "2"]).await;
    site.says(2, "another --service-version").await;

    site.shops[1].stop().await;
    site.shops[1].start_with(&["--service-version", "2"]).await;
    site.all_have(&["one"]).await;
}

#[tokio::test]
async fn a_pause_holds_writes_and_refills_and_outlasts_a_restart() {
    let mut site = Site::with(&["--timeout", "3s"]).await;
    site.succeeds(&["pause"]).await;
    site.proxy.restart().await;
    site.shops[2].crash().await;
    site.shops[2].start().await;

    assert_eq!(site.add("refused").await.status, 503);
    assert_eq!(site.proxy.get("/items").await.text(), r#"["one"]"#);
    site.says(2, "its refill waits for `spawn-proxy resume`").await;
    let (code, output) = site.run(&["status", "--nodes-only"]).await;
    assert!(code == 1 && output.contains("writes are paused"), "{output}");

    site.succeeds(&["resume"]).await;
    site.all_serve().await;
    assert_eq!(site.add("two").await.status, 201);
    site.all_have(&["one", "two"]).await;
}

#[tokio::test]
async fn a_write_waits_for_the_end_of_a_pause() {
    let site = Site::with(&["--timeout", "60s"]).await;
    site.succeeds(&["pause"]).await;

    let client = tokio::spawn(add(site.proxy.addr, "two"));
    site.succeeds(&["wait"]).await;
    assert!(!client.is_finished());
    assert_eq!(site.shops[0].items(), ["one"]);

    site.succeeds(&["resume"]).await;
    assert_eq!(client.await.unwrap().status, 201);
}

#[tokio::test]
async fn the_status_shows_a_stop_that_no_regular_check_has_noticed() {
    let mut site = Site::with(&["--check-sec", "3600"]).await;
    site.shops[2].stop().await;

    let (code, output) = site.run(&["status", "--nodes-only"]).await;
    assert!(code == 1 && output.contains(&format!("{} (down)", site.address(2))), "{output}");
}

#[tokio::test]
async fn no_pause_begins_while_a_node_is_away() {
    let mut site = Site::start().await;
    site.shops[2].stop().await;
    site.says(2, "does not respond").await;

    let (code, output) = site.run(&["pause"]).await;
    assert!(code == 1 && output.contains("nothing was changed"), "{output}");
    assert_eq!(site.add("two").await.status, 201);
}

#[tokio::test]
async fn a_backup_of_a_running_proxy_has_the_writes_that_its_node_lacks() {
    let mut site = Site::start().await;
    site.succeeds(&["node", "maintenance", &site.address(2)]).await;
    site.shops[2].stop().await;
    assert_eq!(site.add("two").await.status, 201);

    let data_dir = site.proxy.dir.join("data");
    let backup = site.dir.join("backup");
    site.succeeds(&["backup", backup.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()]).await;
    let names = fs::read_dir(data_dir.join("log")).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.into_iter().any(|name| name.to_string_lossy().starts_with("snapshot")));
    assert_eq!(site.add("after").await.status, 201);
    site.proxy.process.stop().await;

    let restored = TempDir::new();
    let restore =
        Program::new(SPAWN_PROXY).arg("restore").arg(&backup).arg("--data-dir").arg(restored.join("data"));
    assert!(restore.start().ended(SOON).await.success());

    let flags = Flags::new().and(&["--nodes-secret-file", site.shops[0].secret.to_str().unwrap()]);
    site.proxy = site.shops.iter().fold(flags, |flags, shop| flags.node(shop.addr)).spawn_in(restored).await;
    site.shops[2].start().await;

    site.shops[2].has_items(&["one", "two"]).await;
    site.says(0, "writes that the log lacks").await;
    assert_eq!(site.shops[0].items(), ["one", "two", "after"]);
}
