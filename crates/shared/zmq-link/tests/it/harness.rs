//! Shared test helpers: links, socket pairs, numbered messages and waiting for events.

use std::time::Duration;

use tokio::sync::broadcast;
use zmq_link::{
    Authenticator, Dealer, DealerOptions, Event, EventKind, Incoming, KeyPair, Link, Multipart, PeerId,
    Router, RouterOptions, Security, ServerSecurity, SocketOptions,
};

/// Timeout for anything that is immediate on an idle machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

pub(crate) const ANY_PORT: &str = "tcp://127.0.0.1:*";

pub(crate) fn link() -> Link {
    Link::start("test").unwrap()
}

pub(crate) fn plain_router() -> RouterOptions {
    let mut options = RouterOptions::new("server", ANY_PORT, Security::PlainText);
    long_heartbeat_timeout(&mut options.socket);
    options
}

pub(crate) fn plain_dealer(endpoint: &str) -> DealerOptions {
    let mut options = DealerOptions::new("client", endpoint, ServerSecurity::PlainText);
    long_heartbeat_timeout(&mut options.socket);
    options
}

/// A socket that is not being read answers no heartbeats, and a busy machine is slow.
fn long_heartbeat_timeout(socket: &mut SocketOptions) {
    socket.heartbeat_timeout = LIMIT * 2;
}

/// Options for a CURVE router that allows these keys, and its authenticator.
pub(crate) fn curve_router(key: &KeyPair, allowed: &[(&KeyPair, &str)]) -> (RouterOptions, Authenticator) {
    let keys = allowed.iter().map(|(key, name)| (key.public(), *name));
    let allowed = Authenticator::new(keys).unwrap();
    let security = Security::Curve { key: key.clone(), allowed: allowed.clone() };
    let mut options = RouterOptions::new("server", ANY_PORT, security);
    long_heartbeat_timeout(&mut options.socket);
    (options, allowed)
}

pub(crate) fn curve_dealer(endpoint: &str, key: &KeyPair, server: &KeyPair) -> DealerOptions {
    let security = ServerSecurity::Curve { key: key.clone(), server: server.public() };
    let mut options = DealerOptions::new("client", endpoint, security);
    long_heartbeat_timeout(&mut options.socket);
    options
}

/// A connected server and client, and the client's routing ID.
pub(crate) async fn connected(link: &Link, options: RouterOptions) -> (Router, Dealer, PeerId) {
    let mut router = link.router(options).await.unwrap();
    let dealer = link.dealer(plain_dealer(router.endpoint())).await.unwrap();
    dealer.sender().send(text("hello")).await.unwrap();
    let hello = next(&mut router).await;
    (router, dealer, hello.from.id.clone())
}

pub(crate) fn text(text: &str) -> Multipart {
    Multipart::single(text.as_bytes().to_vec())
}

/// A message that begins with a number.
pub(crate) fn numbered(number: u64, size: usize) -> Multipart {
    let mut bytes = number.to_be_bytes().to_vec();
    bytes.resize(size.max(8), 7);
    Multipart::single(bytes)
}

pub(crate) fn number(message: &Multipart) -> u64 {
    u64::from_be_bytes(message[0][..8].try_into().unwrap())
}

pub(crate) async fn next(router: &mut Router) -> Incoming {
    within("a message", router.recv()).await.unwrap()
}

/// Awaits a future with a timeout.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(testkit::scaled(LIMIT), future).await {
        Ok(value) => value,
        Err(_) => panic!("waited in vain for {what}"),
    }
}

/// Waits for the first event that matches.
pub(crate) async fn event(
    what: &str,
    events: &mut broadcast::Receiver<Event>,
    is_match: impl Fn(&EventKind) -> bool,
) -> Event {
    within(what, async {
        loop {
            let event = events.recv().await.unwrap();
            if is_match(&event.kind) {
                return event;
            }
        }
    })
    .await
}
