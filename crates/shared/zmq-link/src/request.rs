//! Request-reply messaging, compatible with peers that use REQ and REP sockets.
//!
//! On the wire, a request is an envelope, an empty frame and the body. This lets a ROUTER talk to REQ sockets
//! and a DEALER to REP sockets without their lockstep: neither a lost reply nor a slow request blocks other
//! requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::dealer::Dealer;
use crate::error::{RequestError, SendError};
use crate::message::{Multipart, Peer};
use crate::router::{Router, RouterSender};

/// Maximum number of frames in an envelope.
const ENVELOPE: usize = 8;

/// Receives requests, like a REP socket.
#[derive(Debug)]
pub struct Responder {
    router: Router,
}

/// A request, to be answered once.
#[derive(Debug)]
pub struct Request {
    /// The peer that sent it.
    pub from: Arc<Peer>,
    /// The frames after the envelope.
    pub body: Vec<Bytes>,
    envelope: Vec<Bytes>,
    sender: RouterSender,
}

impl Responder {
    /// Receives requests on this socket.
    pub fn new(router: Router) -> Self {
        Self { router }
    }

    /// The socket.
    pub fn router(&self) -> &Router {
        &self.router
    }

    /// Receives the next request; `None` once the socket is closed. Like REP, skips messages without an
    /// envelope. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Request> {
        loop {
            let incoming = self.router.recv().await?;
            if let Some((envelope, body)) = open_envelope(incoming.message) {
                let sender = self.router.sender();
                return Some(Request { from: incoming.from, body, envelope, sender });
            }
            tracing::debug!(peer = %incoming.from.id, "ignored a message that is not a request");
        }
    }
}

impl Request {
    /// Sends the reply with [`RouterSender::deliver`].
    ///
    /// # Errors
    ///
    /// The requester has disconnected, or the reply is too large.
    pub async fn answer(self, body: impl IntoIterator<Item = impl Into<Bytes>>) -> Result<(), SendError> {
        let mut message: Multipart = self.envelope.into_iter().collect();
        message.push(Bytes::new());
        body.into_iter().for_each(|frame| message.push(frame));
        self.sender.deliver(&self.from.id, message).await
    }
}

/// Splits a message at its first empty frame into envelope and body.
fn open_envelope(message: Multipart) -> Option<(Vec<Bytes>, Vec<Bytes>)> {
    let empty = message.iter().take(ENVELOPE + 1).position(|frame| frame.is_empty())?;
    let mut envelope: Vec<Bytes> = message.into_frames().collect();
    let body = envelope.split_off(empty + 1);
    envelope.pop();
    Some((envelope, body))
}

/// Sends requests like a REQ socket, but matches each reply to its request.
#[derive(Debug)]
pub struct Requester {
    dealer: Dealer,
    last: u32,
}

impl Requester {
    /// Sends requests over this socket.
    pub fn new(dealer: Dealer) -> Self {
        Self { dealer, last: 0 }
    }

    /// The socket.
    pub fn dealer(&self) -> &Dealer {
        &self.dealer
    }

    /// Sends a request and waits for its reply. Replies to earlier requests are ignored.
    ///
    /// # Errors
    ///
    /// [`RequestError::TimedOut`] after `limit`, which includes the wait for a connection.
    pub async fn request(
        &mut self,
        body: impl IntoIterator<Item = impl Into<Bytes>>,
        limit: Duration,
    ) -> Result<Vec<Bytes>, RequestError> {
        self.last = self.last.wrapping_add(1);
        let number = self.last.to_be_bytes();
        let mut message = Multipart::single(number.to_vec());
        message.push(Bytes::new());
        body.into_iter().for_each(|frame| message.push(frame));
        let answer = async {
            self.dealer.sender().send(message).await?;
            while let Some(incoming) = self.dealer.recv().await {
                if let Some((envelope, body)) = open_envelope(incoming.message)
                    && envelope.len() == 1
                    && envelope[0][..] == number
                {
                    return Ok(body);
                }
            }
            Err(SendError::Closed.into())
        };
        tokio::time::timeout(limit, answer).await.unwrap_or(Err(RequestError::TimedOut))
    }
}
