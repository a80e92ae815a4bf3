//! A write that a node may or may not have applied: doubt is small, and never silent.

use std::time::Duration;

use testkit::http::ask;
use testkit::{Raw, TempDir, eventually, free_port};

use super::service::{Fault, ROWS, Service};
use super::{in_front_of, post, primary_mode, three};
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn a_repeat_that_draws_no_id_costs_the_node_whether_or_not_it_has_the_write_once() {
    let table =
        [(Fault::DiesAfter, "repeated"), (Fault::BreaksOff, "unproven"), (Fault::DiesBefore, "unproven")];
    for (fault, reason) in table {
        let copies = three(false);
        copies[0].fail(fault);
        let proxy = in_front_of(&copies).and(&["--ack", "quorum"]).start().await;

        assert_eq!(proxy.post("/counter", "").await.status, 200, "{fault:?}");
        assert_eq!(proxy.out_of_sync(copies[0].addr).await["reason"], reason, "{fault:?}");
        assert_eq!(proxy.get("/counter").await.json()["value"], 1, "{fault:?}");
    }
}

#[tokio::test]
async fn a_write_that_is_harmless_twice_leaves_its_node_in_service() {
    let copies = three(false);
    let proxy = in_front_of(&copies).start().await;
    for (method, fault) in
        [("PUT", Fault::BreaksOff), ("PUT", Fault::DiesAfter), ("DELETE", Fault::DiesAfter)]
    {
        copies[1].fail(fault);
        let _ = ask(method, "/items/a").body("1").try_of(proxy.addr).await;
        proxy.all_serve().await;
        assert_eq!(copies[1].data(), copies[0].data());
    }
    assert_eq!(proxy.metric("doubts_total").await, 3.0);
}

#[tokio::test]
async fn a_post_that_is_declared_idempotent_is_repeated_and_leaves_its_node_in_service() {
    let rule = "[[updates.match]]\nmethod = 'POST'\npath = '/silent'\nidempotent = true";
    for (settings, covers_other_paths) in [("updates.idempotent = true", true), (rule, false)] {
        let (copies, dir) = (three(false), TempDir::new());
        let proxy = primary_mode(&copies).settings(&dir, settings).start().await;

        // The response is a bare `ok`, so only the declaration can clear the node.
        copies[1].fail(Fault::DiesAfter);
        assert_eq!(proxy.post("/silent", "").await.status, 200);
        proxy.all_serve().await;
        assert_eq!(copies.each_ref().map(Service::writes), [1, 2, 1], "{settings}");

        copies[2].fail(Fault::DiesAfter);
        assert_eq!(proxy.post("/login", "").await.status, 200);
        if covers_other_paths {
            proxy.all_serve().await;
        } else {
            proxy.out_of_sync(copies[2].addr).await;
        }
    }
}

#[tokio::test]
async fn an_answer_that_says_nothing_clears_a_node_only_in_broadcast_mode() {
    for mode in ["broadcast", "primary"] {
        let copies = three(false);
        copies[1].fail(Fault::DiesAfter);
        let proxy = in_front_of(&copies).and(&["--mode", mode]).start().await;
        proxy.post("/silent", "").await;
        match mode {
            "primary" => assert_eq!(proxy.out_of_sync(copies[1].addr).await["reason"], "unproven"),
            _ => proxy.all_serve().await,
        }
    }
}

#[tokio::test]
async fn a_slow_write_is_waited_for_and_not_repeated() {
    for mode in ["broadcast", "primary"] {
        let (copies, dir) = (three(false), TempDir::new());
        copies[1].fail(Fault::Lingers(Duration::from_millis(1500)));
        let proxy = in_front_of(&copies)
            .and(&["--mode", mode])
            .settings(&dir, "updates.timeout = '1s'")
            .start()
            .await;
        proxy.post("/counter", "").await;
        proxy.all_serve().await;
        assert_eq!((copies[1].writes(), proxy.metric("doubts_total").await), (1, 0.0));
    }
}

#[tokio::test]
async fn the_late_success_of_the_primary_is_the_response_although_the_others_fail() {
    let copies = three(false);
    copies[0].fail(Fault::Lingers(Duration::from_secs(3)));
    (0..20).for_each(|_| copies[1..].iter().for_each(|copy| copy.fail(Fault::Answers(500))));
    let proxy = in_front_of(&copies).and(&["--timeout", "1s"]).start().await;

    assert_eq!(proxy.post("/counter", "").await.status, 200);
    assert_eq!(proxy.get("/counter").await.json()["value"], 1);
}

