//! Delivers messages from the inbox to the child's stdin, and acknowledges those that the child has read, or that it
//! acknowledges itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use gone::clock::{self, Timer};
use gone::message::acks::{AckError, AckLines};
use gone::message::frame::Refusal;
use gone::message::stdin::Form;
use gone::message::{Delivery, Turn};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::status::RunnerMetrics;
use super::unread::Unread;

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
    pub fn start(
        receiver: Turn,
        pipes: MessagePipes,
        form: Form,
        id: &str,
        timer: Arc<Timer>,
        metrics: RunnerMetrics,
    ) -> Self {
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
            unread: pipes.acks.is_none().then(Unread::default),
            timer,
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
    /// `None` if the child acknowledges messages itself.
    unread: Option<Unread>,
    timer: Arc<Timer>,
    metrics: RunnerMetrics,
}

/// What woke the task.
enum DeliveryEvent {
    Closed,
    Ended,
    Fetched(bool),
    TimeToLook,
    Wrote(std::io::Result<usize>),
    Read(std::io::Result<usize>),
}

impl DeliveryTask {
    async fn run(mut self, pipes: MessagePipes) {
        let MessagePipes { mut stdin, mut acks } = pipes;
        let (mut lines, mut read) = (AckLines::default(), BytesMut::with_capacity(4096));
        let gate = self.gate.clone();
        let why = loop {
            self.encode();
            let is_writing = !self.text.is_empty();
            let wants_more = !is_writing && self.fetched.is_empty();
            let next_look = self.next_look();
            let event = tokio::select! {
                biased;
                () = gate.closed.notified() => DeliveryEvent::Closed,
                () = gate.ended.notified() => DeliveryEvent::Ended,
                got = receive(&mut acks, &mut read), if acks.is_some() => DeliveryEvent::Read(got),
                wrote = stdin.write(&self.text), if is_writing => DeliveryEvent::Wrote(wrote),
                more = self.receiver.recv(&mut self.fetched), if wants_more => DeliveryEvent::Fetched(more),
                () = self.timer.until(next_look.unwrap_or_default()), if next_look.is_some() => DeliveryEvent::TimeToLook,
            };

            // Asked first, so that the look includes all that the child read before it closed the pipe.
            let is_abandoned = matches!(event, DeliveryEvent::TimeToLook) && has_no_reader(&stdin);
            if let DeliveryEvent::Wrote(Ok(length)) = event {
                self.text.advance(length);
                self.written += length as u64;
            }
            self.acknowledge_read(&stdin);

            match event {
                DeliveryEvent::TimeToLook if is_abandoned => break stdin_closed(),
                DeliveryEvent::Wrote(Err(_)) => break stdin_closed(),
                DeliveryEvent::Fetched(true) | DeliveryEvent::TimeToLook | DeliveryEvent::Wrote(Ok(_)) => {}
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

        let now = clock::now();
        let room = self.unread.as_mut().map_or(usize::MAX, |unread| unread.room(now));
        for delivery in self.fetched[self.next..].iter().take(room) {
            self.form.write(&self.id, delivery, &mut self.text);
            if let Some(unread) = &mut self.unread {
                unread.add(now, self.written + self.text.len() as u64, delivery.n);
            }
            self.next += 1;
            self.metrics.delivered.inc();

            if self.text.len() >= MAX_BATCH_BYTES {
                break;
            }
        }

        if self.next == self.fetched.len() {
            self.fetched.clear();
            self.next = 0;
        }
    }

    fn next_look(&self) -> Option<Duration> {
        let unread = self.unread.as_ref().filter(|unread| !unread.is_empty())?;
        Some(unread.next_look(clock::now()))
    }

    /// Acknowledges the messages that have left the pipe.
    fn acknowledge_read(&mut self, stdin: &pipe::Sender) {
        let Some(unread) = self.unread.as_mut().filter(|unread| !unread.is_empty()) else { return };
        let Ok(in_pipe) = rustix::io::ioctl_fionread(stdin) else { return };

        // The child can write to its own stdin, through /proc.
        let position = self.written.saturating_sub(in_pipe);
        if let Some(number) = unread.read_up_to(clock::now(), position) {
            self.acknowledge(number);
        }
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

fn has_no_reader(stdin: &pipe::Sender) -> bool {
    let mut watched = [PollFd::new(stdin, PollFlags::empty())];
    poll(&mut watched, Some(&Timespec::default())).is_ok() && watched[0].revents().contains(PollFlags::ERR)
}

fn stdin_closed() -> Refusal {
    tracing::warn!("the command closed its stdin: rejecting further messages");
    Refusal::StdinClosed
}

async fn receive(acks: &mut Option<pipe::Receiver>, into: &mut BytesMut) -> std::io::Result<usize> {
    match acks {
        Some(acks) => acks.read_buf(into).await,
        None => std::future::pending().await,
    }
}
