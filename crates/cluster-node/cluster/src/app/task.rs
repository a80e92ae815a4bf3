//! The client's background task: reconnects, and holds the state that outlives a connection.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{broadcast, mpsc, oneshot};
use zmq_link::{Dealer, DealerOptions, EventKind, Limits, Link, Multipart, ServerSecurity};

use super::AppError;
use super::frames::{Membership, NodeMessage, Welcome, read};
use crate::event::{Event, Payload, Receipt, Target};

/// Maximum size of a message from the node, including its header frames.
const LARGEST: usize = (64 << 20) + 4096;
/// Maximum number of frames in a message.
const FRAMES: usize = 515;
/// Heartbeat timeout. It is long because a paused node resumes later, and would get messages twice after a
/// reconnect.
const SILENCE: Duration = Duration::from_secs(86_400);
/// Initial and maximum reconnect delay.
const RECONNECT_AFTER: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));
/// Delay before retrying after the node refused us.
const RETRY_REFUSED_AFTER: Duration = Duration::from_secs(1);

/// A message to send, and where to report its outcome.
pub(super) type Sending = (Target, Payload, oneshot::Sender<Result<Receipt, AppError>>);

/// A sent message that the node has not answered yet.
#[derive(Debug)]
struct Unanswered {
    message: Multipart,
    bytes: usize,
    reply: oneshot::Sender<Result<Receipt, AppError>>,
}

#[derive(Debug)]
pub(super) struct Task {
    link: Link,
    endpoint: String,
    dealer: Dealer,
    link_events: broadcast::Receiver<zmq_link::Event>,
    /// Events for the program, each with the credit that it used: 0 if it was generated here.
    events: mpsc::UnboundedSender<(Event, u64)>,
    /// 0 without a subscription.
    credit: u64,
    /// The program has dropped its [`App`](super::App), and the subscription has yet to end.
    is_unsubscribing: bool,
    /// Events that the program has not read.
    unread: u64,
    /// The cursor, and the number of events since.
    position: (String, u64),
    /// No events for this application are missing.
    complete: bool,
    /// The node has said bye over the current connection.
    left: bool,
    /// Number of messages from a peer that were lost before the next one.
    missed: u64,
    /// The members, and the quorum, as the program knows them.
    members: BTreeSet<Arc<str>>,
    quorum: Option<bool>,
    unanswered: VecDeque<Unanswered>,
    unanswered_bytes: usize,
    /// Limits on unanswered messages and bytes; zero until the welcome arrives.
    bounds: (usize, usize),
    /// The next message to send, held until it fits within `bounds`.
    next: Option<Sending>,
}

async fn dial(link: &Link, endpoint: &str) -> Result<Dealer, AppError> {
    let mut options = DealerOptions::new("app", endpoint, ServerSecurity::PlainText);
    (options.reconnect, options.reconnect_max) = RECONNECT_AFTER;
    options.socket.max_message = LARGEST;
    options.socket.max_frames = FRAMES;
    // The credit and the limits on unanswered messages already bound what is in flight.
    let all = Limits { messages: usize::MAX / 2, bytes: usize::MAX / 2 };
    (options.socket.inbound, options.socket.outbound) = (all, all);
    options.socket.heartbeat_timeout = SILENCE;
    Ok(link.dealer(options).await?)
}

impl Task {
    pub(super) async fn open(
        endpoint: &str,
        credit: u64,
        events: mpsc::UnboundedSender<(Event, u64)>,
    ) -> Result<Self, AppError> {
        let (link, work) = Link::prepare("app")?;
        tokio::spawn(work);
        let dealer = dial(&link, endpoint).await?;
        let task = Self {
            link_events: dealer.events(),
            link,
            endpoint: endpoint.to_owned(),
            dealer,
            events,
            credit,
            is_unsubscribing: false,
            unread: 0,
            position: (String::new(), 0),
            complete: true,
            left: false,
            missed: 0,
            members: BTreeSet::new(),
            quorum: None,
            unanswered: VecDeque::new(),
            unanswered_bytes: 0,
            bounds: (0, 0),
            next: None,
        };
        task.say_hello();
        Ok(task)
    }

