//! Faults that need no person.

use std::fs;

use testkit::{Store, TempDir, eventually};

use super::{Site, add, all_serve, items_in, three};
use crate::harness::{Flags, SOON};
use crate::shared_log::{Database, kill_and_end_lease};

#[tokio::test]
async fn a_write_in_flight_when_the_proxy_is_killed_reaches_each_service_once() {
    let mut site = Site::start().await;
    site.shops[0].set("hold", true);
    let _client = tokio::spawn(add(site.proxy.addr, "two"));
    site.shops[0].has_items(&["one", "two"]).await;

    site.proxy.restart().await;
    site.shops[0].set("hold", false);

    site.all_have(&["one", "two"]).await;
    for shop in &site.shops {
        assert_eq!(shop.requests(), ["POST /items"; 2], "neither a repeat nor a probe");
    }
}

#[tokio::test]
async fn a_node_that_stops_in_order_continues_and_one_that_crashes_is_refilled() {
    let mut site = Site::start().await;
    let own_tokens = fs::read(site.shops[1].data.join("items")).unwrap();

    site.shops[1].stop().await;
    site.shops[2].crash().await;
    assert_eq!(site.add("two").await.status, 201);
    site.shops[1].start().await;
    site.shops[2].start().await;

    site.all_have(&["one", "two"]).await;
    assert!(fs::read(site.shops[1].data.join("items")).unwrap().starts_with(&own_tokens));
    assert_eq!(items_in(&site.shops[2].data.join(".spawn/replaced")), ["one"]);
}

