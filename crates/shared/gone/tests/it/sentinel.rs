//! A lease counts only on the master that most Sentinels name.

use std::time::Duration;

use gone::lease::rules::{Contender, Reply, Request};
use gone::lock::{Id, Session, dial};
use redis::aio::MultiplexedConnection;
use testkit::{Process, Program, RedisServer, TempDir, eventually, free_port};

const LIMIT: Duration = Duration::from_secs(60);

struct Sentinel {
    port: u16,
    connection: MultiplexedConnection,
    process: Process,
    _folder: TempDir,
}

impl Sentinel {
    async fn watching(master: &RedisServer) -> Self {
        let folder = TempDir::new();
        let port = free_port();
        let config =
            folder.write("sentinel.conf", format!("port {port}\nbind 127.0.0.1\ndir {}\n", folder.display()));
        let process = Program::new("redis-server").arg(config.as_os_str()).arg("--sentinel").start();

        let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
        let connect = async || client.get_multiplexed_async_connection().await.ok();
        let connection = eventually("the Sentinel", LIMIT, connect).await;

        let mut sentinel = Self { port, connection, process, _folder: folder };
        sentinel.monitor(master).await;
        sentinel
    }

    async fn ask<T: redis::FromRedisValue>(&mut self, words: &[&str]) -> T {
        redis::cmd("SENTINEL").arg(words).query_async(&mut self.connection).await.unwrap()
    }

    async fn monitor(&mut self, master: &RedisServer) {
        self.ask(&["MONITOR", "jobs", "127.0.0.1", &master.addr().port().to_string(), "2"]).await
    }

    async fn switch_to(&mut self, master: &RedisServer) {
        self.ask::<()>(&["REMOVE", "jobs"]).await;
        self.monitor(master).await;
    }
}

async fn three_sentinels(master: &RedisServer) -> [Sentinel; 3] {
    [Sentinel::watching(master).await, Sentinel::watching(master).await, Sentinel::watching(master).await]
}

/// Acquires the lease through these Sentinels. Returns the session and its renewal.
async fn acquire(sentinels: &[Sentinel]) -> (Box<dyn Session>, Request) {
    let hosts: Vec<_> = sentinels.iter().map(|sentinel| format!("127.0.0.1:{}", sentinel.port)).collect();
    let lock = dial(&format!("redis://{}?sentinel=jobs", hosts.join(","))).unwrap();
    let from = Contender { owner: "a".into(), address: String::new(), expiry_ms: 600_000, compat: false };
    let id = Id::new("it").unwrap();
    let mut session = lock.open(&id, &from, LIMIT, std::sync::Arc::new(drop)).await.unwrap();

    let reply = session.ask(&Request::Acquire { observed: None, floor: 0, fresh: true }).await.unwrap();
    let Reply::Acquired { token, end_us } = reply else { panic!("{reply:?}") };
    (session, Request::Renew { token, end_us })
}

#[tokio::test]
async fn a_master_that_does_not_know_of_its_successor_renews_nothing() {
    let (master, successor) = (RedisServer::start().await, RedisServer::start().await);
    let mut sentinels = three_sentinels(&master).await;
    let (mut session, renewal) = acquire(&sentinels).await;

    sentinels[0].switch_to(&successor).await;
    assert!(matches!(session.ask(&renewal).await, Ok(Reply::Renewed { .. })));

    sentinels[1].switch_to(&successor).await;
    for request in [renewal, Request::Read] {
        let error = session.ask(&request).await.unwrap_err().to_string();
        assert!(error.contains("no majority of the 3 Sentinels"), "{error}");
    }
}

#[tokio::test]
async fn sentinels_that_the_address_leaves_out_count_too() {
    let master = RedisServer::start().await;
    let mut sentinels = three_sentinels(&master).await;
    eventually("the Sentinels to find each other", LIMIT, async || {
        (sentinels[0].ask::<Vec<redis::Value>>(&["SENTINELS", "jobs"]).await.len() == 2).then_some(())
    })
    .await;
    let (mut session, renewal) = acquire(&sentinels[..1]).await;

    sentinels[1].process.kill9();
    assert!(matches!(session.ask(&renewal).await, Ok(Reply::Renewed { .. })));

    sentinels[2].process.kill9();
    assert!(session.ask(&renewal).await.is_err());
}
