//! An HTTP/1.1 server and client for proxies.
//!
//! The codec is pure: [`head`], [`framing`], [`chunks`] and [`body`] parse and write bytes, and the result does not
//! depend on how the input was split. [`serve()`] and [`client`] do the I/O, on the caller's thread.
//!
//! - A head is never forwarded verbatim: it is parsed into [`fields::Fields`] and re-encoded. Ambiguous
//!   messages are rejected, never repaired; only odd bytes in a response's other fields are.
//! - Each connection has one request at a time. Pipelined bytes stay with the client's connection.
//! - A connection to a server is reused only if the request was sent completely, the response was received
//!   completely, and no bytes followed it.

pub mod body;
pub mod chunks;
pub mod client;
mod connection;
mod date;
mod departure;
pub mod fields;
pub mod framing;
pub mod head;
mod io;
pub mod joined;
mod names;
mod odd_fields;
mod respond;
mod scan;
mod serve;
pub mod server;

pub use client::{Client, ClientError};
pub use fields::Fields;
pub use head::{AnswerHead, BadHead, HeadLimits, RequestHead, Version};
pub use serve::serve;
pub use server::{Answer, BadRequest, Early, Incoming, Request, Service, Watch};

/// Any error of a body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
