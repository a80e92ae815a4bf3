//! The proxy does no harm. The simulation in `replication` checks the rules; these tests check that HTTP reaches them.

use std::time::Duration;

use testkit::{Raw, TempDir, eventually};

use super::service::{Data, Fault, Service};
use super::{in_front_of, post, primary_mode, three};
use crate::harness::SOON;

#[tokio::test]
async fn nodes_that_redirect_do_not_outvote_the_primary_and_are_not_healed_on_a_guess() {
    let copies = three(false);
    copies[1..].iter().for_each(|copy| copy.fail(Fault::Answers(302)));
    let flags = primary_mode(&copies).and(&["--ack", "quorum", "--heal", "--clone-command", "true"]);
    let mut proxy = flags.spawn().await;
    let path = proxy.create("saved").await;
    proxy.process.logs("standby-runner").await;
    proxy.process.logs("healing waits for a person").await;
    proxy.out_of_sync(copies[1].addr).await;
    assert_eq!(proxy.get(&path).await.text(), "saved");
}

#[tokio::test]
async fn only_what_a_write_made_or_the_settings_declare_is_read_again() {
    let (copies, dir) = (three(false), TempDir::new());
    let proxy = primary_mode(&copies).settings(&dir, "[[reads.safe]]\npath = '/state'").start().await;
    proxy.create("1").await;
    for target in ["/counter", "/state"] {
        proxy.get(target).await;
    }
    proxy.maintain(&copies[2], || ()).await;
    proxy.all_serve().await;
    assert_eq!(copies[2].read_paths(), ["/", "/items/1", "/state"]);
}

#[tokio::test]
async fn a_refused_read_stands_and_costs_no_node() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    let path = proxy.create("1").await;
    proxy.all_serve().await;
    for status in [401, 403, 410] {
        copies[0].refuse_items(status);
        assert_eq!(proxy.get(&path).await.status, status);
    }
    proxy.maintain(&copies[0], || ()).await;
    proxy.all_serve().await;
}

#[tokio::test]
async fn probes_outlive_the_proxy_and_find_an_old_version() {
    let copies = three(false);
    let mut proxy = in_front_of(&copies).and(&["--timeout", "2s"]).spawn().await;
    proxy.put("/items/a", "old").await;
    proxy.all_serve().await;
    let backup = copies[1].data();
    proxy.put("/items/a", "new").await;
    proxy.all_serve().await;
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;
    proxy.maintain(&copies[1], || copies[1].set_data(backup)).await;
    assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "data");
}

#[tokio::test]
async fn a_difference_in_a_verified_read_takes_its_node_out() {
    let (copies, dir) = (three(false), TempDir::new());
    copies[2].set_data(Data { counter: 7, ..Data::default() });
    let proxy = in_front_of(&copies).settings(&dir, "timeout = '2s'\nreads.verify = 1").start().await;
    eventually("the node to be out", SOON, async || {
        proxy.get("/counter").await;
        (proxy.queue(copies[2].addr).await["sync"]["reason"] == "body").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_body_that_is_declared_to_count_does_so_at_once() {
    let (copies, dir) = (three(false), TempDir::new());
    copies[2].set_data(Data { counter: 7, ..Data::default() });
    let rule = "[[updates.compare-body]]\npath = '/counter'\nparts = 'value.:[0-9]+'";
    let proxy = primary_mode(&copies).settings(&dir, rule).start().await;
    proxy.post("/counter", "").await;
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "body");
    assert_eq!(proxy.queue(copies[1].addr).await["state"], "flowing");
}

#[tokio::test]
async fn an_error_after_the_commit_reaches_every_node_once() {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.fail(Fault::FailsAfter));
    let proxy = primary_mode(&copies).start().await;
    proxy.change(copies[2].addr, r#"{"maintenance":true}"#).await;
    assert_eq!(proxy.post("/items", "1").await.status, 500);
    assert_eq!(proxy.create("2").await, "/items/2");
    proxy.change(copies[2].addr, r#"{"maintenance":false}"#).await;
    proxy.all_serve().await;
    assert_eq!(
        (copies.each_ref().map(Service::writes), proxy.primary().await),
        ([2; 3], Some(copies[0].addr.port()))
    );
}

#[tokio::test]
async fn a_primary_that_alone_fails_is_replaced() {
    for status in [500, 503] {
        let copies = three(false);
        (0..3).for_each(|_| copies[0].fail(Fault::Answers(status)));
        let proxy = primary_mode(&copies).start().await;

        // After a 500, only an id that the request does not name shows that the node has the item once.
        proxy.create("pen").await;
        proxy.all_serve().await;
        assert_eq!(proxy.primary().await, Some(copies[1].addr.port()));
    }
}

#[tokio::test]
async fn a_repeatable_request_that_crashes_its_handler_is_sent_twice_and_fails_alone() {
    let copies = three(false);
    copies.iter().chain(&copies).for_each(|copy| copy.fail(Fault::DiesAfter));
    let proxy = in_front_of(&copies).start().await;

    assert_eq!(proxy.put("/items/a", "1").await.status, 504);
    assert_eq!(proxy.post("/counter", "").await.json()["value"], 1);
    proxy.all_serve().await;
    assert_eq!(copies.each_ref().map(Service::writes), [3; 3]);
}

#[tokio::test]
async fn a_node_that_says_to_wait_gets_no_dead_letter() {
    let copies = three(false);
    (0..12).for_each(|_| copies[2].fail(Fault::Answers(429)));
    let proxy = primary_mode(&copies).and(&["--max-attempts", "2", "--retry-max", "100ms"]).start().await;
    for body in ["1", "2"] {
        proxy.create(body).await;
    }
    proxy.all_serve().await;
    assert_eq!(copies[2].data(), copies[0].data());
}

#[tokio::test]
async fn an_abandoned_stream_does_not_hold_up_later_writes() {
    for mode in ["primary", "broadcast"] {
        let (copies, dir) = (three(false), TempDir::new());
        let proxy = in_front_of(&copies)
            .and(&["--mode", mode])
            .settings(&dir, "updates.timeout = '1h'")
            .start()
            .await;
        let mut client = Raw::connect(proxy.addr).await;
        client.send("POST /events HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n").await;
        eventually("the write to arrive", SOON, async || (copies[0].writes() == 1).then_some(())).await;
        drop(client);
        proxy.create("1").await;
        proxy.all_serve().await;
    }
}

#[tokio::test]
async fn tunnels_and_streams_end_when_their_node_goes_out_of_sync() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    for upgrade in ["", "Connection: upgrade\r\nUpgrade: websocket\r\n"] {
        let copies = three(false);
        let proxy = primary_mode(&copies).start().await;
        let mut client = tokio::net::TcpStream::connect(proxy.addr).await.unwrap();
        client
            .write_all(format!("GET /events HTTP/1.1\r\nHost: h\r\n{upgrade}\r\n").as_bytes())
            .await
            .unwrap();
        let mut read = Vec::new();
        assert!(tokio::time::timeout(Duration::from_secs(1), client.read_to_end(&mut read)).await.is_err());
        client.read_u8().await.unwrap();
        copies[0].fail(Fault::DiesAfter);
        post("/counter", "").of(proxy.addr).await;
        assert!(tokio::time::timeout(SOON, client.read_to_end(&mut read)).await.is_ok(), "{upgrade}");
    }
}
