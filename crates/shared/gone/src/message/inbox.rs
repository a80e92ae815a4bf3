//! Listens for messages, and passes them to the current holder of each id.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use zmq_link::{
    Authenticator, Incoming, Limits, Link, Multipart, PeerId, Router, RouterOptions, RouterSender, Security,
};

use crate::message::Encryption;
use crate::message::error::LinkUpError;
use crate::message::frame::{Body, Frame, Refusal};
use crate::message::holder::{Answer, Delivery, Holder, HolderLimits, NotGiven};
use crate::message::inquiry::{self, JobReport};
use crate::message::request::{HolderRequest, InvalidRequest, ReplyRoute};
use crate::message::stdin::Form;
use crate::message::step_down::StepDown;

/// How long connections stay open while the inbox closes.
const REFUSAL_PERIOD: Duration = Duration::from_millis(100);

/// Settings of an inbox.
#[derive(Clone, Debug)]
pub struct InboxOptions {
    /// `tcp://IP:PORT`; port 0 or `*` picks a free one.
    pub listen: String,
    /// The key that all nodes share, or plain text.
    pub encryption: Encryption,
    /// Limits for each id.
    pub limits: HolderLimits,
    /// Accept messages from legacy (go-one) nodes too. They cannot encrypt, so this needs plain text.
    pub compat: bool,
}

/// Whether the lease is held at the moment of the call. It must not block.
pub type Held = Arc<dyn Fn() -> bool + Send + Sync>;

/// Decides on a request to step down, and returns whether it accepts it.
type StepDownHandler = Box<dyn Fn(&StepDown) -> bool + Send + Sync>;

/// Reports on the job of the lease that an inquiry names; `None` to ignore the inquiry.
type InquiryHandler = Box<dyn Fn(&StepDown) -> Option<JobReport> + Send + Sync>;

/// Receives messages for any number of ids. When dropped, it ends all receivers and accepts no more. Pending
/// answers may then be lost, which [`Inbox::close`] avoids.
#[derive(Debug)]
pub struct Inbox {
    shared: Arc<InboxShared>,
    endpoint: String,
    intake: JoinHandle<()>,
    /// Taken by [`Inbox::close`].
    link: Option<Link>,
}

struct HolderSlot {
    core: Holder<ReplyRoute>,
    /// Accepted for the child, but not fetched yet. Bounded by the limit of messages in flight.
    queue: VecDeque<Delivery>,
    arrived: Arc<Notify>,
    /// Number of the current receiver; 0 when there is none.
    receiver: u64,
    held: Option<Held>,
}

impl HolderSlot {
    fn end(&mut self) {
        self.core.end();
        self.queue.clear();
        (self.receiver, self.held) = (0, None);
        self.arrived.notify_one();
    }
}

/// Shared by the receive loop and all receivers.
struct InboxShared {
    slots: Mutex<HashMap<Arc<str>, HolderSlot>>,
    /// Notified when an id may have capacity again.
    capacity: Notify,
    sender: RouterSender,
    limits: HolderLimits,
    compat: bool,
    on_step_down: OnceLock<StepDownHandler>,
    on_inquiry: OnceLock<InquiryHandler>,
    last_receiver: AtomicU64,
    malformed: AtomicU64,
    unanswered: AtomicU64,
}

impl fmt::Debug for InboxShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InboxShared")
    }
}

/// Counters of an inbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InboxCounts {
    /// Messages that were not valid frames.
    pub malformed: u64,
    /// Answers that were dropped because the peer does not read. A later answer replaces them.
    pub unanswered: u64,
}

