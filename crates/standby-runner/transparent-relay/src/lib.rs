//! Puts a relay in front of an unchanged service, without the service noticing.
//!
//! - A [`Rebinding`] moves the service off its public port, so that the relay can listen there.
//! - A [`Destination`] connects to the service from the address of the relay's client.
//! - [`knock`] tries a port without making a connection that the service would see.
//!
//! `docs/design/installed.md` has the reasons.

#![deny(unsafe_code)]

mod destination;
mod fallback;
mod knock;
mod network;
mod rebind;
mod return_path;
mod sources;

pub use destination::{ClientAddress, Container, Destination, Handshake};
pub use knock::knock;
pub use rebind::{Attachment, PrivatePort, Rebinding};
pub use return_path::check_routing;
pub use sources::DUMMY;
