//! `--id-file`: an instance keeps its id with its data.

use std::fs;
use std::path::Path;

use testkit::TempDir;

use crate::harness::{Folder, agent, done, fails, ids, json, prints};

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
