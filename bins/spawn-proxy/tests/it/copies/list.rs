//! Edits of the list of nodes: the log decides which node has which writes.

use std::time::Duration;

use testkit::http::ask;
use testkit::{RedisServer, TempDir, eventually};

use super::absent::{absent, by_address, by_name, reload_and_wait, route, start_with_items};
use super::backup::has_all;
use super::service::{Fault, Service};
use super::{in_front_of, primary_mode, three};
use crate::harness::{Flags, Proxy, SOON};
use crate::shared_log::Database;

const OVERWRITTEN: &str = "is overwritten with a copy";

fn counters(copies: &[Service; 3]) -> [u64; 3] {
    copies.each_ref().map(|copy| copy.data().counter)
}

async fn count(proxy: &Proxy) {
    assert_eq!(proxy.post("/counter", "").await.status, 200);
}

async fn remove(proxy: &Proxy, copy: &Service) {
    proxy.caught_up().await;
    assert_eq!(ask("DELETE", &route(copy.addr)).of(proxy.api).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_leave_in_turn_under_a_writing_client_get_each_write_once_and_keep_their_ids() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url(), "--drain-timeout", "1s"]] {
        let copies = three(true);
        let (proxy, mut items) = start_with_items(&copies, log_flags).await;
        let all = copies.each_ref().map(by_address);

        let (stop, stopped) = tokio::sync::watch::channel(false);
        let client = async {
            while !*stopped.borrow() {
                items.push(proxy.create("meanwhile").await);
                assert_eq!(proxy.get(items.last().unwrap()).await.status, 200);
            }
        };
        let edits = async {
            for away in &all {
                let others: Vec<String> = all.iter().filter(|node| *node != away).cloned().collect();
                reload_and_wait(&proxy, &others, &[]).await;
                let has_missed = async || absent(&proxy, away).await["first_missed"].as_u64();
                eventually("the node to miss a write", SOON, has_missed).await;
                reload_and_wait(&proxy, &all, &[]).await;
            }
            stop.send_replace(true);
        };
        tokio::join!(client, edits);

        proxy.all_serve().await;
        assert_eq!(copies.each_ref().map(|copy| copy.data().items.len()), [items.len(); 3]);
        copies[1].kill().await;
        copies[2].kill().await;
        has_all(&proxy, &items).await;
    }
}

#[tokio::test]
async fn a_node_that_leaves_during_a_slow_write_catches_up_after_a_crash_of_the_proxy() {
    let copies = three(false);
    let (mut proxy, _) = start_with_items(&copies, &[]).await;
    let all = copies.each_ref().map(by_address);

    copies[2].fail(Fault::Lingers(Duration::from_secs(1)));
    count(&proxy).await;
    reload_and_wait(&proxy, &all[..2], &[]).await;
    count(&proxy).await;
    assert_eq!(absent(&proxy, &all[2]).await["catches_up"], true);

    // This call syncs the log, so that the crash leaves no delivery in doubt.
    proxy.caught_up().await;
    assert_eq!(proxy.act(copies[0].addr, "in-sync").await.status, 200);
    proxy.process.kill9();
    proxy.dir.write("settings.toml", format!("mode = 'primary'\nnodes = {all:?}"));
    proxy.restart().await;

    proxy.all_serve().await;
    assert_eq!(counters(&copies), [2; 3]);
}

#[tokio::test]
async fn a_node_that_returns_after_its_writes_have_left_the_log_is_out_of_sync() {
    let copies = three(false);
    let dir = TempDir::new();
    let proxy = primary_mode(&copies).settings(&dir, "updates.retain = '1s'").start().await;
    count(&proxy).await;
    remove(&proxy, &copies[2]).await;
    count(&proxy).await;

    let is_too_late =
        async || (absent(&proxy, &by_address(&copies[2])).await["catches_up"] == false).then_some(());
    eventually("the write to leave the log", SOON, is_too_late).await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"active":true}"#).await, 201);

    let sync = proxy.out_of_sync(copies[2].addr).await;
    assert_eq!(sync["reason"], "missed");
    assert!(!sync["next"].as_str().unwrap().contains("sync?from"), "{sync}");
}

