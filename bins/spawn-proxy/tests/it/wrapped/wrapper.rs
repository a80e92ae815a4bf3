//! What a wrapper refuses by itself.

use std::fs;
use std::net::TcpListener;

use testkit::http::ask;
use testkit::{Program, TempDir};

use super::{SPAWN_PROXY, Site, add, three};
use crate::harness::SOON;

#[tokio::test]
async fn a_request_without_the_secret_does_not_reach_the_service() {
    let site = Site::start().await;

    assert_eq!(add(site.shops[0].addr, "stranger").await.status, 403);
    assert_eq!(site.shops[0].requests(), ["POST /items"]);
}

#[tokio::test]
async fn no_request_names_the_wrappers_own_files() {
    let site = Site::start().await;

    for target in ["/.spawn/record", "/files/%2Espawn/replaced/items", "/a/../.spawn"] {
        assert_eq!(site.proxy.get(target).await.status, 404, "{target}");
    }
    let moved =
        ask("MOVE", "/a").header("Destination", "http://shop/.spawn/record").of(site.proxy.addr).await;
    assert_eq!(moved.status, 404);

    assert_eq!(site.proxy.get("/notes.spawn?from=/.spawn").await.status, 200);
    assert_eq!(site.shops[0].requests(), ["POST /items", "GET /notes.spawn?from=/.spawn"]);
}

#[tokio::test]
async fn a_wrapper_with_another_secret_is_not_admitted() {
    let mut site = Site::start().await;
    site.shops[2].stop().await;

    fs::write(&site.shops[2].secret, "another secret, which is long enough\n").unwrap();
    site.shops[2].start().await;
    assert_eq!(site.add("two").await.status, 201);

    site.says(2, "has another secret").await;
    assert_eq!(site.shops[2].items(), ["one"]);
}

#[tokio::test]
async fn nothing_is_started_or_replaced_while_another_program_has_the_services_port() {
    let mut site = Site::start().await;
    site.shops[2].crash().await;
    let stray = TcpListener::bind(("127.0.0.1", site.shops[2].service_port)).unwrap();
    site.add("two").await;

    site.shops[2].start().await;
    site.says(2, "another program listens").await;
    assert_eq!(site.shops[2].items(), ["one"]);

    drop(stray);
    site.all_have(&["one", "two"]).await;
}

#[tokio::test]
async fn a_missing_flag_or_command_is_named() {
    let dir = TempDir::new();
    let ([shop, ..], _) = three(&dir);

    for (rest, missing) in [(["--", "true"], "--data"), (["--data", shop.data.to_str().unwrap()], "command")]
    {
        let wrapper = Program::new(SPAWN_PROXY).args(["beside", "--service", "127.0.0.1:1", "--secret-file"]);
        let mut process = wrapper.arg(&shop.secret).args(rest).start();

        assert_eq!(process.ended(SOON).await.code(), Some(2));
        assert!(process.log().join("\n").contains(missing), "{:?}", process.log());
    }
}