    /// Sends hello and resends unanswered messages: a node that shuts down answers all that it accepted.
    fn say_hello(&self) {
        let (cursor, counted) = &self.position;
        let credit = self.credit.saturating_sub(self.unread).to_string();
        let credit = if self.credit > 0 { credit } else { String::new() };
        let cursor = if cursor.is_empty() { String::new() } else { format!("{cursor}+{counted}") };
        self.transmit(
            ["hello".to_owned(), credit, "batches direct".to_owned(), cursor].into_iter().collect(),
        );
        self.unanswered.iter().for_each(|sent| self.transmit(sent.message.clone()));
    }

    fn transmit(&self, message: Multipart) {
        // There is always capacity; a connection that has ended is reported as an event.
        let _ = self.dealer.sender().try_send(message);
    }

    /// Runs until all handles are dropped. `read_events` reports how many events the program has read.
    pub(super) async fn run(
        mut self,
        mut sending: mpsc::Receiver<Sending>,
        mut read_events: mpsc::UnboundedReceiver<u64>,
        ready: oneshot::Sender<Result<(), AppError>>,
    ) {
        let (mut came, mut ready) = (Vec::new(), Some(ready));
        loop {
            let ended = tokio::select! {
                count = self.dealer.recv_many(&mut came) => count == 0,
                event = self.link_events.recv() => match event {
                    Ok(event) => event.kind == EventKind::Disconnected,
                    Err(_) => self.dealer.counters().disconnected > 0,
                },
                message = sending.recv(), if self.next.is_none() => match message {
                    Some(message) => {
                        self.next = Some(message);
                        false
                    }
                    None => return drop(self.link.close(RETRY_REFUSED_AFTER).await),
                },
                count = read_events.recv(), if self.credit > 0 && !self.is_unsubscribing => {
                    match count {
                        Some(count) => self.send_credit(count),
                        None => self.is_unsubscribing = true,
                    }
                    false
                }
            };
            if ended {
                came.extend(std::iter::from_fn(|| self.dealer.try_recv()));
            }
            let mut refused = None;
            for incoming in came.drain(..) {
                match read(incoming.message) {
                    // A reply to something sent on an earlier connection.
                    NodeMessage::Error(why) if why.starts_with("say hello") => {}
                    NodeMessage::Error(why) => refused = Some(why),
                    message => self.take(message),
                }
            }
            if let Some(why) = &refused {
                if let Some(ready) = ready.take() {
                    return drop(ready.send(Err(AppError::Refused(why.clone()))));
                }
                tracing::warn!("the node refused this application, retrying: {why}");
                tokio::time::sleep(RETRY_REFUSED_AFTER).await;
            }
            if self.bounds.0 > 0
                && let Some(ready) = ready.take()
            {
                // The caller may have stopped waiting.
                let _ = ready.send(Ok(()));
            }
            // Nothing follows a bye, and the node waits for this connection to close.
            if ended || refused.is_some() || std::mem::take(&mut self.left) {
                match dial(&self.link, &self.endpoint).await {
                    Ok(dealer) => (self.link_events, self.dealer) = (dealer.events(), dealer),
                    Err(error) => return tracing::error!(%error, "cannot connect to the node, giving up"),
                }
                self.say_hello();
            }
            self.unsubscribe_if_due();
            self.send_next();
        }
    }

    /// Ends the subscription while a `Sender` may go on. The node then reports what the program has left unread.
    ///
    /// That takes a new session, which would get the unanswered messages a second time. So it waits for their answers.
    fn unsubscribe_if_due(&mut self) {
        if self.is_unsubscribing && self.unanswered.is_empty() {
            self.is_unsubscribing = false;
            self.credit = 0;
            self.say_hello();
        }
    }

    /// Sends the held message, if it fits now.
    fn send_next(&mut self) {
        if self.is_unsubscribing {
            return;
        }

        let (count, bytes, (most, largest)) = (self.unanswered.len(), self.unanswered_bytes, self.bounds);
        let fits = |next: &mut Sending| {
            most > 0 && (count == 0 || count < most && bytes + next.1.bytes.len() <= largest)
        };
        if let Some(next) = self.next.take_if(fits) {
            self.send(next);
        }
    }

