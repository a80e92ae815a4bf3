//! Nodes whose names outlive their addresses.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::ask;
use testkit::{RedisServer, TempDir, eventually};

use super::absent::route;
use super::backup::has_all;
use super::service::Service;
use super::three;
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};
use crate::shared_log::{Database, flags, leader};

/// Each node with its name, which may be empty.
type List<'a> = [(&'a str, &'a Service)];

pub(crate) fn named<'a>(names: [&'a str; 3], copies: &'a [Service; 3]) -> Vec<(&'a str, &'a Service)> {
    names.into_iter().zip(copies).collect()
}

pub(super) fn settings(list: &List<'_>) -> String {
    let table = |(name, copy): &(&str, &Service)| {
        let name = if name.is_empty() { String::new() } else { format!("name = '{name}'\n") };
        format!("[[nodes]]\n{name}host = '127.0.0.1'\nport = {}\n", copy.addr.port())
    };
    format!("mode = 'primary'\n{}", list.iter().map(table).collect::<String>())
}

pub(crate) async fn start(flags: Flags, list: &List<'_>) -> ProxyProcess {
    let dir = TempDir::new();
    flags.and(&["--drain-timeout", "1s"]).settings(&dir, &settings(list)).spawn_in(dir).await
}

async fn create_two(proxy: &Proxy) -> Vec<String> {
    let items = vec![proxy.create("1").await, proxy.create("2").await];
    proxy.all_serve().await;
    items
}

async fn await_list(proxy: &Proxy, list: &List<'_>) {
    eventually("the new list", SOON, async || {
        let mut nodes = proxy.results("/nodes").await;
        nodes.retain(|node| node["missing"] != true);
        let has = |(name, copy): &(&str, &Service)| {
            let is_it = |node: &Value| {
                node["port"] == copy.addr.port() && node["name"].as_str().unwrap_or("") == *name
            };
            nodes.iter().any(is_it)
        };
        (nodes.len() == list.len() && list.iter().all(has)).then_some(())
    })
    .await;
}

pub(crate) async fn reload(proxy: &ProxyProcess, list: &List<'_>) {
    proxy.dir.write("settings.toml", settings(list));
    proxy.process.hup();
    await_list(proxy, list).await;
}

/// Replaces a copy with one at another address, as a container is recreated with its volume.
async fn recreate(old: &Service) -> Service {
    old.kill().await;
    let new = Service::start(true);
    new.set_data(old.data());
    new
}

/// Each copy has each item once, and the last one can serve them by its own table.
async fn assert_whole(proxy: &Proxy, copies: [&Service; 3], items: &[String]) {
    proxy.all_serve().await;
    assert_eq!(copies.map(|copy| copy.data().items.len()), [items.len(); 3]);
    copies[0].kill().await;
    copies[1].kill().await;
    has_all(proxy, items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_get_names_and_then_all_move_at_once_at_a_reload_and_at_a_restart() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url()]] {
        let first = three(true);
        let mut proxy = start(Flags::new().and(log_flags), &named(["", "", ""], &first)).await;
        let mut items = create_two(&proxy).await;
        reload(&proxy, &named(["a", "b", "c"], &first)).await;

        let last = recreate(&first[2]).await;
        items.push(proxy.create("pending at the reload").await);
        eventually("the second node to have it", SOON, async || {
            (proxy.pending(first[1].addr).await == 0).then_some(())
        })
        .await;
        let second = [recreate(&first[0]).await, recreate(&first[1]).await, last];
        reload(&proxy, &named(["a", "b", "c"], &second)).await;
        proxy.all_serve().await;

        let last = recreate(&second[2]).await;
        items.push(proxy.create("pending at the restart").await);
        proxy.process.stop().await;
        let third = [recreate(&second[0]).await, recreate(&second[1]).await, last];
        proxy.dir.write("settings.toml", settings(&named(["a", "b", "c"], &third)));
        proxy.restart().await;

        assert_whole(&proxy, third.each_ref(), &items).await;
        assert_eq!(proxy.results("/absent-nodes").await, [] as [Value; 0]);
    }
}