impl Inbox {
    /// Listens. Everything is refused until [`Inbox::begin`].
    ///
    /// # Errors
    /// [`LinkUpError`] when the address cannot be bound or the settings contradict each other.
    pub async fn listen(options: InboxOptions) -> Result<Self, LinkUpError> {
        options.limits.check()?;
        let security = match options.encryption {
            Encryption::Key(_) if options.compat => {
                return Err(LinkUpError::Limits(
                    "go-one nodes cannot encrypt: remove either the key file or --compat",
                ));
            }
            Encryption::Key(key) => {
                let allowed = Authenticator::new([(key.public(), "gone")])?;
                Security::Curve { key, allowed }
            }
            Encryption::PlainText => Security::PlainText,
        };
        let link = Link::start("inbox")?;
        let mut settings = RouterOptions::new("inbox", options.listen, security);
        // Accept more than the limit, to answer with a refusal instead of closing the connection.
        settings.socket.max_message = options.limits.max_message * 2 + (1 << 20);
        let bytes = settings.socket.max_message + (1 << 20);
        settings.socket.inbound = Limits { messages: 1000, bytes };
        settings.socket.outbound = Limits { messages: 10_000, bytes };
        settings.socket.high_water_mark = 100;
        let router = link.router(settings).await?;
        let shared = Arc::new(InboxShared {
            slots: Mutex::default(),
            capacity: Notify::new(),
            sender: router.sender(),
            limits: options.limits,
            compat: options.compat,
            on_step_down: OnceLock::new(),
            on_inquiry: OnceLock::new(),
            last_receiver: AtomicU64::new(0),
            malformed: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
        });
        let endpoint = router.endpoint().to_owned();
        let intake = tokio::spawn(receive_loop(router, Arc::clone(&shared)));
        Ok(Self { shared, endpoint, intake, link: Some(link) })
    }

    /// The address that was bound, with the real port.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Starts receiving messages for `id`: this node holds its lease with this token, and its child can
    /// accept messages. Ends an earlier receiver of the id. `held` is called before each acknowledgement.
    pub fn begin(&self, id: &str, token: u64, form: Form, held: Held) -> Turn {
        let id: Arc<str> = id.into();
        let number = self.shared.last_receiver.fetch_add(1, Relaxed) + 1;
        let arrived = Arc::new(Notify::new());
        let mut slots = self.shared.lock();
        let slot = slots.entry(Arc::clone(&id)).or_insert_with(|| HolderSlot {
            core: Holder::new(Arc::clone(&id), self.shared.limits),
            queue: VecDeque::new(),
            arrived: Arc::clone(&arrived),
            receiver: 0,
            held: None,
        });
        slot.core.begin(token, form);
        slot.queue.clear();
        slot.arrived.notify_one();
        (slot.receiver, slot.held, slot.arrived) = (number, Some(held), Arc::clone(&arrived));
        self.shared.send(&mut slot.core);
        drop(slots);
        self.shared.capacity.notify_one();
        Turn { shared: Arc::clone(&self.shared), id, number, arrived }
    }

    /// Lets `accept` decide on requests to step down, which are otherwise ignored. It must not block. Only the
    /// first call has an effect.
    pub fn on_step_down(&self, accept: impl Fn(&StepDown) -> bool + Send + Sync + 'static) {
        self.shared.on_step_down.get_or_init(|| Box::new(accept));
    }

    /// Lets `report` respond to inquiries about a lease's job, which are otherwise ignored. It must not block. Only
    /// the first call has an effect.
    pub fn on_inquiry(&self, report: impl Fn(&StepDown) -> Option<JobReport> + Send + Sync + 'static) {
        self.shared.on_inquiry.get_or_init(|| Box::new(report));
    }

    /// Ends all receivers, sends pending answers within `linger`, and closes. For a tenth of a second, it still answers
    /// messages with a refusal.
    pub async fn close(mut self, linger: Duration) {
        self.shared.end_all();
        // Closing a connection discards what the peer has not read.
        tokio::time::sleep(REFUSAL_PERIOD.min(linger)).await;
        if let Some(link) = self.link.take() {
            link.close(linger).await;
        }
    }

    /// Counts of invalid requests and dropped answers.
    pub fn counts(&self) -> InboxCounts {
        let InboxShared { malformed, unanswered, .. } = &*self.shared;
        InboxCounts { malformed: malformed.load(Relaxed), unanswered: unanswered.load(Relaxed) }
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.shared.end_all();
        self.intake.abort();
    }
}

