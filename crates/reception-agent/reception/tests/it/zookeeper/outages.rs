//! Servers that die, lose their data or cannot be reached.

use std::time::Duration;

use reception::backend::Renewal;
use reception::{Error, Options};
use supervise::Boottime;
use testkit::{FaultLink, Store, ZooKeeperServer, eventually};

use super::expirer::Expirer;
use super::harness::{
    FAST, LIMIT, SHORT, dial, dial_for, enter, ids, list, name, options, put_raw, raw, read_until, service,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_as_old_as_the_last_response_of_the_server() {
    let server = Store::ZooKeeper.share().await;
    let link = FaultLink::to(server.addr());
    let options =
        Options { ttl: Duration::from_secs(10), timeout: Duration::from_secs(4), ..Options::default() };
    let reader = reception::dial(&server.url_at(link.addr()), options).unwrap();
    let list = reader.watcher(&name());
    eventually("a list", LIMIT, async || list.latest().ok()).await;
    link.blackhole();
    let silent = tokio::time::Instant::now();
    let age = eventually("the silence to be found out", LIMIT, async || {
        let silence = silent.elapsed();
        list.latest().ok().filter(|view| view.is_stale()).map(|view| (view.age(), silence))
    });
    let (age, silence) = age.await;
    assert!(age + Duration::from_millis(300) >= silence, "{age:?} of {silence:?}");
    link.heal();
    eventually("the list to hold again", LIMIT, async || {
        list.latest().ok().filter(|view| !view.is_stale()).map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_whose_change_cannot_be_read_is_as_old_as_the_change() {
    let server = Store::ZooKeeper.share().await;
    let link = FaultLink::to(server.addr());
    let options =
        Options { ttl: Duration::from_secs(20), timeout: Duration::from_secs(8), ..Options::default() };
    let reader = reception::dial(&server.url_at(link.addr()), options).unwrap();
    let list = reader.watcher(&name());
    eventually("a list", LIMIT, async || list.latest().ok()).await;
    let mut presence = dial_for(&server.url(), Duration::from_secs(30)).register(&service("a"));
    link.delay(Duration::from_millis(600));
    presence.enter().await.unwrap();
    // The event has arrived by then, and the read that it causes is on its way.
    tokio::time::sleep(Duration::from_millis(900)).await;
    link.blackhole();
    let stale = async || list.latest().ok().filter(|view| view.is_stale()).map(|view| view.age());
    let age = eventually("the silence to be found out", LIMIT, stale).await;
    assert!(age > Duration::from_secs(2), "{age:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_outlives_a_restart_of_the_server_and_watches_go_on() {
    let mut server = ZooKeeperServer::with_tick(Duration::from_secs(2)).await;
    let backend = dial_for(&server.url(), Duration::from_secs(30));
    let mut presence = backend.register(&service("a"));
    let stored = presence.enter().await.unwrap();
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| list.instances.len() == 1).await;
    server.process().kill9();
    eventually("an error", LIMIT, async || presence.renew().await.err()).await;
    eventually("the watch to notice", LIMIT, async || lists.next().await.err()).await;
    // With its default back-off, the client would wait at least as long again after this outage.
    tokio::time::sleep(Duration::from_secs(13)).await;
    server.restart().await;
    // A server's first session is slow. That time must not count against the client's back-off.
    let raw = raw(&server.url()).await;
    let soon = Duration::from_secs(10);
    let kept = eventually("a renewal", soon, async || presence.renew().await.ok()).await;
    assert!(matches!(kept, Renewal::Kept(until) if until > stored.until), "{kept:?}");
    assert_eq!(list(&backend).await[0].created, stored.created);

    let value = r#"{"address":"h","port":1}"#;
    put_raw(&raw, "/web", "b", value).await;
    eventually("the watch to go on", LIMIT, async || {
        (ids(&lists.next().await.ok()?.instances) == ["a", "b"]).then_some(())
    })
    .await;
    // The read after the restart may have picked up the last change. Only the watch can see this one.
    put_raw(&raw, "/web", "c", value).await;
    read_until(&mut *lists, |list| ids(&list.instances) == ["a", "b", "c"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lost_its_data_gets_the_record_anew() {
    let mut server = ZooKeeperServer::with_tick(FAST).await;
    let backend = dial_for(&server.url(), SHORT);
    let mut presence = backend.register(&service("a"));
    enter(&mut *presence).await;
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| list.instances.len() == 1).await;
    // The server refuses clients that have seen newer data, until they abandon their session.
    server.restart_empty().await;
    let lost = eventually("the loss to be reported", LIMIT, async || presence.renew().await.ok()).await;
    assert!(matches!(lost, Renewal::Lost(_)), "{lost:?}");
    let stored = enter(&mut *presence).await;
    eventually("the watch to see it", LIMIT, async || {
        let list = lists.next().await.ok()?;
        (list.instances.first()?.created == stored.created).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_longer_than_the_session_ends_the_record_and_it_is_made_anew() {
    let server = Store::ZooKeeper.share().await;
    let link = FaultLink::to(server.addr());
    let ours = dial_for(&server.url_at(link.addr()), SHORT);
    let theirs = dial(&server.url());
    let mut presence = ours.register(&service("a"));
    let before = enter(&mut *presence).await;
    let mut lists = ours.watch(&name());
    read_until(&mut *lists, |list| list.instances.len() == 1).await;

    link.blackhole();
    let error = presence.renew().await.unwrap_err();
    assert!(matches!(error, Error::Silent { .. } | Error::Disconnected { .. }), "{error}");
    eventually("the session to expire", LIMIT, async || list(&theirs).await.is_empty().then_some(())).await;
    assert!(Boottime::now() > before.until, "it was promised to stand until then");
    eventually("the watch to notice", LIMIT, async || lists.next().await.err()).await;

    link.heal();
    let lost = eventually("the loss to be reported", LIMIT, async || presence.renew().await.ok()).await;
    assert!(matches!(lost, Renewal::Lost(_)), "{lost:?}");
    let after = enter(&mut *presence).await;
    assert!(after.created > before.created);
    let listed = list(&theirs).await;
    assert_eq!((listed.len(), listed[0].created), (1, after.created));
    eventually("the watch to see it", LIMIT, async || {
        let list = lists.next().await.ok()?;
        (list.instances.first()?.created == after.created).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_whose_session_was_given_up_is_never_missed() {
    let server = Store::ZooKeeper.share().await;
    let expirer = Expirer::before(server.addr()).await;
    let link = FaultLink::to(expirer.addr());
    // On the server, the old session has to last until the new record is stored.
    let backend = dial_for(&server.url_at(link.addr()), Duration::from_secs(60));
    let mut presence = backend.register(&service("a"));
    let before = enter(&mut *presence).await;
    link.cut();
    eventually("the cut to be noticed", LIMIT, async || presence.renew().await.err()).await;
    link.heal();
    let theirs = dial(&server.url());
    let mut lists = theirs.watch(&name());
    let (ready, mut is_ready) = tokio::sync::watch::channel(false);
    let watching = async {
        loop {
            let list = lists.next().await.unwrap();
            ready.send_replace(true);
            assert_eq!(ids(&list.instances), ["a"], "it was missed");
            if list.instances[0].created > before.created {
                return;
            }
        }
    };
    let entering = async {
        is_ready.wait_for(|ready| *ready).await.unwrap();
        let lost = eventually("the loss to be reported", LIMIT, async || presence.renew().await.ok()).await;
        assert!(matches!(lost, Renewal::Lost(_)), "{lost:?}");
        // Slow enough that each of its steps is seen.
        link.delay(Duration::from_millis(30));
        enter(&mut *presence).await;
    };
    tokio::join!(watching, entering);
    assert_eq!(raw(&server.url()).await.list_children("/web").await.unwrap().len(), 1);
}

/// Drops `request` after 40 ms. Unlike with `timeout`, the deadline wins if both are ready.
async fn is_given_up(request: impl Future) -> bool {
    tokio::select! {
        biased;
        () = tokio::time::sleep(Duration::from_millis(40)) => true,
        _ = request => false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_without_an_answer_is_found_again_and_not_doubled() {
    let server = Store::ZooKeeper.share().await;
    let link = FaultLink::to(server.addr());
    let ours = dial(&server.url_at(link.addr()));
    let raw = raw(&server.url()).await;
    list(&ours).await;
    for round in 1..=5 {
        let mut presence = ours.register(&service(&format!("r{round}")));
        // The request is sent, but the caller does not wait for the response.
        link.delay(Duration::from_millis(60));
        assert!(is_given_up(presence.enter()).await);
        link.heal();
        if round % 2 == 0 {
            link.reset();
        }
        eventually("the entry", LIMIT, async || presence.enter().await.ok()).await;
        let nodes = raw.list_children("/web").await.unwrap();
        assert_eq!(nodes.len(), 1, "{nodes:?}");
        presence.leave().await.unwrap();
        assert!(raw.list_children("/web").await.unwrap().is_empty());
    }
    // If a registration is cancelled and never retried, leaving removes its node.
    let mut presence = ours.register(&service("x"));
    link.delay(Duration::from_millis(60));
    assert!(is_given_up(presence.enter()).await);
    presence.leave().await.unwrap();
    assert!(raw.list_children("/web").await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_server_among_others_and_a_dead_one_alone() {
    let server = Store::ZooKeeper.share().await;
    let dead = testkit::free_port();
    for order in
        [format!("127.0.0.1:{dead},{}", server.addr()), format!("{},127.0.0.1:{dead}", server.addr())]
    {
        let backend = dial(&format!("zk://{order}/{}", server.prefix()));
        assert!(list(&backend).await.is_empty());
    }
    let backend = dial(&format!("zk://127.0.0.1:{dead}"));
    let error = backend.list(&name(), reception::Scope::Passing).await.unwrap_err();
    assert!(matches!(&error, Error::Disconnected { .. }), "{error}");
    assert!(error.to_string().contains(&dead.to_string()), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_keeps_records_and_watches_when_any_one_server_dies() {
    let mut servers = ZooKeeperServer::ensemble(Duration::from_millis(500)).await;
    let all: Vec<_> = servers.iter().map(|server| server.addr().to_string()).collect();
    let mut options = options();
    // On a busy machine an election and a reconnect can take longer than a short session lasts.
    (options.ttl, options.timeout) = (Duration::from_secs(40), Duration::from_secs(8));
    let url = format!("zk://{}/p", all.join(","));
    let backend = reception::backend::zookeeper::dial(&url, &options).unwrap();
    let mut candidate = backend.candidate(&service("a"));
    let stored = candidate.enter().await.unwrap();
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| list.instances.len() == 1).await;
    for (round, server) in servers.iter_mut().enumerate() {
        server.process().kill9();
        let kept = eventually("a renewal", LIMIT, async || candidate.renew().await.ok()).await;
        assert!(matches!(kept, Renewal::Kept(_)), "{kept:?}");
        let mut other = backend.register(&service(&format!("o{round}")));
        eventually("an entry", LIMIT, async || other.enter().await.ok()).await;
        eventually("both to be listed", LIMIT, async || {
            (lists.next().await.ok()?.instances.len() == 2).then_some(())
        })
        .await;
        eventually("the exit", LIMIT, async || other.leave().await.ok()).await;
        server.restart().await;
    }
    let listed = list(&backend).await;
    assert_eq!((listed.len(), listed[0].created), (1, stored.created));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_without_the_others_renews_no_candidate() {
    let mut servers = ZooKeeperServer::ensemble(Duration::from_millis(500)).await;
    let mut leads = None;
    for (number, server) in servers.iter().enumerate() {
        let mode = eventually("its mode", LIMIT, async || server.four_letters("srvr").await).await;
        leads = if mode.contains("Mode: leader") { Some(number) } else { leads };
    }
    let leads = leads.expect("one of three leads");
    let mut options = options();
    (options.ttl, options.timeout) = (Duration::from_secs(20), Duration::from_secs(1));
    let backend = reception::backend::zookeeper::dial(&servers[leads].url(), &options).unwrap();
    let mut candidate = backend.candidate(&service("a"));
    // Three servers that have just started are slow.
    enter(&mut *candidate).await;
    let kept = eventually("a renewal", LIMIT, async || candidate.renew().await.ok()).await;
    assert!(matches!(kept, Renewal::Kept(_)), "{kept:?}");
    // The server does not know yet that it has lost its followers, and still answers `sync` and reads.
    for (number, server) in servers.iter_mut().enumerate() {
        if number != leads {
            server.process().sigstop();
        }
    }
    let error = candidate.renew().await.unwrap_err();
    assert!(matches!(error, Error::Silent { .. } | Error::Disconnected { .. }), "{error}");
}
