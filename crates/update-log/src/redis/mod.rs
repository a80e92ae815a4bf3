//! The engine that keeps the log in Redis, for any number of processes.
//!
//! Every change is an operation of one script, which executes each process's numbered batches once, in order,
//! and whole. `docs/design/shared-log.md` has the invariants and the keys.

mod admin_requests;
mod apply;
mod batching;
mod cells;
mod claimed_node;
mod connection;
mod core;
mod dead_letter_index;
mod deliver;
mod driver;
mod engine;
mod maintenance;
mod notifications;
mod op;
mod options;
mod progress_rows;
mod queries;
mod read;
mod scripts;
mod shared;
mod spooled_body;
mod view;

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use common::node::NodeId;
use common::queue::Sequence;
use rand::RngExt;
use tokio::sync::{mpsc, oneshot, watch};

pub use options::{Durability, RedisLogOptions, RedisOpenError};
pub use shared::SharedText;

use self::op::{OnResult, Op, PendingAppend, number};
use self::shared::Inner;
use crate::disk::{Disk, RealDisk};
use crate::format::encode::{self, Parts};
use crate::{AppendError, Appended, Lease, LogError, NewWrite, WriteBody};

/// Capacity of the driver's queue; callers wait when it is full.
const WAITING: usize = 1024;

/// A log in Redis, shared by any number of processes.
pub struct RedisLog {
    inner: Arc<Inner>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Progress of a node, as known to a process that does not deliver to it.
#[derive(Debug, Clone, Copy)]
pub struct NodePosition {
    /// The first write that may still be pending for it.
    pub low: Sequence,
    /// Whether it has no pending write.
    pub caught_up: bool,
    /// When this process first learned of that write; `None` when that is not known.
    pub known_since: Option<Instant>,
    /// When it was received, in milliseconds since the Unix epoch, if that is known.
    pub received_ms: Option<u64>,
}

/// Why the shared text could not be changed.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    /// Another process changed it first; holds the current version.
    #[error("another process changed it first: it is now at version {0}")]
    Changed(u64),
    /// The engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl fmt::Debug for RedisLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisLog({})", self.inner.options.address())
    }
}

impl Drop for RedisLog {
    fn drop(&mut self) {
        self.inner.stop.send_replace(true);
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // A panic of the driver has already been reported.
            let _ = thread.join();
        }
    }
}

