//! Outgoing connections: resolves a peer's address, dials it, and forwards its frames to the driver.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{broadcast, mpsc, oneshot};
use zmq_link::{
    Dealer, DealerOptions, DealerSender, EventKind, HandshakeFailure, Incoming, Limits, Link, ServerSecurity,
    SocketOptions,
};

use crate::core::Conn;
use crate::driver::greeting::{Greeting, greet};
use crate::identity::Attempt;
use crate::settings::Settings;
use crate::wire::{Frame, LARGEST_FRAME};

/// How long a refused connection is retried, which lets a listener change its key unnoticed.
const RETRY_REFUSED_FOR: Duration = Duration::from_millis(60);
const RECONNECT_AFTER: Duration = Duration::from_millis(10);
/// How long a closing connection may take to send its last frame.
pub(crate) const CLOSE_LINGER: Duration = Duration::from_millis(200);
/// When libzmq closes a silent connection that no link uses any more. The read timeout ends a link sooner,
/// and can be raised up to this value while the link is up.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// How long to wait for the peer to close its end.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

const REFUSED: &str = "connection refused or host unreachable";
pub(crate) const CLOSED_AT_ONCE: &str =
    "connections are accepted and closed at once, as a port mapping does while the node behind it is down";

/// One attempt to connect to a peer.
#[derive(Debug)]
pub(crate) struct Dial {
    pub(crate) options: DealerOptions,
    /// When the caller gives up. The addresses of a host name share this time.
    pub(crate) within: Duration,
    /// Whether to check, after a hang-up, that a node listens there at all. The check takes a round trip, so
    /// it is only for the last key: the others are tried while the peer may still count as a member.
    pub(crate) checks_greeting: bool,
}

/// An event of a dialed connection, for the driver.
#[derive(Debug)]
pub(crate) enum DialerEvent {
    /// The socket is open; send frames through this handle.
    Opened(DealerSender),
    /// The handshake is done.
    Connected,
    /// Frames arrived.
    Frames(Vec<Incoming>),
    /// The peer could not be reached.
    Unreachable(String),
    /// The peer was reached, but the keys do not match.
    KeyMismatch(KeyMismatch),
    /// What looked like a key mismatch was none: no node listens there now.
    NoPeer(String),
    /// The connection closed.
    Ended,
}

/// Which key does not match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyMismatch {
    /// The peer does not know our key.
    OursRefused,
    /// The peer hung up during the handshake: most likely it has a different server key.
    TheirsDiffers,
    /// One end does not encrypt.
    NoCurve,
}

/// Options that every socket of a node shares.
pub(crate) fn set(options: &mut SocketOptions, settings: &Settings) {
    let bytes = LARGEST_FRAME + (16 << 20);
    options.inbound = Limits { messages: 4096, bytes };
    options.outbound = Limits { messages: 100_000, bytes };
    options.max_message = LARGEST_FRAME;
    options.max_frames = 2;
    options.heartbeat = settings.ping_interval;
    options.heartbeat_timeout = ABANDONED_AFTER.max(settings.read_timeout * 2);
    options.handshake = settings.connect_timeout;
}

pub(crate) fn options(addr: &str, attempt: &Attempt, node: &str, settings: &Settings) -> DealerOptions {
    let security = ServerSecurity::Curve { key: attempt.own.clone(), server: attempt.server };
    let mut options = DealerOptions::new(format!("to-{node}"), addr, security);
    (options.reconnect, options.reconnect_max) = (RECONNECT_AFTER, RECONNECT_AFTER);
    options.warn_of_handshakes = false;
    set(&mut options.socket, settings);
    // The caller's timeout must come first: libzmq reports its own as if the peer had hung up.
    options.socket.handshake += ABANDONED_AFTER;
    options
}

