//! Sends messages to the holders of any number of ids.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use zmq_link::Link;

use crate::message::OutboxOptions;
use crate::message::error::{LinkUpError, SendError};
use crate::message::frame::{MAX_ID, SenderId};
use crate::message::lookup::Lookup;
use crate::message::send_task::{AckTicket, QueuedMessage, SendTask};
use crate::message::sender::{Delivered, SendOptions};

#[derive(Clone)]
struct SendQueue {
    capacity: Arc<Semaphore>,
    /// Unbounded, because `capacity` bounds the messages in it.
    messages: mpsc::UnboundedSender<QueuedMessage>,
}

/// Sends messages to the holder of each id, in order for each id. When dropped, it abandons all
/// unacknowledged messages.
pub struct Outbox {
    me: SenderId,
    link: Arc<Link>,
    options: OutboxOptions,
    lookup: Arc<dyn Lookup>,
    queues: Mutex<HashMap<Arc<str>, SendQueue>>,
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Receipt for a message that is being sent. Dropping it does not cancel the message.
#[derive(Debug)]
pub struct Receipt(oneshot::Receiver<Result<Delivered, SendError>>);

impl Receipt {
    /// Waits until the message is acknowledged or has failed. Cancel-safe, but must not be called again after
    /// it returned.
    ///
    /// # Errors
    /// [`SendError`].
    pub async fn settled(&mut self) -> Result<Delivered, SendError> {
        (&mut self.0).await.unwrap_or(Err(SendError::Closed))
    }
}

impl Outbox {
    /// Creates an outbox, without connecting yet.
    ///
    /// # Errors
    /// [`LinkUpError`] when the settings allow no message, or no thread can be started.
    pub fn new(options: OutboxOptions, lookup: impl Lookup) -> Result<Self, LinkUpError> {
        let OutboxOptions { window, window_bytes, max_message, .. } = options;
        if window == 0 || max_message > window_bytes || window_bytes > 1 << 30 {
            return Err(LinkUpError::Limits("the window must hold at least one message and at most 1 GiB"));
        }
        let link = Arc::new(Link::start("outbox")?);
        let me = SenderId(rand::random());
        Ok(Self { me, link, options, lookup: Arc::new(lookup), queues: Mutex::default() })
    }

    /// The id of this sender, as the child sees it.
    pub fn identity(&self) -> SenderId {
        self.me
    }

    /// Sends a message and waits until it is acknowledged.
    ///
    /// # Errors
    /// [`SendError`]; it says whether the message may have been delivered.
    pub async fn send_data(
        &self,
        id: &str,
        data: impl Into<Bytes>,
        options: SendOptions,
    ) -> Result<Delivered, SendError> {
        self.enqueue(id, data, options).await?.settled().await
    }

    /// Enqueues a message, after waiting for capacity. Messages are sent in the order of the calls, without
    /// waiting for the acknowledgement of earlier ones. A future that is dropped while it waits has sent
    /// nothing.
    ///
    /// # Errors
    /// [`SendError`] if the message cannot be sent at all.
    pub async fn enqueue(
        &self,
        id: &str,
        data: impl Into<Bytes>,
        options: SendOptions,
    ) -> Result<Receipt, SendError> {
        let (data, max): (Bytes, _) = (data.into(), self.options.max_message);
        if data.len() > max {
            return Err(SendError::TooLarge { bytes: data.len(), max });
        }
        let queue = self.queue(id)?;
        // One semaphore enforces both limits: each message costs a minimum number of bytes, which caps the
        // message count.
        let share = self.options.window_bytes.div_ceil(self.options.window);
        let cost = u32::try_from(data.len().max(share)).unwrap_or(u32::MAX);
        let waiting = queue.capacity.acquire_many_owned(cost);
        // With `only_absence`, the timeouts of earlier messages free the capacity.
        let capacity = match options.timeout.filter(|_| !options.only_absence) {
            Some(within) => tokio::time::timeout(within, waiting).await.map_err(|_| SendError::TimedOut {
                id: id.to_owned(),
                within,
                trouble: "earlier messages are still unacknowledged".into(),
                maybe_taken: false,
            })?,
            None => waiting.await,
        };
        let (ticket, outcome) = AckTicket::new(capacity.map_err(|_| SendError::Closed)?);
        queue.messages.send(QueuedMessage { data, options, ticket }).map_err(|_| SendError::Closed)?;
        Ok(Receipt(outcome))
    }

    /// The queue to an id's send task, which is started for the first message.
    fn queue(&self, id: &str) -> Result<SendQueue, SendError> {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(id) {
            return Ok(queue.clone());
        }
        if id.is_empty() || id.len() > MAX_ID || id.chars().any(char::is_control) {
            return Err(SendError::Id(id.chars().take(40).collect()));
        }
        let id: Arc<str> = id.into();
        let (messages, received) = mpsc::unbounded_channel();
        let task = SendTask::new(
            Arc::clone(&id),
            self.me,
            Arc::clone(&self.link),
            self.options.clone(),
            Arc::clone(&self.lookup),
        );
        tokio::spawn(task.run(received));
        let queue = SendQueue { capacity: Arc::new(Semaphore::new(self.options.window_bytes)), messages };
        queues.insert(id, queue.clone());
        Ok(queue)
    }
}