    /// Confirms this many events, and allows the node to send as many more.
    fn send_credit(&mut self, count: u64) {
        // Any credit would subscribe again.
        if self.credit == 0 {
            return;
        }

        self.unread = self.unread.saturating_sub(count);
        self.transmit(["credit".to_owned(), count.to_string()].into_iter().collect());
    }

    fn send(&mut self, (target, payload, reply): Sending) {
        let mut message = Multipart::single("send");
        message.push(match target {
            Target::Cluster => Bytes::from_static(b"*"),
            Target::Node(name) => Bytes::copy_from_slice(name.as_bytes()),
        });
        let bytes = payload.bytes.len();
        message.push(payload.bytes);
        if let Some(content_type) = payload.content_type {
            message.push(Bytes::copy_from_slice(content_type.as_bytes()));
        }
        self.transmit(message.clone());
        self.unanswered_bytes += bytes;
        self.unanswered.push_back(Unanswered { message, bytes, reply });
    }

    fn take(&mut self, message: NodeMessage) {
        match message {
            NodeMessage::Welcome(Welcome { membership, messages, bytes, cursor, resumed }) => {
                self.bounds = (messages, bytes);
                if self.credit > 0 {
                    if !resumed && !self.complete {
                        self.emit(Event::Gap(0), 0);
                    }
                    self.update_membership(membership);
                }
                (self.position, self.complete) = ((cursor, 0), false);
            }
            NodeMessage::Events(mut events, count) => {
                self.position.1 += count;
                self.unread += count;
                events.retain(|event| self.is_new(event));
                // The program will not read these.
                let unknown = count - events.len() as u64;
                if unknown > 0 {
                    self.send_credit(unknown);
                }
                events.into_iter().for_each(|event| self.emit(event, 1));
            }
            NodeMessage::Missed(count) => {
                self.missed = count;
                self.take(NodeMessage::Events(Vec::new(), 1));
            }
            NodeMessage::Membership(membership) => {
                self.take(NodeMessage::Events(Vec::new(), 1));
                self.update_membership(membership);
            }
            NodeMessage::Sent(outcomes) => {
                for outcome in outcomes {
                    for at in 0..outcome.count() {
                        let Some(sent) = self.unanswered.pop_front() else { return };
                        self.unanswered_bytes -= sent.bytes;
                        // The sender may have dropped it.
                        let _ = sent.reply.send(outcome.of(at).map_err(AppError::Refused));
                    }
                }
            }
            NodeMessage::Cursor(cursor) => self.position = (cursor, 0),
            NodeMessage::Bye => (self.complete, self.left) = (true, true),
            NodeMessage::Error(_) | NodeMessage::Other => {}
        }
    }

    /// Whether the event is new to the program. Filtering keeps a node's joins and leaves alternating.
    fn is_new(&mut self, event: &Event) -> bool {
        match event {
            Event::Join(name) => self.members.insert(Arc::clone(name)),
            Event::Leave(name) => self.members.remove(name),
            Event::Quorum(quorum) => self.quorum.replace(*quorum) != Some(*quorum),
            _ => true,
        }
    }

    /// Reports to the program how members and the quorum have changed since it last received them.
    fn update_membership(&mut self, Membership { members, quorum }: Membership) {
        let members: BTreeSet<Arc<str>> = members.into_iter().map(Arc::from).collect();
        let left: Vec<_> = self.members.difference(&members).cloned().map(Event::Leave).collect();
        let joined = members.into_iter().map(Event::Join);
        for event in left.into_iter().chain(joined).chain([Event::Quorum(quorum)]) {
            if self.is_new(&event) {
                self.emit(event, 0);
            }
        }
    }

    fn emit(&mut self, mut event: Event, credit: u64) {
        if let Event::Message(message) = &mut event {
            message.missed = std::mem::take(&mut self.missed);
        }
        // The reader may be gone.
        let _ = self.events.send((event, credit));
    }
}