/// Resolves an endpoint's host name to all its current addresses. libzmq would resolve it on the I/O thread
/// of all connections, which would stall whenever a name server does not answer.
async fn resolve(endpoint: &str) -> Result<Vec<String>, String> {
    let Some(to) = endpoint.strip_prefix("tcp://").filter(|to| !to.starts_with('[')) else {
        return Ok(vec![endpoint.to_owned()]);
    };
    let found = tokio::net::lookup_host(to)
        .await
        .map_err(|error| format!("cannot resolve the host name: {error}"))?;
    let found: Vec<_> = found.map(|addr| format!("tcp://{addr}")).collect();
    if found.is_empty() { Err("the host name resolves to no address".to_owned()) } else { Ok(found) }
}

/// Runs until the connection fails or closes, or `stop` is dropped. A silent peer causes no event: the caller
/// gives up.
pub(crate) async fn run(
    link: Arc<Link>,
    dial: Dial,
    conn: Conn,
    driver: mpsc::Sender<(Conn, DialerEvent)>,
    mut stop: oneshot::Receiver<()>,
) {
    let found = tokio::select! {
        found = resolve(&dial.options.endpoint) => found,
        _ = &mut stop => return,
    };
    match found {
        Ok(endpoints) => reach(&link, &dial, &endpoints, (conn, &driver), &mut stop).await,
        Err(why) => drop(driver.send((conn, DialerEvent::Unreachable(why))).await),
    }
}

/// Connects to the first of these addresses that accepts connections.
async fn reach(
    link: &Link,
    dial: &Dial,
    endpoints: &[String],
    to: (Conn, &mpsc::Sender<(Conn, DialerEvent)>),
    stop: &mut oneshot::Receiver<()>,
) {
    // An address that drops all packets may only use up its share of the timeout.
    let share = dial.within / u32::try_from(endpoints.len()).unwrap_or(u32::MAX).max(1);
    for (at, endpoint) in endpoints.iter().enumerate() {
        let options = DealerOptions { endpoint: endpoint.clone(), ..dial.options.clone() };
        let others = (at + 1 < endpoints.len()).then_some(share);
        match connect(link, options, to, stop, others, dial.checks_greeting).await {
            Outcome::Reported => return,
            Outcome::NextAddress => continue,
            Outcome::HungUp => {}
        }
        let greeting = tokio::select! {
            greeting = greet(endpoint) => greeting,
            _ = &mut *stop => return,
        };
        let event = match greeting {
            Greeting::Node | Greeting::Foreign => DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers),
            Greeting::Closed | Greeting::Refused if others.is_some() => continue,
            Greeting::Closed => DialerEvent::NoPeer(CLOSED_AT_ONCE.to_owned()),
            Greeting::Refused => DialerEvent::NoPeer(REFUSED.to_owned()),
        };
        return drop(to.1.send((to.0, event)).await);
    }
}

/// How a connection ended.
enum Outcome {
    /// The driver knows, or does not care.
    Reported,
    /// This address failed, and others remain.
    NextAddress,
    /// The other end hung up during the handshake, and the greeting has yet to be checked.
    HungUp,
}