#[tokio::test]
async fn every_node_finishes_its_work_although_the_client_reads_nothing() {
    for (spool, is_whole) in [("1GiB", true), ("1MiB", false)] {
        let (copies, dir) = (three(false), TempDir::new());
        let proxy =
            in_front_of(&copies).settings(&dir, &format!("max-answer-spool = '{spool}'")).start().await;
        let mut client = Raw::connect_narrow(proxy.addr).await;
        client.send("POST /import HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n").await;
        eventually("all rows", SOON, async || {
            copies.iter().all(|copy| copy.data().counter == ROWS).then_some(())
        })
        .await;
        let length = client.answer().await.map(|answer| answer.body.len() as u64).ok();
        assert_eq!(length, is_whole.then_some(ROWS * 8192), "{spool}");
        proxy.all_serve().await;
    }
}

#[tokio::test]
async fn a_planned_stop_and_maintenance_wait_for_the_write_in_flight() {
    let copies = three(false);
    copies[1].slow_down(Duration::from_millis(2500));
    let mut proxy = in_front_of(&copies).spawn().await;
    let arrived = async |count| {
        eventually("the write to arrive", SOON, async || (copies[1].writes() == count).then_some(())).await
    };
    proxy.post("/counter", "").await;
    arrived(1).await;
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;
    proxy.post("/counter", "").await;
    arrived(2).await;
    proxy.change(copies[1].addr, r#"{"maintenance":true}"#).await;
    assert_eq!((copies[1].data().counter, copies[1].writes()), (2, 2));

    copies[2].slow_down(SOON);
    proxy.post("/counter", "").await;
    eventually("the write to arrive", SOON, async || (copies[2].writes() == 3).then_some(())).await;
    let busy = ask("PUT", &format!("/nodes/127.0.0.1/{}", copies[2].addr.port()))
        .body(r#"{"maintenance":true}"#)
        .of(proxy.api)
        .await;
    assert_eq!(busy.json()["data"]["busy"][0], copies[2].addr.to_string());
}

#[tokio::test]
async fn a_kill_of_the_proxy_repeats_at_most_one_write_of_a_backlog() {
    let copies = three(false);
    copies[1].slow_down(Duration::from_millis(10));
    let mut proxy = in_front_of(&copies).spawn().await;
    for number in 0..100 {
        proxy.put(&format!("/items/{number}"), "1").await;
    }
    for _ in 0..3 {
        proxy.restart().await;
    }
    proxy.all_serve().await;
    assert!(
        copies.iter().all(|copy| (100..=103).contains(&copy.writes())),
        "{:?}",
        copies.each_ref().map(|copy| copy.writes())
    );
}

#[tokio::test]
async fn many_writes_in_doubt_on_every_node_are_decided_in_any_order() {
    for mode in ["broadcast", "primary"] {
        let copies = three(false);
        for copy in &copies {
            copy.slow_down(Duration::from_millis(300));
            (0..6).for_each(|_| copy.fail(Fault::DiesAfter));
            copy.fail(Fault::Lingers(Duration::from_secs(1)));
        }
        let proxy = in_front_of(&copies)
            .and(&["--mode", mode, "--ordering", "path", "--ack", "queued"])
            .start()
            .await;
        futures_util::future::join_all((0..6).map(|n| ask("PUT", &format!("/items/{n}")).of(proxy.addr)))
            .await;
        proxy.caught_up().await;
        assert_eq!(proxy.get("/items").await.json().as_array().unwrap().len(), 6, "{mode}");
    }
}

/// The manual of release 0.6.0 advises this, so it must keep working.
#[tokio::test]
async fn with_a_proxy_beside_each_node_no_kill_applies_a_write_twice() {
    let (copies, dir, port) = (three(false), TempDir::new(), free_port());
    let mut beside = Vec::new();
    for copy in &copies {
        copy.slow_down(Duration::from_millis(20));
        beside.push(Flags::new().node(copy.addr).and(&["--timeout", "10m"]).start().await);
    }
    let front = beside.iter().fold(Flags::new(), |flags, proxy| flags.node(proxy.addr));
    let mut front =
        front.and(&["--port", &port.to_string()]).settings(&dir, "updates.idempotent = true").spawn().await;
    for round in 1..=6 {
        let pending = tokio::spawn(post("/counter", "").try_of(front.addr));
        eventually("the write to arrive", SOON, async || (copies[0].writes() == round).then_some(())).await;
        front.restart().await;
        pending.abort();
        front.all_serve().await;
    }
    assert_eq!(copies.each_ref().map(|copy| copy.data().counter), [6; 3]);
}
