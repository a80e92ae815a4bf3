//! Types shared by the daemons: nodes, hash rings, write queues and back-off.
//!
//! Pure: no I/O, no clock, no async. Time and randomness come in as arguments.

#![forbid(unsafe_code)]

mod backoff;
pub mod node;
pub mod queue;
pub mod ring;

pub use backoff::Backoff;
