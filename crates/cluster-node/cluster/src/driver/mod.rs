//! The thread that runs [`Core`] over ZeroMQ.

mod clock;
pub(crate) mod dialer;
pub(crate) mod greeting;
mod keys;
mod listener;
mod refusals;
mod shared;
mod step;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use zmq_link::{
    DealerSender, Incoming, Link, LinkError, PeerId, PublicKey, RouterOptions, RouterSender, Security,
};

use crate::core::{Conn, Core, DialFailure, Time};
use crate::driver::dialer::DialerEvent;
use crate::driver::listener::{ListenerEvent, Rebind, ServerKey};
use crate::error::ClusterError;
use crate::event::{Event, Level, LogLine};
use crate::identity::Attempt;
use crate::wire::Frame;

pub(crate) use keys::Keys;
pub(crate) use refusals::describe_mismatch;
pub(crate) use shared::Shared;

/// Capacity of each queue of socket events for the driver.
const BATCHES: usize = 64;
/// How long the last messages may take to be sent.
const LINGER: Duration = Duration::from_millis(500);
/// Delays at which all incoming connections are probed after one of them closed.
const PROBES: [Duration; 3] = [Duration::ZERO, Duration::from_millis(8), Duration::from_millis(25)];
/// Longest time that a shutdown may wait.
const LONGEST_DRAIN: Duration = Duration::from_secs(86_400);
/// Time allowed for replacing links before a key change. Any others are reestablished afterwards.
const RENEW: Duration = Duration::from_secs(1);
/// Interval between checks whether the links have been replaced.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum outgoing connections per `Link`: each uses three of the 1023 sockets that libzmq allows it.
const DIALED: usize = 300;
/// Refused connections are logged at most once per host in this interval.
const LOG_REFUSED_EVERY: Duration = Duration::from_secs(1);

/// A command from the application to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Listen(String, oneshot::Sender<Result<String, ClusterError>>),
    /// The listener's key pair may have changed.
    Rekey(oneshot::Sender<Result<(), ClusterError>>),
    Shutdown {
        drain: Duration,
    },
}

/// A connection in use.
#[derive(Debug)]
enum Connection {
    /// Outgoing. Dropping `_stop` closes it.
    Dialed {
        node: Arc<str>,
        keys: Attempt,
        addr: String,
        sender: Option<DealerSender>,
        /// The handshake is done.
        is_up: bool,
        _stop: oneshot::Sender<()>,
    },
    /// Incoming.
    Accepted { id: PeerId, key: Option<PublicKey> },
}

/// Handles to the listening socket.
#[derive(Debug)]
struct Listening {
    sender: RouterSender,
    rebinds: mpsc::Sender<Rebind>,
    server_key: ServerKey,
    address: String,
}

pub(crate) struct Driver {
    shared: Arc<Shared>,
    /// The first one also listens. Outgoing connections fill them in order.
    links: Vec<Arc<Link>>,
    connections: HashMap<Conn, Connection>,
    /// The peer behind a routing id: its connection, and the name that its key proved.
    accepted: HashMap<PeerId, (Conn, Arc<str>)>,
    listening: Option<Listening>,
    dialer_events: mpsc::Sender<(Conn, DialerEvent)>,
    listener_events: mpsc::Sender<ListenerEvent>,
    probes: Vec<Time>,
    /// Version of the keys against which all links were checked.
    keys_version: u64,
    refused: HashMap<String, Instant>,
    /// Shutdown deadline: when to stop waiting for acknowledgements.
    ends_by: Option<Instant>,
    /// Incoming connections whose peer has not confirmed our goodbye yet, with the time at which it was sent.
    closing: HashMap<PeerId, Instant>,
}

