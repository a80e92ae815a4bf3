//! Sends to a legacy (go-one) node: one request, and one empty reply that only says that it arrived.

use std::time::Duration;

use bytes::Bytes;
use zmq_link::{DealerOptions, Limits, Link, RequestError, Requester, ServerSecurity};

use crate::message::bson;
use crate::message::error::LinkUpError;

/// Why a legacy node did not get a message.
#[derive(Debug, thiserror::Error)]
pub enum CompatError {
    /// The connection could not be created.
    #[error(transparent)]
    Link(#[from] LinkUpError),
    /// No reply.
    #[error("the node at {address} did not accept the message within {within:?}: {source}")]
    Request {
        /// Its address.
        address: String,
        /// The timeout.
        within: Duration,
        /// Why it failed.
        source: RequestError,
    },
}

/// A connection to a legacy holder. It sends one request at a time, which keeps the order as far as legacy nodes do.
#[derive(Debug)]
pub struct OriginalHolder {
    requester: Requester,
    address: String,
    _link: Link,
}

impl OriginalHolder {
    /// Connects in the background. `max_message` bounds messages, in bytes.
    ///
    /// # Errors
    /// [`LinkUpError`] when the address is invalid.
    pub async fn connect(address: &str, max_message: usize) -> Result<Self, LinkUpError> {
        let link = Link::start("compat")?;
        let mut options = DealerOptions::new("to a legacy node", address, ServerSecurity::PlainText);
        options.socket.max_message = max_message + (1 << 10);
        let bytes = options.socket.max_message * 2 + (1 << 20);
        options.socket.outbound = Limits { messages: 100, bytes };
        options.socket.inbound.bytes = options.socket.inbound.bytes.max(bytes);
        let requester = Requester::new(link.dealer(options).await?);
        Ok(Self { requester, address: address.to_owned(), _link: link })
    }

    /// Sends a message and waits for the reply. A legacy node replies before it handles the message, a
    /// gone-runner only after its child has accepted it.
    ///
    /// # Errors
    /// [`CompatError::Request`]; the message may have been delivered anyway.
    pub async fn send(&mut self, id: &str, data: &[u8], within: Duration) -> Result<(), CompatError> {
        let reply: Result<Vec<Bytes>, _> = self.requester.request([bson::encode(id, data)], within).await;
        reply.map(drop).map_err(|source| CompatError::Request {
            address: self.address.clone(),
            within,
            source,
        })
    }
}
