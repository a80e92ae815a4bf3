//! Types shared by the daemons: nodes, hash rings, write queues, back-off and masking of secrets.
//!
//! Pure: no I/O, no clock, no async. Time and randomness come in as arguments.

#![forbid(unsafe_code)]

mod backoff;
pub mod delivery;
mod log_throttle;
mod mask;
pub mod node;
pub mod queue;
pub mod ring;
pub mod status;

pub use backoff::Backoff;
pub use log_throttle::LogThrottle;
pub use mask::{MASK, mask_target};