impl RedisLog {
    /// Opens or creates the log. Blocks for up to `options.timeout` while waiting for Redis.
    ///
    /// # Errors
    /// [`RedisOpenError`]: Redis is unreachable, may lose acknowledged writes, or has a log in a newer
    /// format.
    pub fn open(options: RedisLogOptions, lease: Arc<dyn Lease>) -> Result<Arc<Self>, RedisOpenError> {
        redis_link::check(&options.url)?;
        let spool = |source| RedisOpenError::Spool { path: options.spool_dir.clone(), source };
        daemon::private::create_dir(&options.spool_dir).map_err(spool)?;
        daemon::private::restrict(&options.spool_dir, |name| name == spooled_body::FOLDER);
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&options.spool_dir));
        disk.make_folder(spooled_body::FOLDER).map_err(spool)?;
        for left in disk.list(spooled_body::FOLDER).map_err(spool)? {
            disk.remove(&format!("{}/{left}", spooled_body::FOLDER)).map_err(spool)?;
        }
        let runtime = threads::local_runtime().map_err(spool)?;
        let (commands, waiting) = mpsc::channel(WAITING);
        let (ready, opened) = std::sync::mpsc::channel();
        let handle = runtime.handle().clone();
        let instance = format!("{}@{}", random(), options.url.db);
        let inner = Arc::new(Inner::new(options, lease, instance, commands, disk, handle));
        let driver = driver::Driver::new(inner.clone(), waiting);
        let run = move || {
            runtime.block_on(async move {
                let (report, result) = oneshot::channel();
                let forwarding = async move { drop(ready.send(result.await)) };
                tokio::join!(driver.run(report), forwarding);
            });
        };
        let spawned = threads::spawn("update-log", run);
        let source = |source| RedisOpenError::Spool { path: inner.options.spool_dir.clone(), source };
        let thread = Mutex::new(Some(spawned.map_err(source)?));
        let log = Arc::new(Self { inner, thread });
        match opened.recv() {
            Ok(Ok(Ok(()))) => Ok(log),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) | Err(_) => {
                Err(connection::unavailable(&log.inner.options, "the log's thread has exited".into()))
            }
        }
    }

    /// Why the log cannot be written now; `None` while it can.
    pub fn outage(&self) -> watch::Receiver<Option<String>> {
        self.inner.outage.subscribe()
    }

    /// A node's progress; `None` if it is not subscribed.
    pub fn position(&self, node: &NodeId) -> Option<NodePosition> {
        let core = self.inner.core();
        let row = core.nodes.get(node)?;
        let low = row.cursor.low();
        let caught_up = row.parked || low >= *self.inner.tail.borrow();
        Some(NodePosition { low, caught_up, known_since: core.arrival(low.0), received_ms: row.oldest_ms })
    }

    /// Re-reads the queues, including all that this process has recorded so far:
    /// [`queue`](crate::UpdateLog::queue) may otherwise lag briefly. Returns at once while the log is
    /// unavailable.
    pub async fn refresh(&self) {
        let (notify, refreshed) = oneshot::channel();
        {
            let mut core = self.inner.core();
            if core.claims_to_reload.is_none() {
                return;
            }
            core.view_waiters.push(notify);
            core.flush_records(self.inner.options.outcome_delay);
        }
        self.inner.wake.notify_one();
        // The sender is dropped when it is done.
        let _ = refreshed.await;
    }

    /// The text that processes share alongside the log, used for the node list. Follows other processes'
    /// changes within moments.
    pub fn shared(&self) -> watch::Receiver<SharedText> {
        self.inner.text.subscribe()
    }

    /// Compare-and-set: replaces the shared text if its version is `expected`, and returns the new version.
    /// Durable when it resolves.
    ///
    /// # Errors
    /// [`ShareError::Changed`] if the version differs.
    pub async fn share(&self, expected: u64, text: &[u8]) -> Result<u64, ShareError> {
        let fields = self.execute("share", vec![number(expected), text.to_vec()]).await?;
        let version = fields.get(1).and_then(|text| text.parse().ok());
        let version: u64 = version.ok_or_else(|| self.inner.unexpected_answer(&fields))?;
        match fields[0].as_str() {
            "ok" => {
                let now = SharedText { version, text: text.into() };
                self.inner.text.send_if_modified(|known| {
                    let newer = known.version < version;
                    if newer {
                        *known = now;
                    }
                    newer
                });
                Ok(version)
            }
            _ => Err(ShareError::Changed(version)),
        }
    }

    /// The pending bytes of each node, read from Redis; [`queue`](crate::UpdateLog::queue) may lag briefly.
    ///
    /// # Errors
    /// [`LogError`]
    pub async fn waiting(&self) -> Result<HashMap<NodeId, u64>, LogError> {
        self.reading(|inner| async move { view::waiting(&inner).await }).await
    }

    /// Sends an operation to the driver, and waits for the fields of its result.
    async fn execute(&self, kind: &'static str, args: Vec<Vec<u8>>) -> Result<Vec<String>, LogError> {
        let (op, result) = Op::with_reply(kind, args);
        self.inner.commands.send(op).await.map_err(|_| LogError::Closed)?;
        let fields = result.await.map_err(|_| LogError::Closed)??;
        if fields.is_empty() { Err(self.inner.unexpected_answer(fields)) } else { Ok(fields) }
    }

    /// Like [`Self::execute`], but turns a stale claim or an unknown node into an error.
    async fn done(
        &self,
        node: &NodeId,
        kind: &'static str,
        args: Vec<Vec<u8>>,
    ) -> Result<Vec<String>, LogError> {
        let fields = self.execute(kind, args).await?;
        match fields[0].as_str() {
            "stale" => Err(LogError::Stale(node.clone())),
            "gone" => Err(LogError::Node(node.clone())),
            _ => Ok(fields),
        }
    }

    /// Runs a read on the engine's own runtime, where the connections live.
    async fn reading<T, F>(&self, read: impl FnOnce(Arc<Inner>) -> F) -> Result<T, LogError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, LogError>> + Send + 'static,
    {
        let future = read(self.inner.clone());
        self.inner.handle.spawn(future).await.map_err(|_| LogError::Closed)?
    }

    async fn append_write(&self, write: NewWrite) -> Result<Appended, AppendError> {
        let outage = self.inner.outage.borrow().is_some();
        let encoded = encode::encode_append(&Parts::from(&write)).ok_or_else(|| {
            let what = "the write is too large for a record".to_owned();
            AppendError::Log(LogError::Answer { log: self.inner.options.address(), what })
        })?;
        let op = append_op(write, encoded);
        let (reply, answer) = oneshot::channel();
        let op = op(reply);
        if outage && self.inner.commands.capacity() == 0 {
            return Err(AppendError::Log(self.inner.outage_error()));
        }
        self.inner.commands.send(op).await.map_err(|_| AppendError::Log(LogError::Closed))?;
        answer.await.map_err(|_| AppendError::Log(LogError::Closed))?
    }
}

fn flag(set: bool) -> Vec<u8> {
    vec![b'0' + u8::from(set)]
}

fn append_op(
    write: NewWrite,
    encoded: Vec<u8>,
) -> impl FnOnce(oneshot::Sender<Result<Appended, AppendError>>) -> Op {
    let spooled = match &write.body {
        WriteBody::Spooled(spooled) => Some(spooled),
        WriteBody::Memory(_) => None,
    };
    let name = spooled.and_then(|spooled| spooled.path.file_name()?.to_str()).unwrap_or_default();
    let flags = u64::from(write.method == http::Method::DELETE)
        + 2 * u64::from(write.key.is_some())
        + 4 * u64::from(spooled.is_some());
    let size = encoded.len() as u64 + spooled.map_or(0, |spooled| spooled.len);
    let key = |part: fn(&crate::ClientKey) -> crate::Digest| {
        write.key.as_ref().map_or_else(Vec::new, |key| part(key).to_vec())
    };
    let args = vec![
        number(flags),
        number(write.received_ms),
        number(size),
        key(|key| key.scope),
        key(|key| key.body),
        key(|key| key.legacy_body.unwrap_or(key.body)),
        name.as_bytes().to_vec(),
        encoded,
    ];
    move |reply| {
        let append = PendingAppend { write, size, reply: Some(reply) };
        Op { kind: "append", args, then: OnResult::Append(Box::new(append)) }
    }
}

/// 128 random bits, as text.
fn random() -> String {
    format!("{:032x}", rand::rng().random::<u128>())
}
