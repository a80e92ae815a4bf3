//! An instance is listed only while its own check passes.

use testkit::{RecorderNode, TempDir, eventually};

use crate::harness::{Folder, SOON, agent, done, registering, served_stores};

const QUICKLY: [&str; 4] = ["--check-interval", "100ms", "--on-disconnect", "exit"];

async fn is_listed(store: &str, name: &str, expected: bool) {
    eventually(format!("{name} to be listed in {store}: {expected}"), SOON, async || {
        (done(store, &["list", name]).await.is_empty() != expected).then_some(())
    })
    .await;
}

async fn the_list_follows_a_url(store: &str, name: &str) {
    let mut service = RecorderNode::start("web");
    let url = format!("http://{}/health", service.addr());
    let mut instance = registering(store, name, 80, &[&QUICKLY[..], &["--check-http", &url]].concat());
    is_listed(store, name, true).await;

    service.stop();
    is_listed(store, name, false).await;
    service.restart();
    is_listed(store, name, true).await;

    assert!(instance.stop().await.success());
    is_listed(store, name, false).await;
}

async fn the_list_follows_a_command(store: &str, name: &str) {
    let dir = TempDir::new();
    let check = format!("test -e {}/ready-$RECEPTION_PORT", dir.display());
    let mut instance = registering(store, name, 81, &[&QUICKLY[..], &["--check-cmd", &check]].concat());
    instance.logs("the health check fails").await;
    assert_eq!(done(store, &["list", name]).await, "", "it is listed before it was ever ready");

    for _ in 0..2 {
        let ready = dir.write("ready-81", "");
        is_listed(store, name, true).await;
        std::fs::remove_file(ready).unwrap();
        is_listed(store, name, false).await;
    }

    assert!(instance.stop().await.success(), "a failed check is no lost registration");
    assert_eq!(instance.stdout(), [format!("{name}-81")]);
}

#[tokio::test]
async fn checks_work_in_a_directory() {
    let store = Folder::new();
    the_list_follows_a_url(&store.url(), "web").await;
    the_list_follows_a_command(&store.url(), "web").await;
}

#[tokio::test]
async fn checks_work_in_every_store() {
    for share in served_stores().await {
        the_list_follows_a_url(&share.url(), share.prefix()).await;
        the_list_follows_a_command(&share.url(), share.prefix()).await;
    }
}

#[tokio::test]
async fn a_check_that_hangs_has_failed() {
    let store = Folder::new();
    let check = format!("test ! -e {} || sleep 100", store.dir().join("hang").display());
    let flags = ["--check-cmd", &check, "--check-timeout", "1s", "--check-interval", "100ms"];
    let _instance = registering(&store.url(), "web", 80, &flags);
    is_listed(&store.url(), "web", true).await;

    store.dir().write("hang", "");
    is_listed(&store.url(), "web", false).await;
}

#[tokio::test]
async fn without_a_check_a_command_is_listed_once_its_port_is_open() {
    let store = Folder::new();
    let mut service = RecorderNode::start("web");
    service.stop();

    let port = service.addr().port().to_string();
    let words = ["register", "web", "--address", "127.0.0.1", "--port", &port];
    let mut instance = agent(&store.url(), &words).args(["--", "sleep", "100"]).start();
    instance.logs("the port is not open yet").await;
    assert_eq!(done(&store.url(), &["list", "web"]).await, "");

    service.restart();
    is_listed(&store.url(), "web", true).await;
}