/// The messages for one child. When dropped, this node is not the holder any more.
#[derive(Debug)]
pub struct Turn {
    shared: Arc<InboxShared>,
    id: Arc<str>,
    number: u64,
    arrived: Arc<Notify>,
}

impl Turn {
    /// Waits for messages and appends all that have arrived; `false` when this node is not the holder any
    /// more, or when [`Inbox::begin`] was called again for this id. Cancel-safe.
    pub async fn recv(&mut self, into: &mut Vec<Delivery>) -> bool {
        loop {
            {
                let mut slots = self.shared.lock();
                let Some(slot) = slots.get_mut(&self.id).filter(|slot| slot.receiver == self.number) else {
                    return false;
                };
                if !slot.queue.is_empty() {
                    into.extend(slot.queue.drain(..));
                    return true;
                }
            }
            self.arrived.notified().await;
        }
    }

    /// Acknowledges the child's messages up to `n` to their senders, if the lease is held at this moment and the child
    /// is not being stopped. This cannot be undone.
    ///
    /// # Errors
    /// [`NotGiven`] when the child was not given that many.
    pub fn acknowledge(&self, n: u64) -> Result<(), NotGiven> {
        self.with(|slot| {
            let held = slot.held.as_ref().is_some_and(|held| held());
            if !held {
                slot.queue.clear();
            }
            slot.core.acknowledge(n, held)
        })
        .unwrap_or(Ok(()))
    }

    /// Must be called before SIGTERM is sent. Nothing is acknowledged afterwards, and senders look up the holder again.
    pub fn stop(&self) {
        self.refuse_all(Refusal::Stopping);
    }

    /// Refuses all messages for this child with this reason, and acknowledges nothing any more.
    pub fn refuse_all(&self, why: Refusal) {
        self.with(|slot| {
            slot.core.refuse_all(why);
            slot.queue.clear();
        });
    }

    /// Messages that the child was given and has not acknowledged, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        self.with(|slot| slot.core.in_flight()).unwrap_or_default()
    }

    fn with<O>(&self, work: impl FnOnce(&mut HolderSlot) -> O) -> Option<O> {
        let mut slots = self.shared.lock();
        let slot = slots.get_mut(&self.id).filter(|slot| slot.receiver == self.number)?;
        let outcome = work(slot);
        self.shared.send(&mut slot.core);
        drop(slots);
        self.shared.capacity.notify_one();
        Some(outcome)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.with(HolderSlot::end);
    }
}

/// Requests about the lease are handled at once, so that a job with a long queue of messages can still be moved.
async fn receive_loop(mut router: Router, shared: Arc<InboxShared>) {
    let mut received = Vec::new();
    let mut waiting = Waiting::default();
    loop {
        // Not reading the socket slows the senders down.
        let has_room = waiting.bytes < shared.limits.in_flight_bytes;
        tokio::select! {
            count = router.recv_many(&mut received), if has_room => if count == 0 { return },
            () = shared.capacity.notified(), if !waiting.frames.is_empty() => {}
        }

        for incoming in received.drain(..) {
            if !shared.handle_lease_request(&incoming) {
                waiting.push(incoming);
            }
        }
        shared.take(&mut waiting);
    }
}

/// Frames that have been received, and that no child has had capacity for.
#[derive(Default)]
struct Waiting {
    frames: VecDeque<Incoming>,
    bytes: usize,
}

impl Waiting {
    fn push(&mut self, incoming: Incoming) {
        self.bytes += incoming.message.cost();
        self.frames.push_back(incoming);
    }

    fn remove_first(&mut self) {
        self.bytes -= self.frames.pop_front().map_or(0, |incoming| incoming.message.cost());
    }
}

impl InboxShared {
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, HolderSlot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end_all(&self) {
        for slot in self.lock().values_mut().filter(|slot| slot.receiver > 0) {
            slot.end();
            self.send(&mut slot.core);
        }
        self.capacity.notify_one();
    }