impl Driver {
    /// Runs the driver on a thread of its own until it receives [`Command::Shutdown`].
    pub(crate) fn start(
        shared: Arc<Shared>,
        (link, work): (Link, impl Future<Output = ()> + Send + 'static),
    ) -> std::io::Result<mpsc::UnboundedSender<Command>> {
        let (sender, commands) = mpsc::unbounded_channel();
        let runtime = threads::local_runtime()?;
        runtime.spawn(work);
        let name = format!("cluster-{}", shared.name);
        threads::spawn(name, move || {
            runtime.block_on(Self::run(Arc::clone(&shared), link, commands));
            // Do not wait for pending DNS lookups.
            runtime.shutdown_background();
            shared.hub.close();
            shared.ended.store(true, SeqCst);
            shared.end.notify_waiters();
            shared.capacity_freed.notify_waiters();
        })?;
        Ok(sender)
    }

    async fn run(shared: Arc<Shared>, link: Link, mut commands: mpsc::UnboundedReceiver<Command>) {
        let ((dialer_events, mut from_dialer), (listener_events, mut from_listener)) =
            (mpsc::channel(BATCHES), mpsc::channel(BATCHES));
        let waker = shared.waker();
        let mut driver = Self {
            shared,
            links: vec![Arc::new(link)],
            connections: HashMap::new(),
            accepted: HashMap::new(),
            listening: None,
            dialer_events,
            listener_events,
            probes: Vec::new(),
            keys_version: 0,
            refused: HashMap::new(),
            ends_by: None,
            closing: HashMap::new(),
        };
        loop {
            waker.lower();
            let wait = driver.step();
            if driver.is_done() {
                break;
            }
            tokio::select! {
                () = waker.woken() => {}
                () = tokio::time::sleep(wait) => {}
                Some((conn, event)) = from_dialer.recv() => driver.on_dialer_event(conn, event),
                Some(event) = from_listener.recv() => driver.on_listener_event(event),
                Some(command) = commands.recv() => driver.execute(command).await,
            }
            // Handle all other events before the next step.
            for _ in 0..BATCHES {
                if let Ok((conn, event)) = from_dialer.try_recv() {
                    driver.on_dialer_event(conn, event);
                } else if let Ok(event) = from_listener.try_recv() {
                    driver.on_listener_event(event);
                } else {
                    break;
                }
            }
        }
        drop((from_dialer, from_listener));
        driver.end().await;
    }

    fn is_done(&self) -> bool {
        let (Some(by), now) = (self.ends_by, Instant::now()) else { return false };
        // Closing a connection with unread data discards the last data written.
        let confirmed = self.closing.values().all(|since| now.duration_since(*since) > dialer::CLOSE_LINGER);
        now >= by || confirmed && self.shared.core().unacknowledged() == 0
    }

    async fn end(mut self) {
        self.shared.core().stop(self.shared.clock.now());
        self.step();
        self.connections.clear();
        self.listening = None;
        // Dropped connections are still sending their last frames; a link closes when they are done.
        let by = Instant::now() + LINGER;
        for mut link in self.links {
            loop {
                match Arc::try_unwrap(link) {
                    Ok(link) => {
                        link.close(LINGER).await;
                        break;
                    }
                    Err(_) if Instant::now() > by => break,
                    Err(shared) => link = shared,
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }

    /// A link with capacity for one more outgoing connection.
    fn link_with_capacity(&mut self) -> Result<Arc<Link>, LinkError> {
        // Each outgoing connection holds a reference to its link.
        if let Some(link) = self.links.iter().find(|link| Arc::strong_count(link) <= DIALED) {
            return Ok(Arc::clone(link));
        }
        let link = Arc::new(Link::start(&self.shared.name)?);
        self.links.push(Arc::clone(&link));
        Ok(link)
    }

    async fn execute(&mut self, command: Command) {
        match command {
            Command::Listen(endpoint, reply) => {
                // The caller may have stopped waiting.
                let _ = reply.send(self.listen(endpoint).await);
            }
            Command::Rekey(reply) => self.rekey(reply),
            Command::Shutdown { drain } => {
                let by = Instant::now() + drain.min(LONGEST_DRAIN);
                self.ends_by = Some(self.ends_by.map_or(by, |earlier| earlier.min(by)));
            }
        }
    }

    async fn listen(&mut self, endpoint: String) -> Result<String, ClusterError> {
        if let Some(listening) = &self.listening {
            return Err(ClusterError::Listening(listening.address.clone()));
        }
        let (server_key, allowed) = {
            let keys = self.shared.keys();
            (keys.server_key()?, keys.allowed())
        };
        let security = Security::Curve { key: server_key.clone(), allowed };
        let mut options = RouterOptions::new(format!("cluster-{}", self.shared.name), endpoint, security);
        dialer::set(&mut options.socket, self.shared.core().settings());
        let router = self.links[0].router(options).await?;
        let address = router.endpoint().to_owned();
        let (rebinds, requests) = mpsc::channel(1);
        let server_key = ServerKey::new(server_key.public());
        let (sender, events) = (router.sender(), router.events());
        self.listening =
            Some(Listening { sender, rebinds, server_key: server_key.clone(), address: address.clone() });
        tokio::spawn(listener::run(router, events, self.listener_events.clone(), requests, server_key));
        Ok(address)
    }

    /// Rebinds the listener if its key pair has changed.
    fn rekey(&mut self, reply: oneshot::Sender<Result<(), ClusterError>>) {
        let server_key = match self.shared.keys().server_key() {
            Ok(server_key) => server_key,
            Err(error) => return drop(reply.send(Err(error.into()))),
        };
        let Some(listening) = &self.listening else { return drop(reply.send(Ok(()))) };
        if listening.server_key.key() == Some(server_key.public()) {
            return drop(reply.send(Ok(())));
        }
        let (rebinds, shared) = (listening.rebinds.clone(), Arc::clone(&self.shared));
        tokio::spawn(async move {
            // Rebinding closes incoming links, so first replace them with outgoing ones where possible.
            let begin = Instant::now();
            shared.with(Core::renew_accepted);
            while shared.core().is_renewing() && begin.elapsed() < RENEW {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            // The keys may have changed again meanwhile.
            let server_key = shared.keys().server_key().unwrap_or(server_key);
            let (rebound, outcome) = oneshot::channel();
            let sent = rebinds.send((server_key, rebound)).await.is_ok();
            let outcome =
                if sent { outcome.await.unwrap_or(Err(LinkError::Closed)) } else { Err(LinkError::Closed) };
            // The caller may have stopped waiting.
            let _ = reply.send(outcome.map_err(Into::into));
        });
    }

    // --- events from sockets

    fn on_dialer_event(&mut self, conn: Conn, event: DialerEvent) {
        let now = self.shared.clock.now();
        let Some(Connection::Dialed { node, keys, addr, sender, is_up, .. }) =
            self.connections.get_mut(&conn)
        else {
            return;
        };
        match event {
            DialerEvent::Opened(opened) => *sender = Some(opened),
            DialerEvent::Connected => {
                *is_up = true;
                self.shared.core().connected(conn);
            }
            DialerEvent::Frames(frames) => {
                let mut core = self.shared.core();
                for frame in frames.into_iter().filter_map(|incoming| incoming.message.into_frames().next()) {
                    core.received(conn, frame, now);
                }
            }
            DialerEvent::Unreachable(why) => {
                let why = format!("{addr}: {why}");
                self.shared.core().dial_failed(conn, DialFailure::Unreachable(why), now);
            }
            DialerEvent::NoPeer(why) => {
                // This was the last key: the next attempt starts with the first again.
                self.shared.keys().try_next(node);
                self.shared.core().dial_failed(conn, DialFailure::Unreachable(format!("{addr}: {why}")), now);
            }
            DialerEvent::KeyMismatch(mismatch) => {
                let more = self.shared.keys().try_next(node);
                let why = format!(
                    "{addr}: {} (our key is {})",
                    describe_mismatch(mismatch),
                    keys.own.public().id()
                );
                let failure = if more { DialFailure::TryNext } else { DialFailure::Denied(why) };
                self.shared.core().dial_failed(conn, failure, now);
            }
            DialerEvent::Ended => self.shared.core().disconnected(conn, now),
        }
    }

    fn on_listener_event(&mut self, event: ListenerEvent) {
        let now = self.shared.clock.now();
        match event {
            ListenerEvent::Frames(frames) => self.on_frames(frames, now),
            ListenerEvent::SomePeerDisconnected => self.probes.extend(PROBES.map(|after| now + after)),
            ListenerEvent::Unreachable(id) => {
                self.closing.remove(&id);
                if let Some((conn, _)) = self.accepted.get(&id) {
                    self.shared.core().disconnected(*conn, now);
                }
            }
            ListenerEvent::Refused(event) => self.on_refused(&event),
        }
    }

    fn on_frames(&mut self, frames: Vec<Incoming>, now: Time) {
        let mut core = self.shared.core();
        for Incoming { from, message } in frames {
            let (Some(name), Some(frame)) = (from.name.as_ref(), message.into_frames().next()) else {
                continue;
            };
            if self.closing.contains_key(&from.id) {
                if frame == Frame::Closed.encode() {
                    self.closing.remove(&from.id);
                }
                continue;
            }
            // A routing id proves nothing: the name authenticated by this connection's key must match too.
            let known = self.accepted.get(&from.id).filter(|(_, known)| known == name).map(|(conn, _)| *conn);
            let conn = match known {
                Some(conn) => conn,
                None => {
                    let Some(conn) = core.accepted(name) else { continue };
                    if let Some((old, _)) = self.accepted.insert(from.id.clone(), (conn, Arc::clone(name))) {
                        self.connections.remove(&old);
                        core.disconnected(old, now);
                    }
                    self.connections
                        .insert(conn, Connection::Accepted { id: from.id.clone(), key: from.key });
                    conn
                }
            };
            core.received(conn, frame, now);
        }
    }

    fn on_refused(&mut self, event: &zmq_link::Event) {
        use zmq_link::EventKind::HandshakeFailed;
        use zmq_link::HandshakeFailure::{Auth, MechanismMismatch, WrongServerKey};
        // Count only key failures: health checks and port scans just connect and close.
        if let HandshakeFailed(Auth { .. } | WrongServerKey | MechanismMismatch) = event.kind {
            self.shared.denied.fetch_add(1, SeqCst);
        }
        let peer = event.peer.clone().unwrap_or_else(|| "an unknown address".to_owned());
        let host = peer.rsplit_once(':').map_or(peer.as_str(), |(host, _)| host).to_owned();
        let at = Instant::now();
        self.refused.retain(|_, logged_at| at.duration_since(*logged_at) < LOG_REFUSED_EVERY);
        if self.refused.contains_key(&host) {
            return;
        }
        self.refused.insert(host, at);
        let own = self.listening.as_ref().and_then(|listening| listening.server_key.key());
        let own = own.map(|key| key.id().to_string());
        let why = refusals::refusal(&event.kind);
        let message = format!("refused {peer}: {why} (our key is {})", own.unwrap_or_default());
        self.shared.hub.publish(vec![Event::Log(LogLine { level: Level::Warn, message })]);
    }
}

#[cfg(test)]
mod tests;
