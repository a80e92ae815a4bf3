//! ZooKeeper servers that Exhibitor lists.

use std::sync::Arc;

use reception::backend::{Backend, Renewal};
use reception::{Error, Scope};
use testkit::{Exhibitor, FaultLink, Share, Store, eventually};

use crate::zookeeper::expirer::Expirer;
use crate::zookeeper::harness::{self, LIMIT, dial, enter, ids, list, name, raw, read_until, service};

fn url(exhibitor: &Exhibitor, server: &Share) -> String {
    format!("{}?path=/{}", exhibitor.url(), server.prefix())
}

async fn refusal(backend: &Arc<dyn Backend>) -> Error {
    backend.list(&name(), Scope::Passing).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_are_taken_from_exhibitor() {
    let server = Store::ZooKeeper.share().await;
    let exhibitor = Exhibitor::start(&["127.0.0.1"], server.addr().port());
    let backend = dial(&format!("{}/a/b", url(&exhibitor, &server)));
    let mut presence = backend.register(&service("x"));
    presence.enter().await.unwrap();
    assert_eq!(ids(&list(&backend).await), ["x"]);
    assert_eq!(raw(&server.url()).await.list_children("/a/b/web").await.unwrap().len(), 1);
    assert_eq!(exhibitor.request_count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_lists_are_reported_and_requested_again() {
    let server = Store::ZooKeeper.share().await;
    let exhibitor = Exhibitor::start(&[], server.addr().port());
    let backend = dial(&url(&exhibitor, &server));
    let error = refusal(&backend).await;
    assert!(matches!(&error, Error::NoServers { .. }), "{error}");
    let port = server.addr().port();
    for (status, body) in [
        (500, "Internal".to_owned()),
        (200, "<html>".to_owned()),
        (200, "{}".to_owned()),
        (200, format!(r#"{{"servers":["a/b"],"port":{port}}}"#)),
        (200, r#"{"servers":["127.0.0.1"],"port":0}"#.to_owned()),
        (404, format!(r#"{{"servers":["127.0.0.1"],"port":{port}}}"#)),
    ] {
        exhibitor.say(status, &body);
        let error = refusal(&backend).await;
        assert!(matches!(&error, Error::BadResponse { .. }), "{status} {body}: {error}");
    }
    exhibitor.name(&["127.0.0.1"], testkit::free_port());
    let error = refusal(&backend).await;
    assert!(matches!(&error, Error::Disconnected { .. }), "{error}");

    exhibitor.name(&["127.0.0.1"], port);
    assert!(list(&backend).await.is_empty());

    let nobody = dial(&format!("exhibitor://127.0.0.1:{}/list", testkit::free_port()));
    let error = refusal(&nobody).await;
    assert!(matches!(&error, Error::Disconnected { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn when_a_server_is_unreachable_the_session_moves_to_one_that_is_named_now() {
    let server = Store::ZooKeeper.share().await;
    let (old, new) = (FaultLink::to(server.addr()), FaultLink::to(server.addr()));
    let exhibitor = Exhibitor::start(&["127.0.0.1"], old.addr().port());
    let options = reception::Options { ttl: LIMIT, ..harness::options() };
    let backend = reception::backend::zookeeper::dial(&url(&exhibitor, &server), &options).unwrap();
    let mut presence = backend.register(&service("x"));
    let stored = enter(&mut *presence).await;
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| list.instances.len() == 1).await;

    exhibitor.name(&["127.0.0.1"], new.addr().port());
    old.cut();
    let kept = eventually("a renewal", LIMIT, async || presence.renew().await.ok()).await;
    assert!(matches!(kept, Renewal::Kept(until) if until > stored.until), "{kept:?}");
    assert_eq!(list(&backend).await[0].created, stored.created, "the same session");

    // Watches keep working, and so does the record's alarm.
    let raw = raw(&server.url()).await;
    harness::put_raw(&raw, "/web", "y", r#"{"address":"h","port":1}"#).await;
    eventually("the watch to go on", LIMIT, async || {
        let list = lists.next().await.ok()?;
        (ids(&list.instances) == ["x", "y"]).then_some(())
    })
    .await;
    let node =
        raw.list_children("/web").await.unwrap().into_iter().find(|node| node.contains("-x-")).unwrap();
    raw.delete(&format!("/web/{node}"), None).await.unwrap();
    eventually("the loss to be reported", LIMIT, async || {
        tokio::time::timeout(LIMIT, presence.alarm()).await.ok()?;
        matches!(presence.renew().await.ok()?, Renewal::Lost(_)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_known_servers_are_used_when_exhibitor_fails() {
    let server = Store::ZooKeeper.share().await;
    let link = FaultLink::to(server.addr());
    let expirer = Expirer::before(link.addr()).await;
    let exhibitor = Exhibitor::start(&["127.0.0.1"], expirer.addr().port());
    let backend = dial(&url(&exhibitor, &server));
    let mut presence = backend.register(&service("x"));
    let before = enter(&mut *presence).await;
    exhibitor.say(503, "");
    // The session ends, and no new one is to be had.
    link.cut();
    eventually("Exhibitor's error", LIMIT, async || {
        matches!(backend.list(&name(), Scope::Passing).await, Err(Error::BadResponse { .. })).then_some(())
    })
    .await;
    link.heal();
    let after = enter(&mut *presence).await;
    assert!(after.created > before.created, "a new session made the record anew");
    let listed = list(&dial(&server.url())).await;
    assert_eq!((ids(&listed), listed[0].created), (vec!["x"], after.created));
}