    /// Handles a request to step down or an inquiry; `false` for anything else.
    fn handle_lease_request(&self, Incoming { from, message }: &Incoming) -> bool {
        if let Some(request) = StepDown::decode(message) {
            self.step_down(&from.id, &request);
        } else if let Some(lease) = inquiry::decode(message) {
            self.report(&from.id, &lease);
        } else {
            return false;
        }
        true
    }

    /// Handles messages until one is for a child without capacity.
    fn take(&self, waiting: &mut Waiting) {
        let mut slots = self.lock();
        let mut touched: Vec<Arc<str>> = Vec::new();
        while let Some(Incoming { from, message }) = waiting.frames.front() {
            if let Some(request) = self.decode_request(&from.id, message) {
                let id = request.id();
                if slots.get(id).is_some_and(|slot| slot.core.is_full()) {
                    break;
                }
                if touched.last() != Some(id) {
                    touched.push(Arc::clone(id));
                }
                self.deliver(&mut slots, request);
            }
            waiting.remove_first();
        }
        touched.sort_unstable();
        touched.dedup();
        for id in &touched {
            let Some(slot) = slots.get_mut(id) else { continue };
            self.send(&mut slot.core);
            if !slot.queue.is_empty() {
                slot.arrived.notify_one();
            }
        }
    }

    fn step_down(&self, from: &PeerId, request: &StepDown) {
        if self.on_step_down.get().is_some_and(|accept| accept(request)) {
            self.answer(from, request.acceptance());
        }
    }

    fn report(&self, to: &PeerId, lease: &StepDown) {
        if let Some(report) = self.on_inquiry.get().and_then(|report| report(lease)) {
            self.answer(to, report.encode(lease));
        }
    }

    fn deliver(&self, slots: &mut HashMap<Arc<str>, HolderSlot>, request: HolderRequest) {
        let slot = slots.get_mut(request.id()).filter(|slot| slot.receiver > 0);
        match (slot, request) {
            (Some(HolderSlot { core, queue, .. }), HolderRequest::Frame(route, frame)) => {
                core.take(route, frame, |delivery| queue.push_back(delivery));
            }
            (Some(HolderSlot { core, queue, .. }), HolderRequest::Legacy(route, _, data)) => {
                core.take_original(route, data, |delivery| queue.push_back(delivery));
            }
            (None, HolderRequest::Frame(ReplyRoute::Sender(to), frame)) => {
                let body = Body::Refused { why: Refusal::NotHolder, sequence: 0 };
                self.answer(&to, Frame { about: frame.about, body }.encode());
            }
            // A legacy node gets no reply, and looks up the holder again.
            (None, _) => {}
        }
    }

    /// Decodes a request. Counts invalid ones, and answers those of another protocol version.
    fn decode_request(&self, from: &PeerId, message: &Multipart) -> Option<HolderRequest> {
        let request = HolderRequest::decode(from, message, self.compat);
        if let Err(InvalidRequest::Version(_)) = request {
            self.answer(from, Frame::other_version().encode());
        }
        request.inspect_err(|error| self.note_malformed(from, error)).ok()
    }

    fn note_malformed(&self, from: &PeerId, error: &InvalidRequest) {
        self.malformed.fetch_add(1, Relaxed);
        tracing::debug!(peer = %from, %error, "ignored an invalid request");
    }

    fn send(&self, core: &mut Holder<ReplyRoute>) {
        for (route, answer) in core.answers() {
            match (route, answer) {
                (ReplyRoute::Sender(to), Answer::Frame(frame)) => self.answer(&to, frame.encode()),
                (ReplyRoute::Legacy(to, envelope), _) => {
                    let reply = envelope.into_iter().chain([Bytes::new(), Bytes::new()]).collect();
                    self.answer(&to, reply);
                }
                (ReplyRoute::Sender(_), Answer::Empty) => {}
            }
        }
    }

    fn answer(&self, to: &PeerId, message: Multipart) {
        if self.sender.try_send(to, message).is_err() {
            // Acknowledgements are cumulative, and senders probe a silent holder, so a later answer replaces this one.
            self.unanswered.fetch_add(1, Relaxed);
        }
    }
}
