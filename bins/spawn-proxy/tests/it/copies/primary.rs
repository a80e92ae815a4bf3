//! Primary mode: one node answers, the others follow, and what each generates is translated.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::{ask, get};
use testkit::{Raw, TempDir};

use super::service::{Fault, Service};
use super::{post, primary_mode, three};
use crate::harness::{Proxy, SOON};

async fn fail_over(proxy: &Proxy, to: &Service) {
    proxy.all_serve().await;
    assert_eq!(proxy.act(to.addr, "primary").await.status, 200);
}

async fn log_in(proxy: &Proxy) -> String {
    proxy.post("/login", "").await.header("set-cookie").unwrap().split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn ids_and_cookies_outlive_the_primary_the_proxy_and_a_clone() {
    let copies = three(true);
    let mut proxy = primary_mode(&copies).spawn().await;
    let (first, cookie) = (proxy.create("1").await, log_in(&proxy).await);
    // The larger one goes through a file.
    let bodies =
        [0, 100_000].map(|padding| json!({"parent": first, "padding": " ".repeat(padding)}).to_string());
    let children = [proxy.create(&bodies[0]).await, proxy.create(&bodies[1]).await];
    proxy.all_serve().await;
    // A kill could come before the last response is in the log, and that write would be repeated.
    proxy.process.stop().await;
    proxy.restart().await;
    assert_eq!(proxy.change_with(copies[1].addr, "?discard=true", r#"{"active":false}"#).await, 202);
    proxy.clone_by_hand(&copies[2], &copies[1]).await;
    proxy.all_serve().await;
    copies[0].kill().await;
    copies[2].kill().await;
    for (child, body) in children.iter().zip(&bodies) {
        assert!(proxy.get(child).await.text() == *body);
    }
    assert_eq!(post("/me", "").header("Cookie", &cookie).of(proxy.addr).await.status, 200);
    assert_eq!(proxy.primary().await, Some(copies[1].addr.port()));

    let table =
        get(proxy.api, &format!("/nodes/127.0.0.1/{}/translations", copies[1].addr.port())).await.text();
    let mut pairs = table.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let own = pairs.find(|pair| first.ends_with(pair["public"].as_str().unwrap())).unwrap()["own"]
        .as_str()
        .unwrap()
        .to_owned();
    let stored = copies[1].data().items;
    assert_eq!(
        stored.values().filter(|(body, _)| body.contains(&own)).count(),
        2,
        "the node has its own id in its data"
    );
    assert!(!proxy.process.log().iter().any(|line| line.contains(&own) || line.contains(&cookie)));
}

#[tokio::test]
async fn the_table_is_only_for_those_who_may_make_changes() {
    let (copies, dir) = (three(true), TempDir::new());
    let token = dir.write("token", "0123456789abcdef0123");
    let proxy = primary_mode(&copies).and(&["--api-token-file", token.to_str().unwrap()]).start().await;
    assert_eq!(
        get(proxy.api, &format!("/nodes/127.0.0.1/{}/translations", copies[1].addr.port())).await.status,
        401
    );
}

#[tokio::test]
async fn stored_compressed_and_malformed_bodies_pass_through() {
    let (copies, dir) = (three(true), TempDir::new());
    let proxy =
        primary_mode(&copies).settings(&dir, "[[translate.stored]]\npath = '/items/file'").start().await;
    let id = proxy.create("1").await;
    let json = |path: &str| ask("PUT", path).header("Content-Type", "application/json");
    json("/items/file").body(&*id).of(proxy.addr).await;
    json("/items/packed").header("Content-Encoding", "gzip").body(&*id).of(proxy.addr).await;
    ask("PUT", "/items/text").header("Content-Type", "text/plain").body(&*id).of(proxy.addr).await;
    json("/items/broken").body(format!("{{[\"\\u12 {id} %")).of(proxy.addr).await;
    fail_over(&proxy, &copies[1]).await;
    for name in ["file", "packed", "text"] {
        assert_eq!(copies[1].data().items[name].0, id, "{name}");
    }
    assert_eq!(proxy.get("/items/file").await.text(), id);
    assert_eq!(proxy.get("/items/broken").await.text(), format!("{{[\"\\u12 {id} %"));
}

#[tokio::test]
async fn the_primary_alone_decides_conditions_and_refusals() {
    let copies = three(true);
    let proxy = primary_mode(&copies).start().await;
    let path = proxy.create("1").await;
    let etag = proxy.get(&path).await.header("etag").unwrap().to_owned();
    proxy.all_serve().await;
    // This node's validator has changed by itself.
    let mut data = copies[2].data();
    data.items.values_mut().for_each(|(_, etag)| *etag = "\"other\"".into());
    copies[2].set_data(data);
    for (body, status) in [("2", 200), ("3", 412)] {
        assert_eq!(
            ask("PUT", &path).header("If-Match", &etag).body(body).of(proxy.addr).await.status,
            status
        );
    }
    copies[0].fail(Fault::Answers(429));
    assert_eq!(proxy.put(&path, "4").await.status, 429);
    proxy.all_serve().await;
    assert!(copies.iter().all(|copy| copy.data().items.values().all(|(body, _)| body == "2")));
    assert_eq!((copies[1].writes(), proxy.primary().await), (2, Some(copies[0].addr.port())));
}

#[tokio::test]
async fn a_follower_that_denies_writes_during_a_deploy_costs_no_node() {
    for status in [401, 403, 404, 405] {
        let copies = three(false);
        let proxy = primary_mode(&copies).start().await;

        (0..3).for_each(|_| copies[1].fail(Fault::Answers(status)));
        assert_eq!(proxy.put("/items/a", "1").await.status, 200);

        proxy.all_serve().await;
        assert!(copies.iter().all(|copy| copy.data().items.keys().eq(["a"])), "{status}");
    }
}

#[tokio::test]
async fn the_setting_says_which_denials_reach_the_other_nodes() {
    let only_403 = r#"updates.reject-on = ["403"]"#;
    let table =
        [("", 401, 1), ("", 403, 1), ("", 404, 0), ("", 405, 0), (only_403, 403, 0), (only_403, 404, 1)];

    for (settings, status, at_followers) in table {
        let dir = TempDir::new();
        let copies = three(false);
        let proxy = primary_mode(&copies).settings(&dir, settings).start().await;
        let write =
            async || super::post("/items", "1").header("Idempotency-Key", "k").of(proxy.addr).await.status;

        copies.iter().take(1 + 2 * at_followers).for_each(|copy| copy.fail(Fault::Answers(status)));
        assert_eq!(write().await, status);
        proxy.all_serve().await;
        assert_eq!(copies.each_ref().map(Service::writes), [1, at_followers, at_followers], "{status}");

        // A 404 that every node has had is that write's response, also for a repeat with its key.
        let is_remembered = status == 404 && at_followers == 1;
        assert_eq!(write().await, if is_remembered { 404 } else { 201 }, "{status}");
        proxy.all_serve().await;
    }
}

#[tokio::test]
async fn a_denial_is_answered_and_later_writes_go_on_while_both_other_nodes_hang() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    copies[1..].iter().for_each(|copy| copy.slow_down(Duration::from_secs(600)));

    for status in [401, 403, 404, 405] {
        copies[0].fail(Fault::Answers(status));
        assert_eq!(proxy.post("/login", "wrong").await.status, status);
        proxy.create("1").await;
    }
    assert_eq!(copies.each_ref().map(|copy| copy.data().items.len()), [4, 0, 0]);
}

#[tokio::test]
async fn a_write_that_got_202_outlives_a_deploy_of_the_primary() {
    let copies = three(false);
    let proxy = primary_mode(&copies).and(&["--ack", "queued"]).start().await;

    copies[0].fail(Fault::Answers(404));
    assert_eq!(proxy.put("/items/a", "1").await.status, 202);

    proxy.all_serve().await;
    assert!(copies.iter().all(|copy| copy.data().items.contains_key("a")));
    assert_eq!(proxy.get("/items/a").await.status, 200);
}

#[tokio::test]
async fn a_repeated_delete_may_find_nothing_but_only_if_the_resource_is_gone() {
    let deploy = [Fault::Answers(500), Fault::Answers(404)];
    for (faults, is_deleted) in [(&[Fault::FailsAfter][..], true), (&deploy, false)] {
        let copies = three(false);
        let proxy = primary_mode(&copies).and(&["--timeout", "2s"]).start().await;
        proxy.put("/items/a", "1").await;
        proxy.all_serve().await;

        faults.iter().for_each(|fault| copies[1].fail(*fault));
        assert!(ask("DELETE", "/items/a").of(proxy.addr).await.status < 300);

        if is_deleted {
            proxy.all_serve().await;
        } else {
            assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "data");
        }
        assert_eq!(copies[1].data().items.is_empty(), is_deleted);
    }
}

#[tokio::test]
async fn a_node_that_keeps_denying_a_stored_write_is_out_of_sync() {
    let copies = three(false);
    let proxy = primary_mode(&copies).and(&["--timeout", "1s"]).start().await;
    (0..100).for_each(|_| copies[1].fail(Fault::Answers(403)));

    proxy.put("/items/a", "1").await;

    assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "status");
}

