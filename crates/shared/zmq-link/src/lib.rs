//! Links between processes over ZeroMQ. No other crate uses ZeroMQ directly.
//!
//! A [`Link`] is a set of sockets that only its owner, one thread or task, touches. [`Router`] and [`Dealer`]
//! are async handles backed by bounded queues: `send` waits for capacity, a full inbound queue applies
//! back-pressure, and every dropped message is counted and reported. See `docs/design/cluster.md` for the
//! design.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use zmq_link::{Authenticator, KeyPair, Link, Multipart, RouterOptions, Security};
//!
//! let key = KeyPair::generate()?;
//! let allowed = Authenticator::new([(key.public(), "n1")])?;
//! let link = Link::start("example")?;
//! let security = Security::Curve { key, allowed };
//! let mut router = link.router(RouterOptions::new("link", "tcp://127.0.0.1:*", security)).await?;
//! while let Some(incoming) = router.recv().await {
//!     router.sender().send(&incoming.from.id, Multipart::single(&b"taken"[..])).await?;
//! }
//! # Ok(())
//! # }
//! ```

#![deny(unsafe_code)]

mod auth;
mod connection_tracker;
mod counters;
mod dealer;
mod error;
mod event;
mod ffi;
mod handle;
mod inbox;
mod key;
pub mod key_file;
mod link;
mod log_kinds;
mod message;
mod options;
mod outbox;
mod owner;
mod request;
mod router;
mod shared;
mod tcp_ends;
mod wake;
mod z85;
mod zap;

pub use auth::Authenticator;
pub use counters::Snapshot;
pub use dealer::{Dealer, DealerSender};
pub use error::{KeyError, KeyFileError, LinkError, RequestError, SendError};
pub use event::{Discard, Event, EventKind, HandshakeFailure};
pub use handle::Refused;
pub use key::{KeyId, KeyPair, PublicKey, require_curve};
pub use link::Link;
pub use message::{Incoming, Multipart, Peer, PeerId};
pub use options::{DealerOptions, Limits, RouterOptions, Security, ServerSecurity, SocketOptions};
pub use owner::CloseReport;
pub use request::{Request, Requester, Responder};
pub use router::{Router, RouterSender};
pub use tcp_ends::TcpEnds;