/// Runs one connection until it closes. `others` is set if more addresses remain: an attempt that is refused
/// or takes longer than that is not reported.
async fn connect(
    link: &Link,
    options: DealerOptions,
    (conn, driver): (Conn, &mpsc::Sender<(Conn, DialerEvent)>),
    stop: &mut oneshot::Receiver<()>,
    others: Option<Duration>,
    checks_greeting: bool,
) -> Outcome {
    let mut dealer = match link.dealer(options).await {
        Ok(dealer) => dealer,
        Err(error) => {
            // A send error means that the driver has stopped; this task ends anyway.
            let _ = driver.send((conn, DialerEvent::Unreachable(error.to_string()))).await;
            return Outcome::Reported;
        }
    };
    let mut events = dealer.events();
    let begin = Instant::now();
    let mut since = Some(begin);
    if driver.send((conn, DialerEvent::Opened(dealer.sender()))).await.is_err() {
        return Outcome::Reported;
    }
    // Catch up on anything that happened before we subscribed to events.
    let mut next_event = from_counters(&dealer);
    let next = loop {
        if let Some(kind) = next_event.take() {
            if others.is_some() && matches!(kind, DialerEvent::Unreachable(_)) {
                break Outcome::NextAddress;
            }
            if checks_greeting && matches!(kind, DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers)) {
                break Outcome::HungUp;
            }
            let is_up = matches!(kind, DialerEvent::Connected);
            // First deliver the frames that arrived before the close: one may be a goodbye.
            let last: Vec<_> =
                if is_up { Vec::new() } else { std::iter::from_fn(|| dealer.try_recv()).collect() };
            if !last.is_empty() && driver.send((conn, DialerEvent::Frames(last))).await.is_err() {
                break Outcome::Reported;
            }
            if driver.send((conn, kind)).await.is_err() || !is_up {
                break Outcome::Reported;
            }
            since = None;
        }
        let mut frames = Vec::new();
        let late = (begin + others.unwrap_or_default()).into();
        tokio::select! {
            biased;
            _ = &mut *stop => {
                await_peer_close(&mut dealer).await;
                break Outcome::Reported;
            }
            event = events.recv() => next_event = match event {
                Ok(event) => to_dialer_event(&event.kind, since),
                Err(broadcast::error::RecvError::Lagged(_)) => from_counters(&dealer),
                Err(broadcast::error::RecvError::Closed) => Some(DialerEvent::Ended),
            },
            count = dealer.recv_many(&mut frames) => {
                if count == 0 {
                    next_event = Some(DialerEvent::Ended);
                } else if driver.send((conn, DialerEvent::Frames(frames))).await.is_err() {
                    break Outcome::Reported;
                }
            }
            () = tokio::time::sleep_until(late), if others.is_some() && since.is_some() => break Outcome::NextAddress,
        }
    };
    dealer.close(CLOSE_LINGER).await;
    next
}

/// Keeps reading briefly until the peer hangs up too. Closing a connection with unread data discards the last
/// data written, which may be a goodbye.
async fn await_peer_close(dealer: &mut Dealer) {
    let all = async {
        let mut frames = Vec::new();
        while dealer.recv_many(&mut frames).await > 0 {
            let closed = Frame::Closed.encode();
            if frames.drain(..).any(|incoming| incoming.message.first() == Some(&closed)) {
                return;
            }
        }
    };
    // After the timeout, our last frames have had enough time.
    let _ = tokio::time::timeout(PEER_CLOSE_TIMEOUT, all).await;
}

fn from_counters(dealer: &Dealer) -> Option<DialerEvent> {
    let counted = dealer.counters();
    if counted.disconnected > 0 {
        Some(DialerEvent::Ended)
    } else if counted.handshake_failed_auth > 0 {
        Some(DialerEvent::KeyMismatch(KeyMismatch::OursRefused))
    } else if counted.handshake_failed_other + counted.handshake_failed_protocol > 0 {
        Some(DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers))
    } else {
        (counted.connected > 0).then_some(DialerEvent::Connected)
    }
}

/// Translates a socket event. `since` is when dialing began; `None` once the connection is established.
fn to_dialer_event(kind: &EventKind, since: Option<Instant>) -> Option<DialerEvent> {
    match kind {
        EventKind::Connected => Some(DialerEvent::Connected),
        EventKind::Disconnected => Some(DialerEvent::Ended),
        EventKind::HandshakeFailed(HandshakeFailure::Auth { .. }) => {
            Some(DialerEvent::KeyMismatch(KeyMismatch::OursRefused))
        }
        EventKind::HandshakeFailed(HandshakeFailure::MechanismMismatch) => {
            Some(DialerEvent::KeyMismatch(KeyMismatch::NoCurve))
        }
        EventKind::HandshakeFailed(_) => Some(DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers)),
        EventKind::Retried { .. } if since.is_some_and(|since| since.elapsed() > RETRY_REFUSED_FOR) => {
            Some(DialerEvent::Unreachable(REFUSED.to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
