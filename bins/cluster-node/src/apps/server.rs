//! The task that serves all local applications.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

use cluster::{Manager, Payload};
use daemon::drain::Drain;
use daemon::http::{ConnectionId, LocalUsers, UntrustedUser};
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep_until;
use zmq_link::{
    Event, EventKind, Incoming, Multipart, Peer, PeerId, Router, RouterSender, SendError, TcpEnds,
};

use super::backlog::{Backlog, Bounds};
use super::frames::{self, AppMessage, Subscription, Welcome};
use super::session::{LastEvents, Session};
use super::{Counters, FRAMES, LARGEST};
use crate::ring::{Batch, Ring};

/// An application that was sent nothing for this long gets a ping.
const PING: Duration = Duration::from_secs(1);
/// At shutdown, how long messages that applications have sent may take to be accepted.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Up to this many messages are sent directly if there is capacity, which is faster than starting a task.
const MAX_SENT_INLINE: usize = 4;
/// How long the last messages may take to be sent.
const LINGER: Duration = Duration::from_secs(1);

/// Serves the applications of this host.
pub struct AppServer {
    /// The cluster.
    pub manager: Arc<Manager>,
    /// Recent events, for applications that resume.
    pub ring: Ring,
    /// How many events to take from the cluster at once.
    pub portion: Arc<AtomicUsize>,
    /// Maximum number of connected applications.
    pub most: usize,
    /// How long an application may read nothing while its buffer is full.
    pub stall_timeout: Duration,
    /// How long the shutdown may take.
    pub drain_timeout: Duration,
    /// Who may connect; `None` if the mode of a socket file decides that.
    pub local_users: Option<LocalUsers>,
    /// The metrics of the application endpoint.
    pub counters: Counters,
}

struct Apps {
    server: AppServer,
    link: broadcast::Receiver<Event>,
    sender: RouterSender,
    sessions: HashMap<PeerId, Session>,
    writes: JoinSet<PeerId>,
    /// Applications with a send in progress. One that reconnects can have the same id.
    writing: HashSet<PeerId>,
    /// Index of the session that sends first in the next round.
    first_sender: usize,
    /// A batch that waits for capacity.
    waiting: Option<Arc<Batch>>,
    /// The event stream has ended.
    closed: bool,
    /// The shutdown deadline. Once it is set, messages from applications are no longer accepted.
    ends_by: Option<Instant>,
}

/// Sends as many messages as fit, and returns the rest.
fn send_now(sender: &RouterSender, id: &PeerId, messages: Vec<Multipart>) -> Vec<Multipart> {
    let mut messages = messages.into_iter();
    while let Some(message) = messages.next() {
        match sender.try_send(id, message) {
            Err(refused) if refused.error == SendError::Full => {
                return std::iter::once(refused.message).chain(messages).collect();
            }
            sent => log_failure(id, sent.map_err(|refused| refused.error)),
        }
    }
    Vec::new()
}

/// Logs a send failure. A disconnected application is reported by a link event instead.
fn log_failure(id: &PeerId, sent: Result<(), SendError>) {
    match sent {
        Ok(()) | Err(SendError::Unreachable | SendError::Closed) => {}
        Err(error) => {
            tracing::error!(app = %id, %error, "cannot send to an application; dropping responses or events")
        }
    }
}

