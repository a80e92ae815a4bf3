//! The high-level API, for programs that do the work in-process: a node runs a handler for each id that it
//! holds, and receives that id's messages.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let lock = gone::lock::dial("redis://127.0.0.1:6379")?;
//! let gone = gone::Gone::new("tcp://127.0.0.1:0", lock).await?;
//! let running = gone.run_one("nightly-report", |mut runner| async move {
//!     // On one node at a time. Pass `runner.token` with every write.
//!     while let Some(message) = runner.data.recv().await {
//!         println!("{} bytes", message.len());
//!     }
//! })?;
//! gone.send_data("nightly-report", "now").await?;
//! running.stop().await;
//! # Ok(())
//! # }
//! ```

use std::collections::{HashSet, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinHandle;

use crate::keeper::{self, Keeper, KeeperError, Options, Stopper};
use crate::lease::Timing;
use crate::lock::Lock;
use crate::message::stdin::Form;
use crate::message::{
    Delivered, Delivery, Encryption, HolderLimits, InLock, Inbox, InboxOptions, LinkUpError, Outbox,
    OutboxOptions, SendError, SendOptions, Turn,
};

/// Minimum time to hold a lease, so that handlers that return immediately do not make it flap between nodes.
const MIN_HOLD_TIME: Duration = Duration::from_secs(1);
/// Timeout for the acknowledgement of a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Lease timing: expiry, renewal interval and grace period.
    pub timing: Timing,
    /// The key that all nodes share, or plain text.
    pub encryption: Encryption,
    /// `tcp://HOST:PORT` at which the others reach this node; `None` for the address that was bound.
    pub advertise: Option<String>,
    /// Limits for messages, for each id.
    pub limits: HolderLimits,
    /// Acquire a lease immediately if the store has no record of the id. For demos and tests.
    pub fresh: bool,
}

impl Settings {
    /// An expiry of 30 s and the default limits.
    pub fn new(encryption: Encryption) -> Self {
        let timing = Timing::of(Duration::from_secs(30));
        Self { timing, encryption, advertise: None, limits: HolderLimits::default(), fresh: false }
    }
}

/// Why [`Gone::run_one`] failed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// This node runs it already.
    #[error("{0} is already running on this node: stop it first")]
    Twice(String),
    /// The id or the timing is invalid.
    #[error(transparent)]
    Keeper(#[from] KeeperError),
}

/// A node that contends for leases and exchanges messages. When dropped, it accepts no more messages; its
/// handlers run until their [`Running`] ends.
#[derive(Debug)]
pub struct Gone {
    lock: Arc<dyn Lock>,
    inbox: Arc<Inbox>,
    outbox: Outbox,
    settings: Settings,
    ids: Arc<Mutex<HashSet<String>>>,
}

impl Gone {
    /// A node that listens for messages at `listen` (`tcp://IP:PORT`, port 0 for a free one), neither
    /// encrypted nor authenticated, with an expiry of 30 s. Use [`Gone::with`] for other settings.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn new(listen: &str, lock: Arc<dyn Lock>) -> Result<Self, LinkUpError> {
        Self::with(listen, lock, Settings::new(Encryption::PlainText)).await
    }

    /// A node with these settings.
    ///
    /// # Errors
    /// When the address cannot be bound, or the settings contradict each other.
    pub async fn with(listen: &str, lock: Arc<dyn Lock>, settings: Settings) -> Result<Self, LinkUpError> {
        let inbox = Inbox::listen(InboxOptions {
            listen: listen.to_owned(),
            encryption: settings.encryption.clone(),
            limits: settings.limits,
            compat: false,
        });
        let inbox = Arc::new(inbox.await?);
        let mut options = OutboxOptions::new(settings.encryption.clone());
        options.max_message = settings.limits.max_message;
        options.window_bytes = options.window_bytes.max(options.max_message);
        let outbox = Outbox::new(options, InLock { lock: Arc::clone(&lock), compat: false })?;
        Ok(Self { lock, inbox, outbox, settings, ids: Arc::default() })
    }

    /// The address at which the other nodes reach this one.
    pub fn address(&self) -> &str {
        self.settings.advertise.as_deref().unwrap_or(self.inbox.endpoint())
    }

    /// Contends for `id`, and runs `handler` on this node whenever it holds the lease. When the handler ends, the node
    /// releases the lease and contends for it again.
    ///
    /// [`Runner::exit`] tells the handler to end. At the deadline, its future is dropped, which works only at
    /// an await point. If the work can block or spawn other work, check [`Runner::extend`] before each
    /// effect, pass the token along, or use gone-runner, which kills a process.
    ///
    /// # Errors
    /// [`RunError`].
    pub fn run_one<F, W>(&self, id: &str, mut handler: F) -> Result<Running, RunError>
    where
        F: FnMut(Runner) -> W + Send + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        if !lock(&self.ids).insert(id.to_owned()) {
            return Err(RunError::Twice(id.to_owned()));
        }
        let entry = RunningId { ids: Arc::clone(&self.ids), id: id.to_owned() };
        let options = Options {
            timing: self.settings.timing,
            address: self.address().to_owned(),
            fresh: self.settings.fresh,
            compat: false,
        };
        let handle = Keeper::new(Arc::clone(&self.lock), id, options)?.start()?;
        let stopper = handle.stopper();
        let inbox = Arc::clone(&self.inbox);
        let task = tokio::spawn(async move {
            let id: Arc<str> = entry.id.as_str().into();
            let work = |lease: keeper::Turn| {
                let begun = Instant::now();
                let runner = Runner::new(&inbox, Arc::clone(&id), lease.clone());
                let handled = handler(runner);
                async move {
                    handled.await;
                    let rest = MIN_HOLD_TIME.saturating_sub(begun.elapsed());
                    tokio::select! {
                        () = tokio::time::sleep(rest) => {}
                        () = lease.stopping() => {}
                    }
                }
            };
            handle.run_while_held(work).await;
            drop(entry);
        });
        Ok(Running { stopper, task: Some(task) })
    }

    /// Sends a message to the holder of `id`, and waits up to 10 s until its handler has accepted it.
    /// Messages from this node to one id arrive in the order of the calls.
    ///
    /// # Errors
    /// [`SendError`]; it says whether the message may have been delivered.
    pub async fn send_data(&self, id: &str, data: impl Into<Bytes>) -> Result<Delivered, SendError> {
        self.send_with(
            id,
            data,
            SendOptions { timeout: Some(SEND_TIMEOUT), only_absence: false, wait: false },
        )
        .await
    }

    /// Sends a message with custom options, for example to wait out a failover.
    ///
    /// # Errors
    /// [`SendError`].
    pub async fn send_with(
        &self,
        id: &str,
        data: impl Into<Bytes>,
        options: SendOptions,
    ) -> Result<Delivered, SendError> {
        self.outbox.send_data(id, data, options).await
    }
}