#[tokio::test]
async fn only_clients_that_ask_for_it_get_a_202() {
    let (copies, dir) = (three(true), TempDir::new());
    copies.iter().for_each(|copy| copy.slow_down(SOON));
    let proxy =
        primary_mode(&copies).settings(&dir, "timeout = '200ms'\nupdates.timeout = '1s'").start().await;
    assert_eq!(proxy.post("/counter", "").await.status, 504);
    for (name, value, status) in [("Prefer", "respond-async", 202), ("Idempotency-Key", "k", 504)] {
        assert_eq!(post("/counter", "").header(name, value).of(proxy.addr).await.status, status);
    }
    for copy in &copies {
        copy.kill().await;
        proxy.healthy(copy.addr, false).await;
    }
    assert_eq!(proxy.post("/counter", "").await.status, 503);
}

#[tokio::test]
async fn in_any_order_a_write_waits_for_the_one_that_produced_its_id() {
    let copies = three(true);
    copies[1].fail(Fault::Lingers(Duration::from_millis(500)));
    let proxy = primary_mode(&copies).and(&["--ordering", "path"]).start().await;
    let cookie = log_in(&proxy).await;
    assert_eq!(post("/me", "").header("Cookie", cookie).of(proxy.addr).await.status, 200);
    proxy.all_serve().await;
}