impl AppServer {
    /// Serves until the event stream ends. At shutdown it forwards the messages already received, drops
    /// `taken`, and accepts no more: an unanswered message was not sent.
    pub async fn serve(
        self,
        mut router: Router,
        mut batches: mpsc::Receiver<Arc<Batch>>,
        drain: Drain,
        taken: oneshot::Sender<()>,
    ) {
        let mut apps = Apps {
            link: router.events(),
            sender: router.sender(),
            server: self,
            sessions: HashMap::new(),
            writes: JoinSet::new(),
            writing: HashSet::new(),
            first_sender: 0,
            waiting: None,
            closed: false,
            ends_by: None,
        };
        let (mut came, mut taken) = (Vec::new(), Some(taken));
        // Shutdown deadlines for accepting messages and for delivering the last events.
        let (mut last_message, mut last_events) = (None, None::<LastEvents>);
        let mut pings = tokio::time::interval(PING);
        pings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let manager = Arc::clone(&apps.server.manager);
        let mut draining = std::pin::pin!(drain.draining());
        loop {
            // Subscribe before anything is sent, so that no signal of free capacity is missed.
            let capacity = manager.room();
            let full = taken.is_some() && apps.send();
            let held = apps.distribute();
            apps.write();
            let now = Instant::now();
            if let Some(by) = last_message
                && (now >= by || !apps.sessions.values().any(Session::has_to_send))
            {
                taken = None;
            }
            let mut last_event = None;
            if apps.closed && apps.waiting.is_none() {
                let limit = apps.ends_by.unwrap_or(now);
                let left = apps.sessions.values().map(Session::unsent).sum();
                last_event = last_events.get_or_insert_with(|| LastEvents::new(limit)).wait(left, now);
                if last_event.is_none() {
                    break;
                }
            }
            let next = last_message.filter(|_| taken.is_some());
            let until = [held, next, last_event].into_iter().flatten().min();
            tokio::select! {
                () = &mut draining, if apps.ends_by.is_none() => {
                    last_message = Some(Instant::now() + ACCEPT_TIMEOUT);
                    apps.on_messages(std::iter::from_fn(|| router.try_recv()));
                    apps.ends_by = Some(Instant::now() + apps.server.drain_timeout);
                }
                count = router.recv_many(&mut came) => {
                    if count == 0 {
                        break;
                    }
                    apps.on_messages(came.drain(..));
                }
                batch = batches.recv(), if apps.waiting.is_none() && !apps.closed => {
                    apps.closed = batch.is_none();
                    apps.waiting = batch;
                }
                () = capacity, if full => {}
                Some(written) = apps.writes.join_next() => apps.written(written.ok()),
                event = apps.link.recv() => apps.on_link(event),
                () = sleep_until(until.unwrap_or(now).into()), if until.is_some() => {}
                _ = pings.tick() => apps.ping(PING),
            }
        }
        apps.end(router).await;
    }

    fn check_user(&self, application: &Peer) -> Result<(), UntrustedUser> {
        let Some(local_users) = &self.local_users else { return Ok(()) };
        let Some(TcpEnds { own, other, cookie }) = application.tcp else {
            return Err(UntrustedUser::Unknown("its connection is closed".to_owned()));
        };
        local_users.check(ConnectionId::between(other, own, cookie))
    }

    fn bounds(&self) -> Bounds {
        let settings = self.manager.settings();
        Bounds { messages: settings.buffer, bytes: settings.buffer_bytes, stall_timeout: self.stall_timeout }
    }
}

impl Apps {
    /// Passes messages to the cluster. Returns true if some must wait for capacity; the next call then starts
    /// with another session.
    fn send(&mut self) -> bool {
        let (mut first, mut full, mut more) = (std::mem::take(&mut self.first_sender), false, true);
        while more {
            // The sessions before `first` follow in the next round.
            more = first > 0;
            for (at, session) in self.sessions.values_mut().enumerate().skip(std::mem::take(&mut first)) {
                let messages = session.to_send();
                let offered = messages.len();
                if offered == 0 {
                    continue;
                }
                let outcomes = self.server.manager.send_batch(messages);
                let taken = outcomes.len();
                session.sent(outcomes);
                if taken == offered {
                    more |= session.has_to_send();
                } else if !std::mem::replace(&mut full, true) {
                    self.first_sender = at + usize::from(taken > 0);
                }
            }
        }
        full
    }

