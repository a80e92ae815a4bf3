//! Incoming connections: one listening socket for all peers.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{broadcast, mpsc, oneshot};
use zmq_link::{Event, EventKind, Incoming, KeyPair, LinkError, PeerId, PublicKey, Router};

use crate::driver::dialer::CLOSE_LINGER;

/// Interval between attempts to listen again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An event of the listening socket, for the driver.
#[derive(Debug)]
pub(crate) enum ListenerEvent {
    /// Frames arrived.
    Frames(Vec<Incoming>),
    /// A peer's connection ended; libzmq does not say which peer's.
    SomePeerDisconnected,
    /// This peer can no longer be sent to.
    Unreachable(PeerId),
    /// A connection was refused.
    Refused(Event),
}

/// A new key pair for the listener, and where to report the result.
pub(crate) type Rebind = (KeyPair, oneshot::Sender<Result<(), LinkError>>);

/// The public key of the listener; `None` while it does not listen.
#[derive(Debug, Clone)]
pub(crate) struct ServerKey(Arc<Mutex<Option<PublicKey>>>);

impl ServerKey {
    pub(crate) fn new(key: PublicKey) -> Self {
        Self(Arc::new(Mutex::new(Some(key))))
    }

    pub(crate) fn key(&self) -> Option<PublicKey> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, key: Option<PublicKey>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = key;
    }
}

/// Rebinds with this key pair; returns the pair if the address cannot be bound.
async fn listen_with(
    router: &Router,
    key: KeyPair,
    server_key: &ServerKey,
) -> Result<(), (KeyPair, LinkError)> {
    server_key.set(None);
    if let Err(error) = router.rebind(key.clone()).await {
        tracing::error!(address = router.endpoint(), %error, "cannot listen for peers, retrying each second");
        return Err((key, error));
    }
    server_key.set(Some(key.public()));
    Ok(())
}

/// Runs until the driver ends.
pub(crate) async fn run(
    mut router: Router,
    mut events: broadcast::Receiver<Event>,
    driver: mpsc::Sender<ListenerEvent>,
    mut rebinds: mpsc::Receiver<Rebind>,
    server_key: ServerKey,
) {
    // A key pair whose rebind failed and will be retried.
    let mut failed: Option<KeyPair> = None;
    loop {
        let mut frames = Vec::new();
        let next_event = tokio::select! {
            biased;
            event = events.recv() => match event {
                Ok(event) => to_listener_event(event),
                Err(broadcast::error::RecvError::Lagged(_)) => Some(ListenerEvent::SomePeerDisconnected),
                Err(broadcast::error::RecvError::Closed) => break,
            },
            rebind = rebinds.recv() => {
                let Some((key, reply)) = rebind else { break };
                let outcome = listen_with(&router, key, &server_key).await.map_err(|(key, error)| {
                    failed = Some(key);
                    error
                });
                if outcome.is_ok() {
                    failed = None;
                }
                // The caller may have stopped waiting.
                let _ = reply.send(outcome);
                Some(ListenerEvent::SomePeerDisconnected)
            }
            () = tokio::time::sleep(RETRY_AFTER), if failed.is_some() => {
                let Some(key) = failed.take() else { continue };
                match listen_with(&router, key, &server_key).await {
                    Ok(()) => tracing::info!(address = router.endpoint(), "listening for peers again"),
                    Err((key, _)) => failed = Some(key),
                }
                None
            }
            count = router.recv_many(&mut frames) => {
                if count == 0 {
                    break;
                }
                Some(ListenerEvent::Frames(frames))
            }
        };
        if let Some(next_event) = next_event
            && driver.send(next_event).await.is_err()
        {
            break;
        }
    }
    router.close(CLOSE_LINGER).await;
}

fn to_listener_event(event: Event) -> Option<ListenerEvent> {
    match event.kind {
        EventKind::Disconnected => Some(ListenerEvent::SomePeerDisconnected),
        EventKind::Undelivered { to, .. } => Some(ListenerEvent::Unreachable(to)),
        EventKind::HandshakeFailed(_) | EventKind::AcceptFailed { .. } => Some(ListenerEvent::Refused(event)),
        _ => None,
    }
}
