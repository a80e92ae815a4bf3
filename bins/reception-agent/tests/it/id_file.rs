//! `--id-file`: an instance keeps its id with its data.

use std::fs;
use std::path::Path;

use testkit::{Process, RecorderNode, Store, TempDir, eventually};

use crate::harness::{Folder, SOON, agent, done, fails, ids, json, prints, served_stores};

fn register(file: &Path) -> [&str; 8] {
    ["register", "web", "--address", "h", "--port", "1", "--id-file", file.to_str().unwrap()]
}

/// Registers an instance, and stops it again. Returns the id that it was listed with.
async fn listed_id(store: &str, file: &Path) -> String {
    let mut instance = agent(store, &register(file)).start();
    let printed = prints(&instance, "its id", |lines| lines.first().cloned()).await;

    assert_eq!(ids(&json(store, &["list", "web", "--json"]).await), [&printed]);
    instance.stop().await;
    printed
}

#[tokio::test]
async fn the_id_lasts_as_long_as_its_file() {
    let (store, data) = (Folder::new(), TempDir::new());
    let file = data.join("id");

    let first = listed_id(&store.url(), &file).await;
    assert!(first.starts_with("web-"), "{first}");
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("{first}\n"));
    assert_eq!(listed_id(&store.url(), &file).await, first);

    fs::remove_file(&file).unwrap();
    assert_ne!(listed_id(&store.url(), &file).await, first);
}

#[tokio::test]
async fn a_file_from_any_editor_gives_its_id_to_instances_and_candidates() {
    let (store, data) = (Folder::new(), TempDir::new());
    let file = data.write("id", "\u{feff}web-7\r\n");
    assert_eq!(listed_id(&store.url(), &file).await, "web-7");

    let candidate = agent(&store.url(), &["elect", "job", "--id-file", file.to_str().unwrap()]).start();
    prints(&candidate, "that it leads", |lines| lines.iter().find(|line| line.contains("true")).cloned())
        .await;
    assert!(done(&store.url(), &["leader", "job"]).await.contains("web-7"));
}

#[tokio::test]
async fn a_file_without_an_id_is_named_and_left_alone() {
    let (store, data) = (Folder::new(), TempDir::new());

    for content in ["", "one\ntwo\n", "a/b"] {
        let file = data.write("id", content);
        let said = fails(78, &store.url(), &register(&file)).await;

        assert!(said.contains(file.to_str().unwrap()) && said.contains("delete the file"), "{said}");
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
}

/// The directory may be on a volume that is not mounted, and a new id would then hide the loss of the old one.
#[tokio::test]
async fn no_id_is_made_in_a_missing_directory_or_behind_a_dead_link() {
    let (store, data) = (Folder::new(), TempDir::new());
    std::os::unix::fs::symlink(data.join("volume/id"), data.join("link")).unwrap();

    fails(78, &store.url(), &register(&data.join("volume/id"))).await;
    fails(78, &store.url(), &register(&data.join("link"))).await;

    assert!(!data.join("volume").exists() && data.join("link").is_symlink());
}

#[tokio::test]
async fn two_sources_of_the_id_are_refused() {
    let (store, data) = (Folder::new(), TempDir::new());
    let file = data.join("id");

    let said = fails(78, &store.url(), &[&register(&file)[..], &["--id", "a"]].concat()).await;

    assert!(said.contains("cannot be combined with id") && !file.exists(), "{said}");
}

/// Calls `check` with the URL of each kind of store, and a service's name that no other test has.
async fn in_every_store(check: impl AsyncFn(&str, &str)) {
    let (folder, [consul, etcd, zookeeper]) = (Folder::new(), served_stores().await);
    let urls = [folder.url(), consul.url(), etcd.url(), zookeeper.url()];
    let name = consul.prefix();

    tokio::join!(check(&urls[0], name), check(&urls[1], name), check(&urls[2], name), check(&urls[3], name));
}

fn at_port<'a>(name: &'a str, port: &'a str, file: &'a Path) -> [&'a str; 8] {
    ["register", name, "--address", "h", "--port", port, "--id-file", file.to_str().unwrap()]
}

async fn registered_at(store: &str, name: &str, port: &str, file: &Path) -> Process {
    let instance = agent(store, &at_port(name, port, file)).start();
    prints(&instance, "its id", |lines| lines.first().cloned()).await;
    instance
}

#[tokio::test]
async fn a_copied_file_never_displaces_the_original_in_every_store() {
    in_every_store(async |store, name| {
        let data = TempDir::new();
        let (file, copy) = (data.join("id"), data.join("copy"));
        let original = registered_at(store, name, "1", &file).await;
        let before = json(store, &["list", name, "--json"]).await;
        fs::copy(&file, &copy).unwrap();

        let said = fails(78, store, &at_port(name, "2", &copy)).await;

        assert!(said.contains("at h, port 1") && said.contains("delete the file here"), "{store}: {said}");
        assert_eq!(json(store, &["list", name, "--json"]).await, before, "{store}");
        assert!(!original.log().concat().contains("was lost"), "{store}: {:?}", original.log());
        assert_eq!(fs::read(&copy).unwrap(), fs::read(&file).unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_killed_instance_keeps_its_id_at_another_address_in_every_store() {
    in_every_store(async |store, name| {
        let data = TempDir::new();
        let file = data.join("id");
        let mut killed = registered_at(store, name, "1", &file).await;
        killed.kill9();

        let _recreated = registered_at(store, name, "2", &file).await;

        let list = json(store, &["list", name, "--json"]).await;
        assert_eq!(ids(&list), [fs::read_to_string(&file).unwrap().trim()], "{store}");
        assert_eq!(list["services"][0]["port"], 2, "{store}");
    })
    .await;
}

/// After a reboot, containers may have swapped their addresses, so that the old check passes again.
#[tokio::test]
async fn a_url_that_consul_still_reaches_does_not_keep_a_dead_instances_id() {
    let (consul, data, service) = (Store::Consul.share().await, TempDir::new(), RecorderNode::start("web"));
    let (store, name, file) = (consul.url(), consul.prefix(), data.join("id"));
    let url = format!("http://{}/health", service.addr());
    let listed_at = async |port: &str| {
        let check = ["--check-http", &url, "--check-interval", "1s", "--check-timeout", "1s"];
        let instance = agent(&store, &at_port(name, port, &file)).args(check).start();

        eventually(format!("port {port} to be listed"), SOON, async || {
            done(&store, &["list", name]).await.contains(&format!(" h:{port}")).then_some(())
        })
        .await;
        instance
    };

    listed_at("1").await.kill9();

    assert!(listed_at("2").await.stop().await.success());
}
