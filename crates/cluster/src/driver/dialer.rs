//! Outgoing connections: resolves a peer's address, dials it, and forwards its frames to the driver.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{broadcast, mpsc, oneshot};
use zmq_link::{
    Dealer, DealerOptions, DealerSender, EventKind, HandshakeFailure, Incoming, Limits, Link, ServerSecurity,
    SocketOptions,
};

use crate::core::Conn;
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
/// gives up after `within`, which the addresses of a host name share.
pub(crate) async fn run(
    link: Arc<Link>,
    options: DealerOptions,
    within: Duration,
    conn: Conn,
    driver: mpsc::Sender<(Conn, DialerEvent)>,
    mut stop: oneshot::Receiver<()>,
) {
    let found = tokio::select! {
        found = resolve(&options.endpoint) => found,
        _ = &mut stop => return,
    };
    match found {
        Ok(endpoints) => reach(&link, &options, &endpoints, within, (conn, &driver), &mut stop).await,
        Err(why) => drop(driver.send((conn, DialerEvent::Unreachable(why))).await),
    }
}

/// Connects to the first of these addresses that accepts connections.
async fn reach(
    link: &Link,
    options: &DealerOptions,
    endpoints: &[String],
    within: Duration,
    to: (Conn, &mpsc::Sender<(Conn, DialerEvent)>),
    stop: &mut oneshot::Receiver<()>,
) {
    // An address that drops all packets may only use up its share of the timeout.
    let share = within / u32::try_from(endpoints.len()).unwrap_or(u32::MAX).max(1);
    for (at, endpoint) in endpoints.iter().enumerate() {
        let options = DealerOptions { endpoint: endpoint.clone(), ..options.clone() };
        let others = (at + 1 < endpoints.len()).then_some(share);
        if !connect(link, options, to, stop, others).await {
            break;
        }
    }
}

/// Runs one connection until it closes. `others` is set if more addresses remain: an attempt that is refused
/// or takes longer than that is not reported, and returns true so that the next address is tried.
async fn connect(
    link: &Link,
    options: DealerOptions,
    (conn, driver): (Conn, &mpsc::Sender<(Conn, DialerEvent)>),
    stop: &mut oneshot::Receiver<()>,
    others: Option<Duration>,
) -> bool {
    let mut dealer = match link.dealer(options).await {
        Ok(dealer) => dealer,
        Err(error) => {
            // A send error means that the driver has stopped; this task ends anyway.
            let _ = driver.send((conn, DialerEvent::Unreachable(error.to_string()))).await;
            return false;
        }
    };
    let mut events = dealer.events();
    let begin = Instant::now();
    let mut since = Some(begin);
    if driver.send((conn, DialerEvent::Opened(dealer.sender()))).await.is_err() {
        return false;
    }
    // Catch up on anything that happened before we subscribed to events.
    let mut next_event = from_counters(&dealer);
    let next = loop {
        if let Some(kind) = next_event.take() {
            if others.is_some() && matches!(kind, DialerEvent::Unreachable(_)) {
                break true;
            }
            let is_up = matches!(kind, DialerEvent::Connected);
            // First deliver the frames that arrived before the close: one may be a goodbye.
            let last: Vec<_> =
                if is_up { Vec::new() } else { std::iter::from_fn(|| dealer.try_recv()).collect() };
            if !last.is_empty() && driver.send((conn, DialerEvent::Frames(last))).await.is_err() {
                break false;
            }
            if driver.send((conn, kind)).await.is_err() || !is_up {
                break false;
            }
            since = None;
        }
        let mut frames = Vec::new();
        let late = (begin + others.unwrap_or_default()).into();
        tokio::select! {
            biased;
            _ = &mut *stop => {
                await_peer_close(&mut dealer).await;
                break false;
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
                    break false;
                }
            }
            () = tokio::time::sleep_until(late), if others.is_some() && since.is_some() => break true,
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
            Some(DialerEvent::Unreachable("connection refused or host unreachable".to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use zmq_link::{KeyPair, RouterOptions, Security};

    use super::*;

    #[tokio::test]
    async fn libzmq_is_given_no_name_to_ask_for() {
        for as_it_is in
            ["tcp://10.0.0.1:9654", "tcp://[::1]:9654", "tcp://[fe80::1%eth0]:9654", "ipc:///run/n2"]
        {
            assert_eq!(resolve(as_it_is).await.unwrap(), [as_it_is]);
        }
        let found = resolve("tcp://localhost:9654").await.unwrap();
        let is_address =
            |endpoint: &String| endpoint["tcp://".len()..].parse::<std::net::SocketAddr>().is_ok();
        assert!(found.iter().all(is_address) && !found.is_empty(), "{found:?}");
        assert!(resolve("tcp://no.such.name.invalid:9654").await.unwrap_err().contains("name"));
    }

    #[tokio::test]
    async fn silent_peer_is_not_blamed_for_its_key() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let own = KeyPair::generate().unwrap();
        let attempt = Attempt { server: own.public(), own };
        let within = Duration::from_millis(20);
        let settings = Settings { connect_timeout: within, ..Settings::default() };
        let options = options(&format!("tcp://{}", silent.local_addr().unwrap()), &attempt, "n2", &settings);
        let (driver, mut received) = mpsc::channel(8);
        let (_stop, stopped) = oneshot::channel();
        tokio::spawn(run(Arc::new(Link::start("test").unwrap()), options, within, Conn(1), driver, stopped));
        assert!(matches!(received.recv().await, Some((_, DialerEvent::Opened(_)))));
        let event = tokio::time::timeout(within * 20, received.recv()).await;
        assert!(event.is_err(), "{event:?}");
    }

    #[tokio::test]
    async fn each_address_of_a_name_is_tried() {
        // A closed port, a silent listener, and the right address.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let link = Link::start("test").unwrap();
        let router = RouterOptions::new("test", "tcp://127.0.0.1:0", Security::PlainText);
        let router = link.router(router).await.unwrap();
        let silent = format!("tcp://{}", silent.local_addr().unwrap());
        let endpoints = ["tcp://127.0.0.1:1".to_owned(), silent, router.endpoint().to_owned()];
        let options = DealerOptions::new("test", "tcp://name:1", ServerSecurity::PlainText);
        let (driver, mut received) = mpsc::channel(8);
        let (_stop, mut stopped) = oneshot::channel();
        let reaching =
            reach(&link, &options, &endpoints, Duration::from_secs(1), (Conn(1), &driver), &mut stopped);
        let connected = async {
            while let Some((_, event)) = received.recv().await {
                match event {
                    DialerEvent::Opened(_) => {}
                    DialerEvent::Connected => return,
                    other => panic!("{other:?}"),
                }
            }
        };
        tokio::select! { () = reaching => panic!("it ended"), () = connected => {} }
    }
}