#[tokio::test]
async fn the_log_names_what_to_set() {
    let copies = three(true);
    let mut proxy = primary_mode(&copies).spawn().await;
    proxy.post("/receipts", "").await;
    assert!(proxy.process.logs("translate.fields").await.contains("receipt"));
    assert_eq!(ask("BREW", "/").of(proxy.addr).await.status, 501);
    assert!(proxy.process.logs("updates.methods").await.contains("BREW"));
}

#[tokio::test]
async fn tables_are_bounded_and_a_session_in_use_is_kept() {
    let (copies, dir) = (three(true), TempDir::new());
    let flags = primary_mode(&copies).and(&["--ack", "all"]);
    let proxy = flags.settings(&dir, "[translate]\nmax-cookies = 10\nmax-ids = 2").start().await;
    let cookie = log_in(&proxy).await;
    for _ in 0..40 {
        log_in(&proxy).await;
        assert_eq!(post("/me", "").header("Cookie", &cookie).of(proxy.addr).await.status, 200);
    }
    proxy.all_serve().await;
    assert_eq!(
        (proxy.metric("node_translations{").await, proxy.metric("translations_forgotten_total").await),
        (20.0, 62.0)
    );
    for _ in 0..3 {
        proxy.create("1").await;
    }
    assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "table-full");
}

#[tokio::test]
async fn a_large_download_is_translated_in_bounded_memory() {
    let copies = three(true);
    let proxy = primary_mode(&copies).spawn().await;
    proxy.create("1").await;
    fail_over(&proxy, &copies[1]).await;
    let (before, mut client) = (proxy.process.rss(), Raw::connect(proxy.addr).await.within(SOON * 4));
    client.send("GET /download HTTP/1.1\r\nHost: h\r\nX-Mebibytes: 48\r\n\r\n").await;
    assert_eq!(client.answer().await.unwrap().body.len(), 48 << 20);
    assert!(proxy.process.rss() < before + (24 << 20));
}
