//! The logs that release 0.6.0 wrote open whole. `tests/data/release-0.6.0/README.md` says what they hold.

mod node;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;
use testkit::http::{ask, get};
use testkit::{RedisServer, TempDir, eventually};

use crate::harness::{Flags, Proxy, SOON};
use node::Node;

/// The writes that are pending at the node `behind`, and that the node `absent` has missed.
const BACKLOG: [&str; 3] = ["new", "second", "third"];
/// The nodes that have every write once the backlog is delivered.
const COMPLETE_NODES: [&str; 4] = ["first", "behind", "cloned", "declared"];

/// The file `outside.json` of a sample.
#[derive(Deserialize)]
struct Outside {
    told: Told,
    nodes: BTreeMap<String, node::State>,
}

/// The paths and the cookie that clients got from 0.6.0.
#[derive(Deserialize)]
struct Told {
    old_item: String,
    keyed_item: String,
    new_item: String,
    cookie: Option<String>,
}

/// Today's proxy on a copy of a sample. The node `behind` is still down.
struct Upgraded {
    proxy: Proxy,
    nodes: BTreeMap<String, Node>,
    told: Told,
    is_primary_mode: bool,
    _redis: Option<RedisServer>,
}

fn sample_dir(mode: &str, store: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/release-0.6.0/{mode}-{store}"))
}

fn unpack_data_dir(sample: &Path, dir: &TempDir) {
    let data_dir = dir.join("data");
    std::fs::create_dir(&data_dir).unwrap();

    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(sample.join("data.tar.gz")).current_dir(data_dir);
    assert!(tar.status().unwrap().success());
}

async fn start_redis(sample: &Path) -> RedisServer {
    let dir = TempDir::new();
    dir.write("appendonly.aof", std::fs::read(sample.join("appendonly.aof")).unwrap());
    RedisServer::start_in(dir).await
}

impl Upgraded {
    async fn start(mode: &str, store: &str) -> Self {
        let sample = sample_dir(mode, store);
        let is_primary_mode = mode == "primary";
        let outside = std::fs::read(sample.join("outside.json")).unwrap();
        let outside: Outside = serde_json::from_slice(&outside).unwrap();

        let dir = TempDir::new();
        unpack_data_dir(&sample, &dir);

        // Keys and delivered writes expire at once, so that the result does not depend on the age of the sample.
        let settings = "updates.remember = '1s'\nupdates.retain = '1s'";
        let mut flags = Flags::new().and(&["--mode", mode]).settings(&dir, settings);

        let mut nodes = BTreeMap::new();
        for (name, state) in outside.nodes {
            let node = Node::new(state);
            if name != "behind" {
                node.start(is_primary_mode).await;
            }
            if name != "absent" {
                flags = flags.and(&["--node", &format!("{},name={name}", node.addr)]);
            }
            nodes.insert(name, node);
        }

        let mut redis = None;
        if store == "redis" {
            let server = redis.insert(start_redis(&sample).await);
            flags = flags.and(&["--log", &format!("{}/0?stream=sample", server.url())]);
        }

        let proxy = flags.start_in(dir).await;
        Self { proxy, nodes, told: outside.told, is_primary_mode, _redis: redis }
    }

    /// The sequence of a write of the README's table, counted from 1. Only `primary` mode has the login.
    fn sequence(&self, row: u64) -> u64 {
        if self.is_primary_mode { row } else { row - 1 }
    }

    async fn queue(&self, name: &str) -> Value {
        let address = self.nodes[name].addr.to_string();
        eventually(format!("the queue of {name}"), SOON, async || {
            let queues = self.proxy.api("/queues").await;
            queues["data"]["results"].as_array()?.iter().find(|queue| queue["node"] == address).cloned()
        })
        .await
    }

    async fn wait_until_applied(&self, name: &str, last_body: &str) {
        eventually(format!("{name} to apply {last_body:?}"), SOON, async || {
            (self.nodes[name].state().applied.last()? == last_body).then_some(())
        })
        .await;
    }

    async fn backlog_arrives_once_and_in_order(&self) {
        self.wait_until_applied("behind", "third").await;

        for (name, node) in &self.nodes {
            let expected: &[&str] = if name == "behind" { &BACKLOG } else { &[] };
            assert_eq!(node.state().applied, expected, "{name}");
        }
    }

    /// No client has read anything yet, so only a stored probe can name an item from before the backlog.
    async fn returning_node_is_probed(&self) {
        eventually("a probe of an old item", SOON, async || {
            let state = self.nodes["behind"].state();
            state.read_ids.iter().any(|id| state.items[id] != "third").then_some(())
        })
        .await;
    }