#[tokio::test]
async fn a_stranger_inherits_nothing_and_the_displaced_node_catches_up_elsewhere_after_a_restart() {
    let copies = three(true);
    let mut proxy = start(Flags::new(), &named(["a", "b", "c"], &copies)).await;
    let mut items = create_two(&proxy).await;
    let moved = recreate(&copies[2]).await;
    items.push(proxy.create("pending").await);

    copies[2].set_data(Default::default());
    reload(&proxy, &named(["a", "b", "stranger"], &copies)).await;
    copies[2].resume();
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "missed");
    items.push(proxy.create("missed").await);
    proxy.caught_up().await;
    assert_eq!(copies[2].data().items.len(), 1);
    let absent = proxy.results("/absent-nodes").await.remove(0);
    assert_eq!((&absent["name"], &absent["catches_up"]), (&json!("c"), &json!(true)));

    proxy.process.stop().await;
    proxy.restart().await;
    reload(&proxy, &[("a", &copies[0]), ("b", &copies[1]), ("c", &moved)]).await;
    assert_whole(&proxy, [&copies[0], &copies[1], &moved], &items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_names_swap_addresses_once_although_both_proxies_are_told() {
    let server = RedisServer::start().await;
    let copies = three(true);
    let before = named(["a", "b", "c"], &copies);
    let mut proxies = [start(flags(&server), &before).await, start(flags(&server), &before).await];
    let mut items = create_two(&proxies[0]).await;
    let follower = 1 - leader(&proxies).await;

    copies[2].kill().await;
    items.push(proxies[0].create("pending").await);
    eventually("the second node to have it", SOON, async || {
        (copies[1].data().items.len() == 3 && proxies[0].pending(copies[1].addr).await == 0).then_some(())
    })
    .await;
    copies[1].kill().await;
    let of_second = copies[1].data();
    copies[1].set_data(copies[2].data());
    copies[2].set_data(of_second);

    let after = named(["a", "c", "b"], &copies);
    reload(&proxies[1 - follower], &after).await;
    // Its own file still has the old addresses.
    proxies[follower].process.stop().await;
    proxies[follower].restart().await;
    await_list(&proxies[follower], &after).await;
    reload(&proxies[follower], &after).await;

    copies[1].resume();
    copies[2].resume();
    assert_whole(&proxies[follower], copies.each_ref(), &items).await;
}

/// The second and the third copy change places, and the proxy is told.
async fn swap_and_signal(proxy: &mut ProxyProcess, copies: &[Service; 3]) {
    let of_second = copies[1].data();
    copies[1].set_data(copies[2].data());
    copies[2].set_data(of_second);

    proxy.dir.write("settings.toml", settings(&named(["a", "c", "b"], copies)));
    proxy.process.hup();
    proxy.process.logs("retrying until it succeeds").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_that_cannot_be_stored_is_repeated_and_its_nodes_get_nothing_meanwhile() {
    let copies = three(true);
    let mut proxy = start(Flags::new(), &named(["a", "b", "c"], &copies)).await;
    let mut items = create_two(&proxy).await;

    // The list cannot be replaced, while the log still takes writes.
    let obstacle = proxy.dir.join("data/nodes.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    swap_and_signal(&mut proxy, &copies).await;

    items.push(proxy.create("meanwhile").await);
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert_eq!(copies.each_ref().map(|copy| copy.data().items.len()), [3, 2, 2]);

    // The retries neither read the file, nor end because a later reload is rejected.
    proxy.dir.write("settings.toml", "nodes = 1");
    proxy.process.hup();
    proxy.process.logs("settings.toml:1").await;

    std::fs::remove_dir(&obstacle).unwrap();
    await_list(&proxy, &named(["a", "c", "b"], &copies)).await;
    assert_whole(&proxy, copies.each_ref(), &items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_while_redis_is_down_is_repeated_and_its_nodes_get_no_reads_meanwhile() {
    let mut server = RedisServer::start().await;
    let copies = three(true);
    let mut proxy = start(flags(&server).and(&["--timeout", "1s"]), &named(["a", "b", "c"], &copies)).await;
    let items = create_two(&proxy).await;

    server.process().sigstop();
    swap_and_signal(&mut proxy, &copies).await;
    proxy.healthy(copies[1].addr, false).await;
    proxy.healthy(copies[2].addr, false).await;

    server.process().sigcont();
    await_list(&proxy, &named(["a", "c", "b"], &copies)).await;
    assert_whole(&proxy, copies.each_ref(), &items).await;
}

#[tokio::test]
async fn an_unknown_name_serves_no_read_even_alone_and_keeps_its_name_through_a_clone() {
    let old = [Service::start(false)];
    let new = Service::start(false);
    let proxy = start(Flags::new(), &[("a", &old[0])]).await;
    let item = proxy.create("1").await;

    reload(&proxy, &[("b", &new)]).await;
    assert_eq!(proxy.get(&item).await.status, 503);

    reload(&proxy, &[("a", &old[0]), ("b", &new)]).await;
    has_all(&proxy, std::slice::from_ref(&item)).await;
    proxy.clone_by_hand(&old[0], &new).await;
    reload(&proxy, &[]).await;
    let mut names: Vec<String> =
        proxy.results("/absent-nodes").await.iter().map(|node| node["name"].to_string()).collect();
    names.sort();
    assert_eq!(names, [r#""a""#, r#""b""#]);

    let moved = recreate(&new).await;
    reload(&proxy, &[("b", &moved)]).await;
    has_all(&proxy, &[item]).await;
}

#[tokio::test]
async fn a_reload_that_is_refused_moves_no_node() {
    let copies = three(true);
    let mut proxy = start(Flags::new(), &named(["a", "b", "c"], &copies)).await;
    let items = create_two(&proxy).await;

    let elsewhere = Service::start(true);
    let moved = settings(&[("a", &copies[0]), ("b", &copies[1]), ("c", &elsewhere)]);
    let twin = format!("[[nodes]]\nhost = 'localhost'\nport = {}", copies[0].addr.port());
    proxy.dir.write("settings.toml", moved + &twin);
    proxy.process.hup();
    proxy.process.logs("are the same server").await;

    await_list(&proxy, &named(["a", "b", "c"], &copies)).await;
    assert_whole(&proxy, copies.each_ref(), &items).await;
}

#[tokio::test]
async fn the_api_brings_an_absent_name_back_and_refuses_to_take_that_of_a_listed_node() {
    let copies = three(true);
    let proxy = start(Flags::new(), &named(["a", "b", "c"], &copies)).await;
    let mut items = create_two(&proxy).await;
    let moved = recreate(&copies[2]).await;
    let as_last = r#"{"name":"c","active":true}"#;
    assert_eq!(proxy.change(moved.addr, as_last).await, 409);
    assert_eq!(proxy.change(copies[0].addr, r#"{"name":"z"}"#).await, 409);

    assert_eq!(ask("DELETE", &route(copies[2].addr)).of(proxy.api).await.status, 200);
    items.push(proxy.create("missed").await);
    assert_eq!(proxy.change(moved.addr, as_last).await, 201);
    assert_whole(&proxy, [&copies[0], &copies[1], &moved], &items).await;
}
