//! The lease: pure state machines, which [`crate::keeper`] runs with real clocks and the tests with simulated ones.
//!
//! [`Lease`] is the state machine of one runner. [`rules`] defines what the store does; every driver must follow it.

mod events;
mod held;
mod once;
mod protocol;
mod record;
mod request_timeout;
pub mod rules;
mod state_machine;
mod timers;
mod timing;

pub use common::Backoff;
pub use events::{Command, End, Input, RequestId, State};
pub use held::HeldLease;
pub use request_timeout::RequestTimeout;
pub use state_machine::{Lease, Terms};
pub use timing::{Failover, Timing, Unsafe};