    async fn key_gets_the_first_response(&self) {
        let repeat = ask("POST", "/items").header("Idempotency-Key", "order-2").body("new");
        let response = repeat.of(self.proxy.addr).await;

        assert_eq!(response.status, 201, "{}", response.text());
        assert_eq!(response.header("idempotency-replayed"), Some("true"));
        assert_eq!(response.header("location"), Some(self.told.new_item.as_str()));
    }

    /// A node accepts these writes only with its own id and its own cookie.
    async fn ids_and_cookies_reach_each_node_as_its_own(&self) {
        let Told { old_item, keyed_item, new_item, cookie } = &self.told;

        for (path, body) in [(old_item, "a"), (keyed_item, "b"), (new_item, "c")] {
            let mut write = ask("PUT", path).body(body);
            if let Some(cookie) = cookie {
                write = write.header("Cookie", cookie);
            }
            assert_eq!(write.of(self.proxy.addr).await.status, 200, "{path}");
            assert_eq!(self.proxy.get(path).await.json(), body);
        }

        for name in COMPLETE_NODES {
            self.wait_until_applied(name, "c").await;
            let mut bodies: Vec<String> = self.nodes[name].state().items.into_values().collect();
            bodies.sort();
            assert_eq!(bodies, ["a", "b", "c"], "{name}");
        }
    }

    async fn findings_stay(&self) {
        for (name, reason, row) in [("differs", "status", 4), ("refuses", "dead-letter", 5)] {
            let sync = &self.queue(name).await["sync"];
            assert_eq!(sync["state"], "out-of-sync", "{name}: {sync}");
            assert_eq!(sync["reason"], reason, "{name}: {sync}");
            assert_eq!(sync["sequence"], self.sequence(row), "{name}: {sync}");
        }
    }

    /// Only a node in sync has no field `sync`.
    async fn clone_and_declaration_still_count(&self) {
        for name in ["cloned", "declared"] {
            eventually(format!("{name} to be in sync"), SOON, async || {
                self.queue(name).await["sync"].is_null().then_some(())
            })
            .await;
        }

        let late = self.queue("late").await;
        assert!(!late["sync"].is_null(), "nobody has vouched for this node: {late}");
    }

    async fn dead_letter_is_there(&self) {
        let letters = self.proxy.results("/dead-letters").await;
        let [letter] = &letters[..] else { panic!("not one dead letter: {letters:?}") };

        assert_eq!(letter["node"], self.nodes["refuses"].addr.to_string());
        assert_eq!(letter["sequence"], self.sequence(5));
        assert_eq!(letter["path"], self.told.old_item);
        assert_eq!(letter["status"], 500);
    }

    async fn absent_node_is_remembered(&self) {
        let absent_nodes = self.proxy.results("/absent-nodes").await;
        let [absent] = &absent_nodes[..] else { panic!("not one absent node: {absent_nodes:?}") };

        assert_eq!(absent["name"], "absent");
        assert_eq!(absent["first_missed"], self.sequence(6));
        if !self.is_primary_mode {
            return;
        }

        let table = get(self.proxy.api, "/nodes/127.6.0.1/9105/translations").await.text();
        assert_eq!(table.lines().count(), 3, "two ids and a cookie: {table}");
        for id in self.nodes["absent"].state().items.keys() {
            assert!(table.contains(id), "{id} is not in {table}");
        }
    }
}

async fn opens_whole(mode: &str, store: &str) {
    let upgraded = Upgraded::start(mode, store).await;

    assert_eq!(upgraded.queue("behind").await["pending"], BACKLOG.len());
    upgraded.key_gets_the_first_response().await;
    upgraded.absent_node_is_remembered().await;
    upgraded.dead_letter_is_there().await;

    upgraded.nodes["behind"].start(upgraded.is_primary_mode).await;
    upgraded.backlog_arrives_once_and_in_order().await;
    upgraded.returning_node_is_probed().await;
    upgraded.clone_and_declaration_still_count().await;
    upgraded.ids_and_cookies_reach_each_node_as_its_own().await;
    upgraded.findings_stay().await;

    let applied = upgraded.nodes["behind"].state().applied;
    assert_eq!(applied, [BACKLOG, ["a", "b", "c"]].concat(), "nothing came a second time");
    assert_ne!(upgraded.queue("behind").await["state"], "out-of-sync");
}

#[tokio::test]
async fn broadcast_log_in_files_opens_whole() {
    opens_whole("broadcast", "files").await;
}

#[tokio::test]
async fn broadcast_log_in_redis_opens_whole() {
    opens_whole("broadcast", "redis").await;
}

#[tokio::test]
async fn primary_log_in_files_opens_whole() {
    opens_whole("primary", "files").await;
}

#[tokio::test]
async fn primary_log_in_redis_opens_whole() {
    opens_whole("primary", "redis").await;
}
