//! State shared between the callers of a log in Redis and its driver.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use common::node::NodeId;
use common::queue::Sequence;
use redis::aio::MultiplexedConnection;
use redis::{FromRedisValue, RedisError, ScriptInvocation};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};

use super::core::Core;
use super::op::Op;
use super::options::RedisLogOptions;
use super::scripts::Scripts;
use crate::disk::Disk;
use crate::{Lease, LogError};

/// A versioned text that processes share alongside the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedText {
    /// 0 until it is first set; incremented by each change.
    pub version: u64,
    /// The text.
    pub text: Arc<[u8]>,
}

/// The shared state of a log in Redis.
pub(super) struct Inner {
    pub(super) options: RedisLogOptions,
    pub(super) lease: Arc<dyn Lease>,
    /// Identifies this run of this process: `RANDOM@DATABASE`.
    pub(super) instance: String,
    pub(super) scripts: Scripts,
    core: Mutex<Core>,
    pub(super) tail: watch::Sender<Sequence>,
    pub(super) claims: watch::Sender<u64>,
    pub(super) text: watch::Sender<SharedText>,
    pub(super) commands: mpsc::Sender<Op>,
    pub(super) wake: Notify,
    pub(super) stop: watch::Sender<bool>,
    /// Why the log is unavailable; `None` while it can be used.
    pub(super) outage: watch::Sender<Option<String>>,
    /// The connection for reads; the driver's is for writes.
    bulk: tokio::sync::Mutex<Option<MultiplexedConnection>>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) handle: Handle,
}

impl Inner {
    pub(super) fn new(
        options: RedisLogOptions,
        lease: Arc<dyn Lease>,
        instance: String,
        commands: mpsc::Sender<Op>,
        disk: Arc<dyn Disk>,
        handle: Handle,
    ) -> Self {
        Self {
            core: Mutex::new(Core::new(options.cache_bytes)),
            options,
            lease,
            instance,
            scripts: Scripts::new(),
            tail: watch::Sender::new(Sequence::FIRST),
            claims: watch::Sender::new(0),
            text: watch::Sender::default(),
            commands,
            wake: Notify::new(),
            stop: watch::Sender::new(false),
            outage: watch::Sender::new(Some("not connected yet".into())),
            bulk: tokio::sync::Mutex::new(None),
            disk,
            handle,
        }
    }

    /// The state in memory. Held briefly, and never across I/O.
    pub(super) fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Readers may see everything before `next`.
    pub(super) fn advance(&self, next: u64) {
        self.core().arrived(next);
        self.tail.send_if_modified(|tail| {
            let newer = tail.0 < next;
            tail.0 = tail.0.max(next);
            newer
        });
    }

    /// Queues a record to be written; at once if `urgent`.
    pub(super) fn record(&self, op: Op, urgent: bool) {
        let mut core = self.core();
        core.queued_records.push_back(op);
        let first = core.records_since.is_none();
        let now = Instant::now();
        core.records_since = Some(match core.records_since {
            _ if urgent => now.checked_sub(self.options.outcome_delay).unwrap_or(now),
            Some(since) => since,
            None => now,
        });
        drop(core);
        if urgent || first {
            self.wake.notify_one();
        }
    }

    /// This process has lost the claim with this token, and no longer delivers to the node.
    pub(super) fn lose_claim(&self, node: &NodeId, token: u64) {
        let mut core = self.core();
        // The refused operation may be from an earlier lease than the one that is held now.
        if core.claimed_nodes.get(node).is_some_and(|claimed_node| claimed_node.token == token) {
            core.claimed_nodes.remove(node);
            drop(core);
            tracing::warn!(log = %self.options.address(), %node, "no longer delivering to this node: another process took over, or the node was removed");
            self.claims.send_modify(|changes| *changes += 1);
        }
    }

    /// The error for callers while the log is unavailable.
    pub(super) fn outage_error(&self) -> LogError {
        let what = self.outage.borrow().clone().unwrap_or_else(|| "the connection broke".into());
        LogError::Unavailable { log: self.options.address(), what }
    }

    /// A connection for reading, opened on first use.
    pub(super) async fn bulk(&self) -> Result<MultiplexedConnection, LogError> {
        let mut bulk = self.bulk.lock().await;
        if let Some(connection) = &*bulk {
            return Ok(connection.clone());
        }
        if self.outage.borrow().is_some() {
            return Err(self.outage_error());
        }
        let dialed = redis_link::dial(&self.options.url, self.options.timeout, |_| {}).await;
        let connection = dialed.map_err(|error| self.read_error(&error.to_string()))?;
        *bulk = Some(connection.clone());
        Ok(connection)
    }

    /// Drops the read connection; the next reader opens a new one.
    pub(super) async fn drop_bulk(&self) {
        *self.bulk.lock().await = None;
    }

    fn read_error(&self, what: &str) -> LogError {
        LogError::Unavailable { log: self.options.address(), what: what.chars().take(300).collect() }
    }

    /// Runs a script that only reads.
    pub(super) async fn ask<T: FromRedisValue>(&self, call: &ScriptInvocation<'_>) -> Result<T, LogError> {
        let mut tried = false;
        loop {
            let mut connection = self.bulk().await?;
            match call.invoke_async(&mut connection).await {
                Ok(answer) => return Ok(answer),
                Err(error) => self.reads_again(&error, &mut tried).await?,
            }
        }
    }

    /// Runs a command that only reads, or that can be repeated.
    pub(super) async fn query<T: FromRedisValue>(&self, command: &redis::Cmd) -> Result<T, LogError> {
        let mut tried = false;
        loop {
            let mut connection = self.bulk().await?;
            match command.query_async(&mut connection).await {
                Ok(answer) => return Ok(answer),
                Err(error) => self.reads_again(&error, &mut tried).await?,
            }
        }
    }

    /// After a failed read: `Ok` to retry, once, if the connection had gone stale.
    pub(super) async fn reads_again(&self, error: &RedisError, tried: &mut bool) -> Result<(), LogError> {
        self.drop_bulk().await;
        if std::mem::replace(tried, true) || !error.is_io_error() || error.is_timeout() {
            return Err(self.read_error(&error.to_string()));
        }
        Ok(())
    }

    /// The local path of a spooled body.
    pub(super) fn body_path(&self, name: &str) -> PathBuf {
        self.disk.path(&format!("bodies/{name}"))
    }

    /// The error for an unexpected reply.
    pub(super) fn unexpected_answer(&self, what: impl std::fmt::Debug) -> LogError {
        let what = format!("{what:?}").chars().take(200).collect();
        LogError::Answer { log: self.options.address(), what }
    }
}
