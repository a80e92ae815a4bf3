//! A client of the `--app` endpoint of this host's cluster-node, for programs that do not run a
//! [`Manager`](crate::Manager) of their own. It goes on where it was when the node has been restarted.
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
//! `docs/reference/cluster-node-app.md` has the frames.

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

/// Messages that wait for the task of a client.
const WAITING: usize = 256;
/// Credit for read events is sent after this time at the latest: a slow program still gets on, and its node has to
/// know.
const CREDIT_INTERVAL: Duration = Duration::from_millis(50);

/// Errors of a client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppError {
    /// ZeroMQ or the system refused.
    #[error("{0}")]
    Link(Arc<str>),
    /// The node refused, and says why.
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

/// A program's place at its node.
#[derive(Debug)]
pub struct App {
    sender: Sender,
    /// Each with the credit that it used.
    events: mpsc::UnboundedReceiver<(Event, u64)>,
    credit: u64,
    /// Credit of events that were read and not yet reported to the task.
    read: u64,
    read_events: mpsc::UnboundedSender<u64>,
    /// When they were last reported.
    reported_at: Instant,
}

impl App {
    /// Connects, and waits until the node has answered, however long it takes to start. `credit` is the number of events that may be
    /// on their way or unread here; 0: none come, for an application that only sends.
    ///
    /// # Errors
    ///
    /// When the endpoint is none, or the node refuses: it has as many applications as it may have.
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

    /// What happens next, as [`Manager::events`](crate::Manager::events) has it, from the connection on. A
    /// [`Event::Gap`] of 0 says that the node was killed: nobody knows how many events were lost with it. Safe to cancel.
    pub async fn next(&mut self) -> Option<Event> {
        let (event, credit) = self.events.recv().await?;
        self.read += credit;
        if self.read * 2 >= self.credit || self.reported_at.elapsed() >= CREDIT_INTERVAL {
            // When the task has ended, so do the events.
            let _ = self.read_events.send(std::mem::take(&mut self.read));
            self.reported_at = Instant::now();
        }
        Some(event)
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
    /// Queues a message, waiting while too many have no answer. The [`Answer`] that it returns resolves to the outcome;
    /// nobody has to await it.
    ///
    /// A message without an answer is sent again when the node has been restarted. One that ends in order has answered
    /// all that it took; where it was killed, such a message may come twice.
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