#[tokio::test]
async fn a_node_that_is_listed_as_inactive_first_can_be_filled_by_hand() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    count(&proxy).await;
    remove(&proxy, &copies[2]).await;
    count(&proxy).await;

    assert_eq!(proxy.change(copies[2].addr, r#"{"active":false}"#).await, 201);
    copies[2].set_data(copies[0].data());
    assert_eq!(proxy.change(copies[2].addr, r#"{"active":true}"#).await, 202);
    assert_eq!(proxy.act(copies[2].addr, "in-sync").await.status, 200);

    count(&proxy).await;
    proxy.all_serve().await;
    assert_eq!(counters(&copies), [3; 3]);
}

#[tokio::test]
async fn a_sync_that_would_double_a_write_is_neither_advised_nor_done_unasked() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    let returning = copies[2].addr;
    count(&proxy).await;
    proxy.caught_up().await;
    assert_eq!(proxy.change(returning, r#"{"active":false}"#).await, 202);
    count(&proxy).await;
    assert!(proxy.status_detail(returning).await.contains("sync?from=2&repeat=false"));

    assert_eq!(proxy.change(returning, r#"{"active":true}"#).await, 202);
    proxy.put("/items/a", "harmless twice").await;
    proxy.caught_up().await;
    assert!(!proxy.status_detail(returning).await.contains("sync?from"));
    assert_eq!(proxy.act(returning, "sync?from=2&repeat=false").await.status, 409);

    count(&proxy).await;
    proxy.caught_up().await;
    assert_eq!(proxy.act(returning, "sync?from=2").await.status, 409);
    assert_eq!(proxy.act(returning, "sync?from=2&repeat=perhaps").await.status, 400);
    assert_eq!(counters(&copies), [3, 3, 2]);
    assert_eq!(proxy.act(returning, "sync?from=2&repeat=true").await.status, 202);
}

#[tokio::test]
async fn one_server_under_two_addresses_is_refused_unless_they_can_be_virtual_hosts() {
    let copies = three(false);
    let dir = TempDir::new();
    let twice = || in_front_of(&copies).and(&["--node", &by_name(&copies[0])]);
    let mut refused = twice().program(&dir).start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));
    assert!(refused.log().concat().contains("are the same server"));

    let proxy = in_front_of(&copies).start().await;
    let by_name = format!("/nodes/localhost/{}", copies[0].addr.port());
    assert_eq!(ask("PUT", &by_name).body(r#"{"active":true}"#).of(proxy.api).await.status, 409);
    let clone = format!("{by_name}/clone?from={}", copies[1].addr);
    assert_eq!(ask("POST", &clone).of(proxy.api).await.status, 409, "it would overwrite a live server");

    let mut proxy = twice().settings(&dir, "reads.host = 'node'").spawn().await;
    proxy.process.logs("the same IP address and port").await;
}

#[tokio::test]
async fn a_node_gets_no_write_again_that_it_got_under_another_address() {
    let copies = three(false);
    let (proxy, _) = start_with_items(&copies, &[]).await;
    let all = copies.each_ref().map(by_address);

    reload_and_wait(&proxy, &[all[0].clone(), all[1].clone(), by_name(&copies[2])], &[]).await;
    count(&proxy).await;
    proxy.caught_up().await;
    reload_and_wait(&proxy, &all, &[]).await;

    let sync = proxy.out_of_sync(copies[2].addr).await;
    assert!(!sync["next"].as_str().unwrap().contains("sync?from"), "{sync}");
    assert_eq!(proxy.act(copies[2].addr, "sync?from=2&repeat=false").await.status, 409);
    assert_eq!(counters(&copies), [1; 3]);
}

#[tokio::test]
async fn empty_nodes_that_replace_all_others_at_a_restart_overwrite_none_of_them() {
    let (old, new) = (three(false), three(false));
    let dir = TempDir::new();
    let settings = |nodes: &[&Service]| {
        let nodes: Vec<String> = nodes.iter().map(|copy| by_address(copy)).collect();
        format!("nodes = {nodes:?}\nhealth-check.state-url = '/state'")
    };
    let flags = Flags::new().and(&["--timeout", "2s", "--heal", "--clone-command", "sleep 60"]);
    let mut proxy = flags.settings(&dir, &settings(&old.each_ref())).spawn_in(dir).await;
    proxy.put("/items/old", "1").await;
    proxy.all_serve().await;

    proxy.process.stop().await;
    proxy.dir.write("settings.toml", settings(&new.each_ref()));
    proxy.restart().await;
    assert_eq!(proxy.put("/items/new", "2").await.status, 503);

    proxy.dir.write("settings.toml", settings(&[old.each_ref(), new.each_ref()].concat()));
    proxy.process.hup();
    let line = proxy.process.logs(OVERWRITTEN).await;

    let (target, _) = line.split_once("from").unwrap();
    assert!(new.iter().any(|copy| target.contains(&by_address(copy))), "{line}");
    assert_eq!(proxy.get("/items/old").await.text(), "1");
}

#[tokio::test]
async fn healing_fills_new_nodes_from_a_single_one_although_no_probe_shows_that_they_are_empty() {
    let copies = three(false);
    let mut proxy = primary_mode(&copies[..1]).and(&["--heal", "--clone-command", "sleep 60"]).spawn().await;
    count(&proxy).await;

    for new in &copies[1..] {
        assert_eq!(proxy.change(new.addr, r#"{"active":true}"#).await, 201);
    }
    let line = proxy.process.logs(OVERWRITTEN).await;
    assert!(line.split_once("from").unwrap().1.contains(&by_address(&copies[0])), "{line}");
}

#[tokio::test]
async fn the_first_advice_for_a_node_with_a_lower_counter_is_a_clone() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    proxy.create("1").await;
    proxy.all_serve().await;

    copies[2].set_data(Default::default());
    proxy.create("2").await;
    let sync = proxy.out_of_sync(copies[2].addr).await;
    assert!(sync["message"].as_str().unwrap().contains("lower id"), "{sync}");
    assert!(!sync["next"].as_str().unwrap().contains("min-length"), "{sync}");
}

#[tokio::test]
async fn status_ends_with_the_clone_that_waits_for_a_person() {
    let copies = three(false);
    let proxy = in_front_of(&copies[..2]).start().await;
    assert_eq!(proxy.act(copies[2].addr, &format!("clone?from={}", copies[0].addr)).await.status, 202);

    let advice = proxy.api("/status").await["data"]["advice"].to_string();
    let copy = format!("for you to copy the data of {} to {}", copies[0].addr, copies[2].addr);
    assert!(advice.contains(&copy), "{advice}");

    let detail = proxy.status_detail(copies[2].addr).await;
    assert!(detail.contains(&format!("{}/clone/done", route(copies[2].addr))), "{detail}");
}

#[tokio::test]
async fn a_separate_order_is_warned_of_where_it_ends_the_turns_of_the_nodes() {
    let dir = TempDir::new();
    for (log, is_warned) in [("redis://127.0.0.1:1/0?stream=s", true), ("file:log", false)] {
        let flags = Flags::new().and(&["--profile", "git", "--mode", "primary", "--log", log, "-t"]);
        let mut check = flags.and(&["--node", "127.0.0.1:2"]).program(&dir).start();
        assert_eq!(check.ended(SOON).await.code(), Some(0));
        assert_eq!(check.log().concat().contains("no longer take turns"), is_warned, "{log}");
    }
}