    /// Distributes the waiting batch to all applications. If one causes back-pressure, returns until when
    /// instead.
    fn distribute(&mut self) -> Option<Instant> {
        self.waiting.as_ref()?;
        let (bounds, now) = (self.server.bounds(), Instant::now());
        let holds =
            self.sessions.values_mut().filter_map(|session| session.backlog.holds_until(&bounds, now));
        if let Some(until) = holds.min().filter(|_| self.ends_by.is_none_or(|by| now < by)) {
            return Some(until);
        }
        let (batch, mut portion) = (self.waiting.take()?, usize::MAX);
        for session in self.sessions.values_mut() {
            self.server.counters.left_out.inc_by(session.backlog.offer(&batch, &bounds));
            portion = portion.min(session.backlog.portion());
        }
        self.server.portion.store(portion, Relaxed);
        None
    }

    /// Sends each application its answers, and the events that its credit allows.
    fn write(&mut self) {
        let (at, now) = (SystemTime::now(), Instant::now());
        for (id, session) in &mut self.sessions {
            while !self.writing.contains(id) {
                let (mut messages, events) = session.take(at, now);
                self.server.counters.events.inc_by(events);
                if messages.len() <= MAX_SENT_INLINE {
                    messages = send_now(&self.sender, id, messages);
                    if messages.is_empty() && events == 0 {
                        break;
                    }
                }
                if messages.is_empty() {
                    continue;
                }
                self.writing.insert(id.clone());
                let (sender, id) = (self.sender.clone(), id.clone());
                self.writes.spawn(async move {
                    log_failure(&id, sender.send_all(&id, messages).await);
                    id
                });
            }
        }
    }

    fn written(&mut self, id: Option<PeerId>) {
        if let Some(id) = id {
            self.writing.remove(&id);
        }
    }

    fn on_messages(&mut self, came: impl Iterator<Item = Incoming>) {
        // Handle disconnects first: an application that reconnects can have the same id.
        loop {
            match self.link.try_recv() {
                Ok(event) => self.on_link(Ok(event)),
                Err(broadcast::error::TryRecvError::Lagged(_)) => self.ping(Duration::ZERO),
                Err(_) => break,
            }
        }
        came.for_each(|incoming| self.on_message(incoming));
    }

    fn on_message(&mut self, incoming: Incoming) {
        let id = &incoming.from.id;
        let message = match frames::read(incoming.message) {
            Ok(AppMessage::Hello(subscription)) => {
                return match self.server.check_user(&incoming.from) {
                    Ok(()) => self.welcome(id, subscription),
                    Err(untrusted) => self.refuse(id, &untrusted.to_string()),
                };
            }
            Ok(message) => message,
            Err(sentence) => return self.refuse(id, &sentence),
        };
        let Some(session) = self.sessions.get_mut(id) else {
            return self.refuse(id, "say hello first: this node has no session for this connection");
        };
        match message {
            AppMessage::Send(..) | AppMessage::SendAll(..) if self.ends_by.is_some() => {}
            AppMessage::Credit(credit) => session.backlog.add_credit(credit),
            AppMessage::Send(target, payload) => {
                self.server.counters.messages.inc();
                session.send(target, payload);
            }
            AppMessage::SendAll(target, payloads) => {
                self.server.counters.messages.inc_by(payloads.len() as u64);
                for payload in payloads {
                    session.send(target.clone(), Payload::from(payload));
                }
            }
            AppMessage::Hello(_) => {}
        }
    }

    fn welcome(&mut self, id: &PeerId, subscription: Subscription) {
        if !self.sessions.contains_key(id) && self.sessions.len() >= self.server.most {
            let most = self.server.most;
            return self
                .refuse(id, &format!("too many applications: {most} are already connected (--max-apps)"));
        }

        // Without events there is no cursor.
        let cursor = subscription.cursor.as_deref().filter(|_| subscription.credit.is_some());
        let cursor = cursor.filter(|cursor| !cursor.is_empty());
        let ring = &self.server.ring;
        let (claim, first_waiting) = subscription.credit.map(|_| ring.custody().claim()).unzip();
        let start = ring.start(first_waiting.flatten().filter(|_| cursor.is_none()));
        let resumed = match ring.resume(cursor.unwrap_or(&ring.id(start.number - 1))) {
            Ok(resumed) => resumed,
            Err(sentence) => return self.refuse(id, &sentence),
        };

        let bounds = self.server.bounds();
        let (mut members, quorum) = start.membership;
        members.sort();
        let welcome = Welcome {
            node: self.server.manager.name(),
            members,
            quorum,
            messages: bounds.messages,
            bytes: bounds.bytes,
            cursor: subscription
                .cursor
                .as_ref()
                .map(|_| (self.server.ring.id(resumed.from - 1), resumed.same_run)),
        };
        // An application that says hello again without a cursor has lost its place, and learns how much it misses.
        let lost =
            self.sessions.get(id).filter(|_| subscription.cursor.as_ref().is_none_or(String::is_empty));
        let missed = lost.map_or(0, |session| session.backlog.lost_before(resumed.from));
        let backlog = Backlog::new(&subscription, &self.server.ring, resumed, missed, claim);
        let session = Session::new(welcome.frames(), backlog, bounds, Instant::now());
        self.sessions.insert(id.clone(), session);
        self.count();
    }

