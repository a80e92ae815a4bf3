//! The ZooKeeper driver against real servers.

use std::time::Duration;

use reception::backend::{Renewal, Standing};
use reception::{Error, Options};
use supervise::Boottime;
use testkit::{FaultLink, Store, ZooKeeperServer, eventually};
use zookeeper_client::{Acl, Acls, CreateMode, Permission};

use crate::zookeeper_expirer::Expirer;
use crate::zookeeper_harness::{
    FAST, LIMIT, SHORT, dial, dial_for, enter, ids, list, name, options, put_raw, raw, read_until, service,
};

#[tokio::test(flavor = "multi_thread")]
async fn records_have_the_legacy_format() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&format!("{}/apps/prod", server.url()));
    assert!(list(&backend).await.is_empty(), "a name that nobody registered");
    let raw = raw(&server.url()).await;
    let own = service("new").with_attributes([("k".to_owned(), "v".to_owned())].into()).unwrap();
    let mut presence = backend.register(&own);
    let stored = presence.enter().await.unwrap();

    let nodes = raw.list_children("/apps/prod/web").await.unwrap();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    let (guid, rest) = nodes[0].strip_prefix("_c_").unwrap().split_at(32);
    assert!(guid.bytes().all(|byte| byte.is_ascii_hexdigit()), "{nodes:?}");
    assert_eq!(rest, "-new-0000000000");
    let path = format!("/apps/prod/web/{}", nodes[0]);
    let (value, stat) = raw.get_data(&path).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&value), r#"{"address":"10.0.0.1","port":80,"attributes":{"k":"v"}}"#);
    assert_ne!(stat.ephemeral_owner, 0);
    assert_eq!(stat.czxid.unsigned_abs(), stored.created);
    let (acl, _) = raw.get_acl(&path).await.unwrap();
    assert_eq!((acl[0].scheme(), acl[0].id()), ("world", "anyone"));
    assert_eq!(raw.check_stat("/apps/prod/web").await.unwrap().unwrap().ephemeral_owner, 0);

    // A record of the legacy library, and nodes that are not records.
    put_raw(&raw, "/apps/prod/web", "old", r#"{"address":"h","port":1000,"attributes":null}"#).await;
    put_raw(&raw, "/apps/prod/web", "odd", "no JSON").await;
    let other = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    raw.create("/apps/prod/web/lock", b"{}", &other).await.unwrap();
    let directory = CreateMode::Persistent.with_acls(Acls::anyone_all());
    raw.create("/apps/prod/empty", b"", &directory).await.unwrap();

    let listed = list(&backend).await;
    assert_eq!(ids(&listed), ["new", "old"]);
    assert_eq!(listed[0].service, own);
    assert_eq!((listed[1].service.address.as_str(), listed[1].service.port), ("h", 1000));
    assert!(listed[0].created < listed[1].created);
    assert_eq!(backend.names().await.unwrap().names, [name()]);
    let leader = backend.leader(&name()).await.unwrap().unwrap();
    assert_eq!((leader.service.id.as_str(), leader.token), ("new", stored.created));
    assert_eq!(backend.unreadable(), 2, "odd and lock");

    presence.leave().await.unwrap();
    presence.leave().await.unwrap();
    assert_eq!(ids(&list(&backend).await), ["old"]);

    // Nodes in the format of Curator's service discovery.
    let id = "0f3b0e0a-9a0f-4d5b-8a54-0123456789ab";
    let value = format!(
        r#"{{"name":"shop","id":"{id}","address":"10.0.0.9","port":8080,"sslPort":null,"payload":null,"uriSpec":null}}"#
    );
    for parent in ["/apps/prod/shop", "/apps/prod/web"] {
        let _ = raw.create(parent, b"", &directory).await;
        raw.create(&format!("{parent}/{id}"), value.as_bytes(), &other).await.unwrap();
    }
    assert_eq!(ids(&list(&backend).await), ["old", id]);
    assert_eq!(backend.names().await.unwrap().names, [reception::Name::new("shop").unwrap(), name()]);
    let shop = reception::Name::new("shop").unwrap();
    assert_eq!(backend.leader(&shop).await.unwrap(), None, "it stands for no election");

    let job = reception::Name::new("job").unwrap();
    put_raw(&raw, "/apps/prod/job", "odd", r#"{"address":"h;\n x","port":1}"#).await;
    assert!(backend.list(&job, reception::Scope::Passing).await.unwrap().instances.is_empty());
    assert_eq!(backend.leader(&job).await.unwrap().unwrap().service.id, "odd", "every candidate counts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sees_every_change_once_the_name_is_there() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&server.url());
    let mut lists = backend.watch(&name());
    let mut names = backend.watch_names();
    assert!(lists.next().await.unwrap().instances.is_empty());
    assert!(names.next().await.unwrap().names.is_empty());

    let mut presence = backend.register(&service("a"));
    presence.enter().await.unwrap();
    let first = read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    read_until(&mut *names, |names| names.names == [name()]).await;

    // A write to the record by another client is seen too.
    let raw = raw(&server.url()).await;
    let node = raw.list_children("/web").await.unwrap().remove(0);
    raw.set_data(&format!("/web/{node}"), br#"{"address":"moved","port":1}"#, None).await.unwrap();
    let second = read_until(&mut *lists, |list| list.instances[0].service.address == "moved").await;
    assert_ne!(first.index, second.index);

    // A cancelled wait loses nothing.
    assert!(tokio::time::timeout(Duration::from_millis(20), lists.next()).await.is_err());
    presence.leave().await.unwrap();
    let early = tokio::time::timeout(Duration::from_nanos(1), lists.next()).await;
    if !early.is_ok_and(|list| list.unwrap().instances.is_empty()) {
        read_until(&mut *lists, |list| list.instances.is_empty()).await;
    }
    read_until(&mut *names, |names| names.names.is_empty()).await;

    // Watches also survive the removal of the name's own node.
    raw.delete("/web", None).await.unwrap();
    presence.enter().await.unwrap();
    read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    read_until(&mut *names, |names| names.names == [name()]).await;
}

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
async fn a_change_costs_the_same_however_long_the_list_is() {
    let server = ZooKeeperServer::with_tick(Duration::from_secs(2)).await;
    let backend = dial(&server.url());
    // Without a prefix, the names are beside ZooKeeper's own node.
    let mut names = backend.watch_names();
    assert!(names.next().await.unwrap().names.is_empty());
    let mut presence = backend.register(&service("a"));
    enter(&mut *presence).await;
    read_until(&mut *names, |names| names.names == [name()]).await;
    presence.leave().await.unwrap();
    read_until(&mut *names, |names| names.names.is_empty()).await;
    drop((names, presence));

    let raw = raw(&server.url()).await;
    let value = r#"{"address":"h","port":1,"attributes":{}}"#;
    let mut lists = backend.watch(&name());
    let mut costs = Vec::new();
    for filler in [0, 200] {
        for number in 0..filler {
            put_raw(&raw, "/web", &format!("filler-{number}"), value).await;
        }
        let before = list(&backend).await.len();
        read_until(&mut *lists, |list| list.instances.len() == before).await;
        let start = server.requests().await;
        for number in 1..=10 {
            put_raw(&raw, "/web", &format!("{filler}-{number}"), value).await;
            read_until(&mut *lists, |list| list.instances.len() == before + number).await;
        }
        costs.push(server.requests().await - start);
    }
    // Per change: one request to create it; sync, children and the new value for the watch; plus pings.
    assert!(costs[0] < 80 && costs[1] < 80, "{costs:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_not_be_read_is_counted_and_requested_once() {
    let server = ZooKeeperServer::with_tick(Duration::from_secs(2)).await;
    let backend = dial(&server.url());
    let raw = raw(&server.url()).await;
    let value = r#"{"address":"h","port":1,"attributes":{}}"#;
    put_raw(&raw, "/web", "a", value).await;
    let write_only = [Acl::new_const(Permission::WRITE, "world", "anyone")];
    let hidden = CreateMode::Ephemeral.with_acls(Acls::new(&write_only));
    raw.create("/web/hidden", b"secret", &hidden).await.unwrap();
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    assert_eq!(backend.unreadable(), 1);
    let start = server.requests().await;
    for number in 1..=10 {
        put_raw(&raw, "/web", &number.to_string(), value).await;
        read_until(&mut *lists, |list| list.instances.len() == 1 + number).await;
    }
    let cost = server.requests().await - start;
    assert!(cost < 80, "{cost} requests for 10 changes");
    drop(lists);
    assert_eq!(backend.unreadable(), 0, "its list has ended");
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
async fn a_record_that_somebody_deletes_alarms_its_owner() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&server.url());
    let raw = raw(&server.url()).await;
    let mut presence = backend.register(&service("a"));
    for _ in 0..2 {
        let stored = presence.enter().await.unwrap();
        assert!(matches!(presence.renew().await.unwrap(), Renewal::Kept(until) if until >= stored.until));
        assert!(tokio::time::timeout(Duration::from_millis(50), presence.alarm()).await.is_err());
        let node = raw.list_children("/web").await.unwrap().remove(0);
        raw.delete(&format!("/web/{node}"), None).await.unwrap();
        tokio::time::timeout(LIMIT, presence.alarm()).await.expect("the alarm");
        assert!(matches!(presence.renew().await.unwrap(), Renewal::Lost(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_record_ends_but_not_before_the_instant_that_its_owner_relies_on() {
    let server = Store::ZooKeeper.share().await;
    let ttl = Duration::from_millis(1500);
    let ours = dial_for(&server.url(), ttl);
    let mut presence = ours.register(&service("a"));
    let stored = enter(&mut *presence).await;
    drop(presence);
    let theirs = dial(&server.url());
    eventually("the record to end", LIMIT, async || list(&theirs).await.is_empty().then_some(())).await;
    assert!(Boottime::now() >= stored.until);

    // Without a runtime to remove the record, it expires on the server.
    let url = server.url();
    let elsewhere = std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let ours = dial_for(&url, ttl);
        let mut presence = ours.register(&service("b"));
        let stored = runtime.block_on(enter(&mut *presence));
        drop((presence, ours));
        (runtime, stored)
    });
    let (runtime, stored) = elsewhere.join().unwrap();
    eventually("the record to end", LIMIT, async || list(&theirs).await.is_empty().then_some(())).await;
    assert!(Boottime::now() >= stored.until);
    runtime.shutdown_background();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_id_in_two_processes_is_listed_once_and_its_oldest_leads() {
    let server = Store::ZooKeeper.share().await;
    let (one, two) = (dial(&server.url()), dial(&server.url()));
    let (mut first, mut second) = (one.candidate(&service("a")), two.candidate(&service("a")));
    let (old, new) = (first.enter().await.unwrap(), second.enter().await.unwrap());
    let listed = list(&one).await;
    assert_eq!((listed.len(), listed[0].created), (1, new.created));
    assert_eq!(two.leader(&name()).await.unwrap().unwrap().token, old.created);
    assert_eq!(second.standing().await.unwrap(), Standing::Waits);
    assert_eq!(first.standing().await.unwrap(), Standing::Leads(old.created));
    assert!(matches!(first.renew().await.unwrap(), Renewal::Kept(until) if until > old.until));
    first.leave().await.unwrap();
    assert_eq!(second.standing().await.unwrap(), Standing::Leads(new.created));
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

#[tokio::test(flavor = "multi_thread")]
async fn what_the_server_forbids_is_refused_for_good() {
    let server = Store::ZooKeeper.share().await;
    let readable = CreateMode::Persistent.with_acls(Acls::anyone_read());
    raw(&server.url()).await.create("/web", b"", &readable).await.unwrap();
    let backend = dial(&server.url());
    let error = backend.register(&service("a")).enter().await.unwrap_err();
    assert!(error.is_permanent(), "{error}");
    assert!(list(&backend).await.is_empty());
}
