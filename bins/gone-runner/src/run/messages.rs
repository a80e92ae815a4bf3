//! Delivers messages from the inbox to the child's stdin, and returns the child's acknowledgements.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use gone::message::acks::{AckError, AckLines};
use gone::message::frame::Refusal;
use gone::message::stdin::Form;
use gone::message::{Delivery, Turn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::status::RunnerMetrics;

/// Maximum number of bytes encoded for one write.
const MAX_BATCH_BYTES: usize = 64 << 10;
/// Timeout for reading the last acknowledgements of a dead child.
const FINAL_ACK_TIMEOUT: Duration = Duration::from_millis(100);

/// The pipes between runner and child for messages.
#[derive(Debug)]
pub struct MessagePipes {
    /// Its stdin.
    pub stdin: pipe::Sender,
    /// Its descriptor 3, if the child itself acknowledges messages.
    pub acks: Option<pipe::Receiver>,
}

/// Delivers messages to one child. Once it is dropped, this node accepts no more.
#[derive(Debug)]
pub struct MessageDelivery {
    gate: Arc<AckGate>,
    task: JoinHandle<()>,
}

/// Whether messages may be acknowledged. One mutex covers the check and the close, so none is acknowledged after the
/// close.
#[derive(Debug)]
struct AckGate {
    open: Mutex<bool>,
    closed: Notify,
    /// The child is dead; its last acknowledgements may still be in the pipe.
    ended: Notify,
    acks_read: Notify,
}

impl AckGate {
    fn open(&self) -> MutexGuard<'_, bool> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MessageDelivery {
    /// Starts to write the messages of this lease.
    pub fn start(receiver: Turn, pipes: MessagePipes, form: Form, id: &str, metrics: RunnerMetrics) -> Self {
        let gate = Arc::new(AckGate {
            open: Mutex::new(true),
            closed: Notify::new(),
            ended: Notify::new(),
            acks_read: Notify::new(),
        });
        let task = DeliveryTask {
            receiver,
            gate: gate.clone(),
            form,
            id: id.to_owned(),
            fetched: Vec::new(),
            next: 0,
            text: BytesMut::new(),
            written: 0,
            message_ends: VecDeque::new(),
            metrics,
        };
        Self { gate, task: tokio::spawn(task.run(pipes)) }
    }

    /// Reads the remaining acknowledgements of a dead child. They take effect only before
    /// [`MessageDelivery::close`], and while the lease is held.
    pub async fn read_remaining_acks(&self) {
        self.gate.ended.notify_one();
        // The task may have ended already.
        let _ = tokio::time::timeout(FINAL_ACK_TIMEOUT, self.gate.acks_read.notified()).await;
    }

    /// Nothing is acknowledged after this returns. Must be called before SIGTERM.
    pub fn close(&self) {
        *self.gate.open() = false;
        self.gate.closed.notify_one();
    }
}

impl Drop for MessageDelivery {
    fn drop(&mut self) {
        self.close();
        self.task.abort();
    }
}

struct DeliveryTask {
    receiver: Turn,
    gate: Arc<AckGate>,
    form: Form,
    id: String,
    /// Received messages; the first `next` of them are encoded.
    fetched: Vec<Delivery>,
    next: usize,
    /// Encoded, not written yet.
    text: BytesMut,
    /// Bytes written so far.
    written: u64,
    /// End position and number of each message that is not completely written.
    message_ends: VecDeque<(u64, u64)>,
    metrics: RunnerMetrics,
}

/// What woke the task.
enum DeliveryEvent {
    Closed,
    Ended,
    Fetched(bool),
    Wrote(std::io::Result<usize>),
    Read(std::io::Result<usize>),
}

impl DeliveryTask {
    async fn run(mut self, pipes: MessagePipes) {
        let MessagePipes { mut stdin, mut acks } = pipes;
        let child_acknowledges = acks.is_some();
        let (mut lines, mut read) = (AckLines::default(), BytesMut::with_capacity(4096));
        let gate = self.gate.clone();
        let why = loop {
            self.encode();
            let idle = self.text.is_empty();
            let event = tokio::select! {
                biased;
                () = gate.closed.notified() => DeliveryEvent::Closed,
                () = gate.ended.notified() => DeliveryEvent::Ended,
                got = receive(&mut acks, &mut read), if acks.is_some() => DeliveryEvent::Read(got),
                wrote = stdin.write(&self.text), if !idle => DeliveryEvent::Wrote(wrote),
                more = self.receiver.recv(&mut self.fetched), if idle => DeliveryEvent::Fetched(more),
            };
            match event {
                DeliveryEvent::Fetched(true) => {}
                DeliveryEvent::Closed | DeliveryEvent::Fetched(false) => break Refusal::Stopping,
                DeliveryEvent::Ended => {
                    // All writers are dead, so nothing can follow what is in the pipe.
                    while let Some(Ok(length @ 1..)) = acks.as_ref().map(|acks| acks.try_read_buf(&mut read))
                    {
                        self.acknowledge_lines(&mut lines, &read[..length]);
                        read.clear();
                    }
                    break Refusal::Stopping;
                }
                DeliveryEvent::Wrote(Ok(length)) => {
                    self.text.advance(length);
                    if let Some(number) = self.record_written(length).filter(|_| !child_acknowledges) {
                        self.acknowledge(number);
                    }
                }
                DeliveryEvent::Wrote(Err(error)) => {
                    tracing::warn!(%error, "the command closed its stdin: rejecting further messages");
                    break Refusal::StdinClosed;
                }
                DeliveryEvent::Read(Ok(0) | Err(_)) => {
                    acks = None;
                    // Nothing can be acknowledged any more, so refuse instead of letting senders wait.
                    tracing::info!("the command closed file descriptor 3: rejecting further messages");
                    break Refusal::AcksClosed;
                }
                DeliveryEvent::Read(Ok(_)) => {
                    let errors = self.acknowledge_lines(&mut lines, &read);
                    read.clear();
                    errors
                        .iter()
                        .for_each(|error| tracing::warn!(%error, "ignored an invalid acknowledgement"));
                }
            }
        };
        gate.acks_read.notify_one();
        self.receiver.refuse_all(why);
        // Until the child is dead, senders get this refusal and its stdin stays open.
        let _open = (stdin, acks);
        std::future::pending::<()>().await;
    }

    fn encode(&mut self) {
        if !self.text.is_empty() {
            return;
        }
        while let Some(delivery) = self.fetched.get(self.next).filter(|_| self.text.len() < MAX_BATCH_BYTES) {
            self.form.write(&self.id, delivery, &mut self.text);
            self.message_ends.push_back((self.written + self.text.len() as u64, delivery.n));
            self.next += 1;
            self.metrics.delivered.inc();
        }
        if self.next == self.fetched.len() {
            self.fetched.clear();
            self.next = 0;
        }
    }

    /// Counts written bytes. Returns the number of the last message that is now completely written.
    fn record_written(&mut self, length: usize) -> Option<u64> {
        self.written += length as u64;
        let mut last = None;
        while let Some((_, number)) = self.message_ends.pop_front_if(|(end, _)| *end <= self.written) {
            last = Some(number);
        }
        last
    }

    /// Forwards the child's acknowledgements, except for messages that it was not given. Returns an error for
    /// each invalid line.
    fn acknowledge_lines(&self, lines: &mut AckLines, piece: &[u8]) -> Vec<AckError> {
        let (number, errors) = lines.feed(piece);
        if let Some(given) = number.and_then(|number| self.acknowledge(number))
            && let Some(number) = lines.refuse_beyond(given)
        {
            self.acknowledge(number);
        }
        errors
    }

    /// Acknowledges all messages up to `number`. If the child was not given that many, returns how many it was given.
    fn acknowledge(&self, number: u64) -> Option<u64> {
        let open = self.gate.open();
        if !*open {
            return None;
        }
        let error = self.receiver.acknowledge(number).err()?;
        tracing::warn!(%error, "ignored an invalid acknowledgement");
        Some(error.given)
    }
}

async fn receive(acks: &mut Option<pipe::Receiver>, into: &mut BytesMut) -> std::io::Result<usize> {
    match acks {
        Some(acks) => acks.read_buf(into).await,
        None => std::future::pending().await,
    }
}