fn lock(ids: &Mutex<HashSet<String>>) -> MutexGuard<'_, HashSet<String>> {
    ids.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An id that runs on this node, until dropped.
#[derive(Debug)]
struct RunningId {
    ids: Arc<Mutex<HashSet<String>>>,
    id: String,
}

impl Drop for RunningId {
    fn drop(&mut self) {
        lock(&self.ids).remove(&self.id);
    }
}

/// An id that this node contends for. When dropped, the handler is dropped too, and the lease released.
#[derive(Debug)]
pub struct Running {
    stopper: Stopper,
    task: Option<JoinHandle<()>>,
}

impl Running {
    /// Whether contending has ended, for example because others use this id with a different expiry.
    pub fn is_over(&self) -> bool {
        self.task.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Tells the handler to end, waits for it up to its deadline, and releases the lease: another node takes
    /// over immediately.
    pub async fn stop(mut self) {
        self.stopper.stop();
        if let Some(task) = self.task.take() {
            // The task ends on its own, or with the runtime.
            let _ = task.await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Passed to the handler each time this node gets the lease.
#[derive(Debug)]
pub struct Runner {
    /// The id of the lease.
    pub id: Arc<str>,
    /// The fencing token. Every later holder has a greater one.
    pub token: u64,
    /// The messages for this id.
    pub data: Data,
    /// Tells the handler when to end.
    pub exit: Exit,
}

/// The lease is lost, or about to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lease is lost: stop now, another node may take over")]
pub struct Lost;

impl Runner {
    fn new(inbox: &Inbox, id: Arc<str>, lease: keeper::Turn) -> Self {
        let (token, checked) = (lease.token, lease.clone());
        let messages = inbox.begin(&id, token, Form::Frames, Arc::new(move || checked.is_held()));
        Self { id, token, data: Data { messages, fetched: VecDeque::new(), given: 0 }, exit: Exit(lease) }
    }

    /// Checks that the lease is held at this moment. It is renewed in the background, so this is only needed before an
    /// effect that must not happen twice.
    ///
    /// # Errors
    /// [`Lost`].
    pub fn extend(&self) -> Result<(), Lost> {
        if self.exit.0.is_held() { Ok(()) } else { Err(Lost) }
    }
}

/// Tells a handler when to end.
#[derive(Clone, Debug)]
pub struct Exit(keeper::Turn);

impl Exit {
    /// Resolves when the handler must end: the lease was given up or is running out.
    pub async fn wait(&self) {
        self.0.stopping().await;
    }
}

/// The messages for an id while this node holds it, in the order of each sender.
#[derive(Debug)]
pub struct Data {
    messages: Turn,
    fetched: VecDeque<Delivery>,
    /// The number of the last message that was returned.
    given: u64,
}

impl Data {
    /// The next message; `None` when this node no longer holds the id. Acknowledges all earlier messages to
    /// their senders. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        self.recv_delivery().await.map(|delivery| delivery.data)
    }

    /// Like [`Data::recv`], with the sender.
    pub async fn recv_delivery(&mut self) -> Option<Delivery> {
        self.acknowledge();
        if self.fetched.is_empty() {
            let mut fetched = Vec::new();
            if !self.messages.recv(&mut fetched).await {
                return None;
            }
            self.fetched.extend(fetched);
        }
        let delivery = self.fetched.pop_front()?;
        self.given = delivery.n;
        Some(delivery)
    }

    /// Acknowledges all messages that were returned so far, if the lease is still held.
    pub fn acknowledge(&self) {
        if self.given > 0 {
            // Only what was returned is ever acknowledged.
            let _ = self.messages.acknowledge(self.given);
        }
    }
}
