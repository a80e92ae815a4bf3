//! Processes on one log in Redis.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use testkit::{FaultLink, RedisServer, Share, TempDir};
use update_log::roles::*;
use update_log::{FailedAttempt, RedisLog, RedisLogOptions};

use super::{LIMIT, Tokens};

/// The database of a test's log: in the shared Redis, or in the test's own.
pub(crate) trait Database {
    fn addr(&self) -> SocketAddr;
    fn number(&self) -> &str;

    /// The log's URL for a client that connects through `addr`. Channels span databases, so each log has its
    /// own name.
    fn log_url(&self, addr: SocketAddr) -> String {
        format!("redis://{addr}/{0}?stream=log-{0}", self.number())
    }

    /// The full name of a key of the log.
    fn key(&self, rest: &str) -> String {
        format!("{{muster:log-{}}}:{rest}", self.number())
    }
}

impl Database for Share {
    fn addr(&self) -> SocketAddr {
        self.addr()
    }

    fn number(&self) -> &str {
        self.prefix()
    }
}

impl Database for RedisServer {
    fn addr(&self) -> SocketAddr {
        self.addr()
    }

    fn number(&self) -> &str {
        "0"
    }
}

/// One process: its link to Redis, its leases and its log.
pub(crate) struct Proxy {
    pub(crate) link: FaultLink,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) log: Arc<RedisLog>,
    _dir: TempDir,
}

impl Proxy {
    pub(crate) fn new(server: &impl Database) -> Self {
        Self::with(server, |_| {})
    }

    /// Tolerates a busy machine. For tests in which no reply is lost; a cut link is still noticed at once.
    pub(crate) fn with_long_timeouts(server: &impl Database) -> Self {
        Self::with(server, Self::set_long_timeouts)
    }

    /// Waits long for answers.
    pub(crate) fn set_long_timeouts(options: &mut RedisLogOptions) {
        (options.timeout, options.reconnect_timeout) = (LIMIT, LIMIT);
    }

    pub(crate) fn with(server: &impl Database, change: impl FnOnce(&mut RedisLogOptions)) -> Self {
        let (link, dir, tokens) = (FaultLink::to(server.addr()), TempDir::new(), Arc::new(Tokens::default()));
        let mut options = RedisLogOptions {
            timeout: Duration::from_millis(700),
            reconnect_timeout: Duration::from_millis(500),
            ..RedisLogOptions::new(&server.log_url(link.addr()), dir.join("spool")).unwrap()
        };
        change(&mut options);
        let log = RedisLog::open(options, tokens.clone()).unwrap();
        Self { link, tokens, log, _dir: dir }
    }

    pub(crate) async fn claim(&self, node: &NodeId, token: u64) {
        self.tokens.set(node, Some(token));
        self.log.claim(node).await.unwrap();
    }
}

pub(crate) async fn redis(server: &impl Database) -> redis::aio::MultiplexedConnection {
    let client = redis::Client::open(format!("redis://{}/{}", server.addr(), server.number())).unwrap();
    client.get_multiplexed_async_connection().await.unwrap()
}

pub(crate) async fn ask<T: redis::FromRedisValue>(server: &impl Database, words: &[&str]) -> T {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]);
    command.query_async(&mut redis(server).await).await.unwrap()
}

pub(crate) fn failure(attempt: u32) -> FailedAttempt {
    FailedAttempt { attempt, failures: attempt, status: 503, error: "no".into(), answer: None }
}