    fn refuse(&self, id: &PeerId, sentence: &str) {
        self.server.counters.refused.inc();
        self.send_to(id, frames::error(sentence));
    }

    /// Best effort: an application whose queue is full has enough to read.
    fn send_to(&self, id: &PeerId, message: Multipart) {
        let _ = self.sender.try_send(id, message);
    }

    fn on_link(&mut self, event: Result<Event, broadcast::error::RecvError>) {
        match event.map(|event| event.kind) {
            Ok(EventKind::Undelivered { to, .. }) => {
                if self.sessions.remove(&to).is_some() {
                    tracing::info!(app = %to, "an application disconnected");
                }
                self.count();
            }
            Ok(EventKind::Discarded { from, .. }) => {
                self.refuse(
                    &from,
                    &format!("the message exceeds the limit of {FRAMES} frames or {LARGEST} bytes"),
                );
            }
            // libzmq does not say which application disconnected: a ping to each finds out.
            Ok(EventKind::Disconnected) | Err(broadcast::error::RecvError::Lagged(_)) => {
                self.ping(Duration::ZERO)
            }
            _ => {}
        }
    }

    /// Pings the applications that were sent nothing for this long.
    fn ping(&mut self, silent: Duration) {
        let now = Instant::now();
        let sender = &self.sender;
        for (id, session) in &mut self.sessions {
            if now.duration_since(session.last_sent) >= silent {
                session.last_sent = now;
                let _ = sender.try_send(id, frames::ping());
            }
        }
    }

    fn count(&self) {
        self.server.counters.sessions.set(i64::try_from(self.sessions.len()).unwrap_or(i64::MAX));
    }

    async fn end(mut self, mut router: Router) {
        // The last answers follow the writes in progress.
        let last = async {
            self.write();
            while let Some(written) = self.writes.join_next().await {
                self.written(written.ok());
                self.write();
            }
        };
        if tokio::time::timeout(LINGER, last).await.is_err() {
            tracing::debug!("applications did not read all pending responses and events");
        }
        if self.sessions.values().any(Session::has_to_send) {
            tracing::warn!(
                "shutting down: some messages from applications could not be accepted in time and get no \
                 response"
            );
        }
        self.writes.abort_all();
        let now = SystemTime::now();
        for (id, session) in self.sessions.iter_mut().filter(|(id, _)| !self.writing.contains(id)) {
            let last = session.end(now);
            last.into_iter().for_each(|message| drop(self.sender.try_send(id, message)));
        }
        // Closing a socket with unread data discards the last data written. So wait until the applications
        // that got a bye have disconnected.
        self.sessions.retain(|_, session| session.backlog.is_counted());
        let all_gone = async {
            let mut unread = Vec::new();
            while !self.sessions.is_empty() {
                tokio::select! {
                    event = self.link.recv() => self.on_link(event),
                    count = router.recv_many(&mut unread) => if count == 0 { return } else { unread.clear() },
                }
            }
        };
        if tokio::time::timeout(LINGER, all_gone).await.is_err() {
            tracing::debug!("applications did not disconnect after the bye");
        }
        drop(self.sender);
        router.close(LINGER).await;
    }
}
