//! A client of the local cluster-node's `--app` endpoint, for programs that do not run their own
//! [`Manager`](crate::Manager). It resumes after the node restarts.
//!
//! ```no_run
//! # async fn example() -> Result<(), cluster::app::AppError> {
//! use cluster::{Event, Target, app::App};
//!
//! let mut app = App::connect("ipc:///run/cluster-node/app.sock", 2000).await?;
//! let answer = app.sender().send(Target::Cluster, "hello, all of you").await?;
//! println!("{:?}", answer.await?);
//! while let Some(event) = app.next().await {
//!     if let Event::Message(message) = event {
//!         println!("{}: {:?}", message.node, message.payload);
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! `docs/reference/cluster-node-app.md` describes the frames.

mod frames;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use zmq_link::LinkError;

use crate::event::{Event, Payload, Receipt, Target};
use crate::settings::LARGEST_MESSAGE;
use task::{Sending, Task};

/// Capacity of the queue of outgoing messages to the client's task.
const WAITING: usize = 256;
/// Credit for read events is returned at least this often, so that the node sees a slow program make
/// progress.
const CREDIT_INTERVAL: Duration = Duration::from_millis(50);

/// Errors of a client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppError {
    /// A ZeroMQ or system error.
    #[error("{0}")]
    Link(Arc<str>),
    /// The node refused the request, for this reason.
    #[error("the node refused the request: {0}")]
    Refused(Arc<str>),
    /// The client was dropped.
    #[error("the client was closed")]
    Closed,
}

impl From<LinkError> for AppError {
    fn from(error: LinkError) -> Self {
        Self::Link(error.to_string().into())
    }
}

/// A program's connection to its node.
#[derive(Debug)]
pub struct App {
    sender: Sender,
    /// Received events, each with the credit that it used.
    events: mpsc::UnboundedReceiver<(Event, u64)>,
    credit: u64,
    /// Credit of events that were read and not yet reported to the task.
    read: u64,
    read_events: mpsc::UnboundedSender<u64>,
    /// When they were last reported.
    reported_at: Instant,
}

impl App {
    /// Connects and waits for the node's welcome, however long the node takes to start. `credit` limits the
    /// events that are in flight or unread; pass 0 for an application that only sends.
    ///
    /// # Errors
    ///
    /// When the endpoint is invalid, or the node refuses because it has reached its limit of applications.
    pub async fn connect(endpoint: &str, credit: u64) -> Result<Self, AppError> {
        let (sender, sending) = mpsc::channel(WAITING);
        let (read_events, read_counts) = mpsc::unbounded_channel();
        let (event_sender, events) = mpsc::unbounded_channel();
        let (ready, welcomed) = oneshot::channel();
        let task = Task::open(endpoint, credit, event_sender).await?;
        tokio::spawn(task.run(sending, read_counts, ready));
        welcomed.await.unwrap_or(Err(AppError::Closed))?;
        Ok(Self { sender: Sender(sender), events, credit, read: 0, read_events, reported_at: Instant::now() })
    }

    /// The next event, as in [`Manager::events`](crate::Manager::events), starting with the messages that have
    /// waited for a reader. An [`Event::Gap`] of 0 means that the node was killed and an unknown number of events was
    /// lost. Safe to cancel.
    ///
    /// A call tells the node that the program is done with the earlier events. Messages for which it has not said so
    /// when it ends are reported to their senders as undelivered.
    pub async fn next(&mut self) -> Option<Event> {
        let due = self.reported_at + CREDIT_INTERVAL;
        if self.read * 2 >= self.credit || Instant::now() >= due {
            self.report_read();
        }

        if self.read > 0 && self.events.is_empty() {
            match tokio::time::timeout_at(due.into(), self.events.recv()).await {
                Ok(received) => return received.map(|received| self.count(received)),
                Err(_) => self.report_read(),
            }
        }
        let received = self.events.recv().await?;
        Some(self.count(received))
    }

    fn count(&mut self, (event, credit): (Event, u64)) -> Event {
        self.read += credit;
        event
    }

    fn report_read(&mut self) {
        if self.read > 0 {
            // If the task has ended, the event stream ends too.
            let _ = self.read_events.send(std::mem::take(&mut self.read));
            self.reported_at = Instant::now();
        }
    }

    /// A handle for sending. Cheap to clone.
    pub fn sender(&self) -> Sender {
        self.sender.clone()
    }
}

/// Sends messages in the node's name.
#[derive(Debug, Clone)]
pub struct Sender(mpsc::Sender<Sending>);

impl Sender {
    /// Queues a message, waiting while too many are unanswered. The returned [`Answer`] resolves to the
    /// outcome; awaiting it is optional.
    ///
    /// Unanswered messages are resent after the node restarts. A node that shuts down cleanly answers every
    /// message that it accepted; if it was killed, a message may arrive twice.
    ///
    /// # Errors
    ///
    /// [`AppError::Closed`]; [`AppError::Refused`] for a payload of more than 64 MiB.
    pub async fn send(&self, target: Target, payload: impl Into<Payload>) -> Result<Answer, AppError> {
        let (payload, (reply, outcome)) = (payload.into(), oneshot::channel());
        if payload.bytes.len() > LARGEST_MESSAGE {
            let why = format!("the message is too large: {} bytes; the limit is 64 MiB", payload.bytes.len());
            return Err(AppError::Refused(why.into()));
        }
        self.0.send((target, payload, reply)).await.map_err(|_| AppError::Closed)?;
        Ok(Answer(outcome))
    }
}

/// The future outcome of a message.
#[derive(Debug)]
pub struct Answer(oneshot::Receiver<Result<Receipt, AppError>>);

impl Future for Answer {
    type Output = Result<Receipt, AppError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|outcome| outcome.unwrap_or(Err(AppError::Closed)))
    }
}
