//! Three copies of an ordinary service behave as one: reads, nodes that differ, doubt, and primary mode.

mod absent;
mod advice;
mod backup;
mod commands;
mod differing;
mod doubt;
mod equal;
mod gone;
mod harmless;
mod healing;
mod linearizable;
mod list;
mod missing;
pub(crate) mod names;
mod operator;
mod planned_work;
mod primary;
mod profiles;
mod reads;
mod real;
pub(crate) mod service;
mod takeover;
mod translation;

use std::net::SocketAddr;

use serde_json::Value;
use testkit::eventually;
use testkit::http::{Ask, Response, ask};

use crate::harness::{Flags, Proxy, SOON};
use service::Service;

/// Three copies. With `generates`, each makes up its own ids.
pub(crate) fn three(generates: bool) -> [Service; 3] {
    [(); 3].map(|()| Service::start(generates))
}

/// Flags for a proxy in front of these copies.
pub(crate) fn in_front_of(copies: &[Service]) -> Flags {
    copies.iter().fold(Flags::new(), |flags, copy| flags.node(copy.addr))
}

fn primary_mode(copies: &[Service]) -> Flags {
    in_front_of(copies).and(&["--mode", "primary"])
}

pub(crate) fn post(target: &str, body: &str) -> Ask {
    ask("POST", target).header("Content-Type", "application/json").body(body)
}

impl Proxy {
    pub(crate) async fn post(&self, target: &str, body: &str) -> Response {
        post(target, body).of(self.addr).await
    }

    /// Creates an item, and returns its path.
    pub(crate) async fn create(&self, body: &str) -> String {
        let created = self.post("/items", body).await;
        assert_eq!(created.status, 201, "{}", created.text());
        created.header("location").unwrap().to_owned()
    }

    /// Calls an action of a node in the API.
    async fn act(&self, node: SocketAddr, action: &str) -> Response {
        ask("POST", &format!("/nodes/{}/{}/{action}", node.ip(), node.port())).of(self.api).await
    }

    /// Does some work on a node while it is in maintenance.
    async fn maintain(&self, copy: &Service, work: impl FnOnce()) {
        self.change(copy.addr, r#"{"maintenance":true}"#).await;
        work();
        self.change(copy.addr, r#"{"maintenance":false}"#).await;
    }

    pub(crate) async fn queue(&self, node: SocketAddr) -> Value {
        self.results("/queues")
            .await
            .into_iter()
            .find(|queue| queue["node"] == node.to_string())
            .unwrap_or_default()
    }

    /// Waits until a node is out of sync, and returns why.
    pub(crate) async fn out_of_sync(&self, node: SocketAddr) -> Value {
        eventually(format!("{node} to be out of sync"), SOON, async || {
            let queue = self.queue(node).await;
            (queue["state"] == "out-of-sync").then(|| queue["sync"].clone())
        })
        .await
    }

    /// Waits until all three nodes have every write and serve clients.
    pub(crate) async fn all_serve(&self) {
        let serves = |queue: &Value| {
            assert_ne!(queue["state"], "out-of-sync", "{queue}");
            queue["state"] == "flowing"
                && queue["pending"] == 0
                && (queue["sync"].is_null() || queue["sync"]["state"] == "unchecked")
        };
        eventually("all nodes to serve", SOON * 2, async || {
            (self.results("/queues").await.iter().filter(|queue| serves(queue)).count() == 3).then_some(())
        })
        .await;
    }

    async fn primary(&self) -> Option<u16> {
        let primary = self.results("/nodes").await.into_iter().find(|node| node["primary"] == true)?;
        primary["port"].as_u64()?.try_into().ok()
    }

    async fn metric(&self, name: &str) -> f64 {
        let text = testkit::http::get(self.api, "/metrics").await.text();
        let values = text.lines().filter(|line| line.starts_with(&format!("spawn_proxy_{name}")));
        values.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    /// Copies one node's data to another, as an operator without a `clone-command` does.
    async fn clone_by_hand(&self, from: &Service, to: &Service) {
        let begun = self.act(to.addr, &format!("clone?from={}", from.addr)).await;
        assert_eq!(begun.status, 202, "{}", begun.text());
        eventually("the source to be ready", SOON, async || {
            self.results("/nodes").await.iter().any(|node| node["clone"]["state"] == "copying").then_some(())
        })
        .await;
        to.set_data(from.data());
        assert_eq!(self.act(to.addr, "clone/done").await.status, 202);
    }
}
