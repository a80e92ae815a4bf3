//! Messages to the holder of a lease: ordered per sender, and acknowledged once the child has accepted them.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`sender`], [`holder`] | the protocol of both ends, pure |
//! | [`frame`], [`bson`] | the wire formats: ours, and that of legacy (go-one) nodes |
//! | [`stdin`], [`acks`] | the formats to and from the child |
//! | [`Outbox`], [`Inbox`] | both ends with real connections |
//! | [`step_down`] | asking the holder to give up its lease |
//! | [`inquiry`] | asking the holder whether its job runs |
//! | [`compat`] | sending to a legacy node |
//!
//! `docs/promises/gone-runner.md` lists the guarantees and their limits.

pub mod acks;
pub mod bson;
pub mod compat;
mod error;
pub mod frame;
pub mod holder;
mod inbox;
pub mod inquiry;
mod lookup;
mod outbox;
mod request;
mod send_task;
pub mod sender;
pub mod stdin;
pub mod step_down;

pub use crate::published_key::PublishedKey;
pub use error::{LinkUpError, SendError};
pub use holder::{Delivery, HolderLimits, NotGiven, Origin};
pub use inbox::{Held, Inbox, InboxCounts, InboxOptions, Turn};
pub use lookup::{InLock, Lookup, LookupFuture, whereabouts};
pub use outbox::{Outbox, Receipt};
pub use sender::{Delivered, SendOptions, Whereabouts};

/// Encryption of connections. There is no default: plain text must be chosen explicitly.
#[derive(Clone, Debug)]
pub enum Encryption {
    /// CURVE with this key pair, which all nodes share; others are refused.
    Key(zmq_link::KeyPair),
    /// Neither encrypted nor authenticated, except towards a holder that has a [`PublishedKey`].
    PlainText,
}

impl Encryption {
    /// The encryption for a holder whose record has this key. A key file is never given up for it: its user may not
    /// trust all who can write to the store.
    ///
    /// # Errors
    /// If libzmq lacks CURVE.
    pub fn or_published(&self, key: Option<&PublishedKey>) -> Result<Self, zmq_link::KeyError> {
        match (self, key) {
            (Self::PlainText, Some(key)) => key.pair().map(Self::Key),
            _ => Ok(self.clone()),
        }
    }

    /// How to connect to a holder.
    fn towards_holder(&self) -> zmq_link::ServerSecurity {
        match self {
            Self::Key(key) => zmq_link::ServerSecurity::Curve { key: key.clone(), server: key.public() },
            Self::PlainText => zmq_link::ServerSecurity::PlainText,
        }
    }
}

/// Settings of an outbox.
#[derive(Clone, Debug)]
pub struct OutboxOptions {
    /// The key that all nodes share, or plain text.
    pub encryption: Encryption,
    /// Maximum number of unacknowledged messages per id; further sends wait.
    pub window: usize,
    /// Maximum size of unacknowledged messages per id, in bytes.
    pub window_bytes: usize,
    /// Maximum message size, in bytes.
    pub max_message: usize,
}

impl OutboxOptions {
    /// The defaults: 4096 unacknowledged messages or 8 MiB, messages of up to 1 MiB.
    pub fn new(encryption: Encryption) -> Self {
        Self { encryption, window: 4096, window_bytes: 8 << 20, max_message: 1 << 20 }
    }
}