#[tokio::test]
async fn a_wiped_node_gets_the_data_and_the_translations_of_its_source() {
    let mut site = Site::start().await;
    let token = site.add("two").await.json()["token"].as_str().unwrap().to_owned();
    site.all_have(&["one", "two"]).await;

    site.shops[0].stop().await;
    fs::remove_dir_all(&site.shops[0].data).unwrap();
    fs::create_dir(&site.shops[0].data).unwrap();
    site.shops[0].start().await;
    site.all_have(&["one", "two"]).await;

    site.succeeds(&["switchover", &site.address(0)]).await;
    let found = site.proxy.get(&format!("/tokens/{token}")).await;
    assert_eq!((found.status, found.text()), (200, r#"["two"]"#.to_owned()));
    assert_eq!(site.shops[0].requests().last().map(|line| line.starts_with("GET /tokens/")), Some(true));
}

#[tokio::test]
async fn files_that_a_person_has_changed_are_replaced_and_kept() {
    let mut site = Site::start().await;

    site.shops[1].stop().await;
    fs::write(site.shops[1].data.join("items"), "restored 0\n").unwrap();
    site.shops[1].start().await;

    site.all_have(&["one"]).await;
    let kept = fs::read_dir(site.shops[1].data.join(".spawn/kept")).unwrap();
    assert_eq!(kept.map(|entry| items_in(&entry.unwrap().path())).collect::<Vec<_>>(), [["restored"]]);
}

#[tokio::test]
async fn after_a_crash_of_all_the_node_with_every_acknowledged_write_goes_on_without_a_repeat() {
    let mut site = Site::start().await;
    site.shops[1].crash().await;
    site.shops[2].crash().await;
    assert_eq!(site.add("two").await.status, 201);

    site.shops[0].set("hold", true);
    let _client = tokio::spawn(add(site.proxy.addr, "three"));
    site.shops[0].has_items(&["one", "two", "three"]).await;
    site.proxy.process.kill9();
    site.shops[0].crash().await;
    site.shops[0].set("hold", false);

    site.proxy.restart().await;
    for shop in site.shops.iter_mut().rev() {
        shop.start().await;
    }

    site.all_have(&["one", "two", "three"]).await;
    assert_eq!(site.add("four").await.json()["id"], 4);
    site.all_have(&["one", "two", "three", "four"]).await;
}

#[tokio::test]
async fn clients_wait_while_the_only_good_node_is_copied() {
    let mut site = Site::start().await;
    site.shops[1].crash().await;
    site.shops[2].crash().await;
    site.shops[1].start().await;
    site.shops[2].start().await;

    let mut expected = vec!["one".to_owned()];
    eventually("both refills", SOON * 2, async || {
        let item = expected.len().to_string();
        assert_eq!(site.add(&item).await.status, 201);
        expected.push(item);
        assert_eq!(site.proxy.get("/items").await.json(), serde_json::json!(expected));

        site.shops.iter().all(|shop| shop.items().len() > 1).then_some(())
    })
    .await;

    site.all_have(&expected.iter().map(String::as_str).collect::<Vec<_>>()).await;
}

#[tokio::test]
async fn a_node_that_alone_fails_a_write_is_refilled() {
    let site = Site::start().await;

    site.shops[0].set("fail", true);
    assert_eq!(site.add("two").await.status, 201);
    site.shops[0].set("fail", false);

    site.all_have(&["one", "two"]).await;
}

#[tokio::test]
async fn a_write_that_every_service_drops_is_applied_once_and_needs_no_person() {
    let site = Site::start().await;

    assert_eq!(site.add("poison").await.status, 504);
    site.all_have(&["one", "poison"]).await;

    assert_eq!(site.add("two").await.json()["id"], 3);
    site.all_have(&["one", "poison", "two"]).await;
}

#[tokio::test]
async fn a_node_without_a_name_is_missing_while_it_is_not_listed_and_then_catches_up() {
    let mut site = Site::start().await;
    let flags = Flags::new().and(&["--nodes-secret-file", site.shops[0].secret.to_str().unwrap()]);
    let two_nodes = flags.node(site.shops[0].addr).node(site.shops[1].addr);
    let all_nodes = two_nodes.clone().node(site.shops[2].addr);

    site.proxy.process.stop().await;
    site.proxy.replace_with(&two_nodes.program(&site.proxy.dir)).await;
    site.succeeds(&["wait", &site.address(0), &site.address(1)]).await;
    assert_eq!(site.add("two").await.status, 201);
    let (code, output) = site.run(&["status", "--nodes-only"]).await;
    assert!(code == 1 && output.contains(&format!("{} (missing)", site.address(2))), "{output}");

    site.proxy.process.stop().await;
    site.proxy.replace_with(&all_nodes.program(&site.proxy.dir)).await;
    site.all_have(&["one", "two"]).await;
    assert_eq!(site.shops[2].requests(), ["POST /items"; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_gets_the_response_that_the_lost_one_was_waiting_for() {
    let dir = TempDir::new();
    let server = Store::Redis.share().await;
    let (mut shops, flags) = three(&dir);
    for shop in &mut shops {
        shop.start().await;
    }
    let flags = flags.and(&["--log", &server.log_url()]);
    let mut leader = flags.clone().spawn().await;
    all_serve(&leader).await;
    let follower = flags.spawn().await;

    shops.iter().for_each(|shop| shop.set("hold", true));
    let client = tokio::spawn(add(follower.addr, "one"));
    eventually("a shop to have it", SOON, async || {
        shops.iter().find(|shop| shop.items() == ["one"]).map(drop)
    })
    .await;
    kill_and_end_lease(&mut leader, &server).await;
    shops.iter().for_each(|shop| shop.set("hold", false));

    assert_eq!(client.await.unwrap().status, 201);
    all_serve(&follower).await;
    follower.caught_up().await;
    assert_eq!(follower.get("/items").await.text(), r#"["one"]"#);
    for shop in &shops {
        assert_eq!(shop.items(), ["one"]);
    }
}

#[tokio::test]
async fn bare_nodes_are_wrapped_one_by_one_and_keep_their_data() {
    let dir = TempDir::new();
    let (mut shops, flags) = three(&dir);
    shops.iter_mut().for_each(super::Shop::start_bare);
    let mut site = Site { proxy: flags.spawn().await, shops, dir };
    site.all_serve().await;

    let items = ["one", "two", "three", "four"];
    assert_eq!(site.add("one").await.status, 201);
    for index in 0..3 {
        site.all_have(&items[..=index]).await;
        site.succeeds(&["node", "maintenance", &site.address(index)]).await;
        site.shops[index].stop().await;
        assert_eq!(site.add(items[index + 1]).await.status, 201);

        site.shops[index].start().await;
        site.succeeds(&["node", "end-maintenance", &site.address(index)]).await;
    }

    site.all_have(&items).await;
    assert!(site.shops.iter().all(|shop| !shop.data.join(".spawn/replaced").exists()));
}
