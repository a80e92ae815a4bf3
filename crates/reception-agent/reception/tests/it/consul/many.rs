//! Watching more lists than an agent allows connections.

use reception::{Client, Options, Snapshot, Watcher};
use serde_json::json;
use testkit::{ConsulServer, eventually, http};

use super::{LIMIT, named};

/// More than the 200 connections that Consul allows per address.
const LISTS: usize = 250;

async fn put(server: &ConsulServer, list: usize, port: u16) {
    let name = format!("web-{list}");
    let body = json!({ "ID": name, "Name": name, "Address": "h", "Port": port, "Tags": ["null"] });
    let put = http::ask("PUT", "/v1/agent/service/register").body(body.to_string());
    assert_eq!(put.of(server.addr()).await.status, 200);
}

fn port(watcher: &Watcher<Snapshot>) -> Option<u16> {
    let view = watcher.latest().ok().filter(|view| !view.is_stale())?;
    Some(view.services().first()?.port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_lists_than_connections_are_watched_in_turn() {
    // The subject is the server's limit of connections.
    let server = ConsulServer::start().await;
    let client: Client = reception::dial(&server.url(), Options::default()).unwrap();
    let watchers: Vec<_> = (0..LISTS).map(|list| client.watcher(&named(&format!("web-{list}")))).collect();
    for list in 0..LISTS {
        put(&server, list, 1).await;
    }
    let all = async |expected: u16| {
        eventually(format!("all lists at {expected}"), LIMIT, async || {
            watchers.iter().all(|watcher| port(watcher) == Some(expected)).then_some(())
        })
        .await;
    };
    all(1).await;
    for list in 0..LISTS {
        put(&server, list, 2).await;
    }
    all(2).await;
    // Other programs on this host can still connect.
    assert_eq!(http::get(server.addr(), "/v1/status/leader").await.status, 200);
}
