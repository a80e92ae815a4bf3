//! Decides who holds a lease. Nothing here reads a clock or does I/O: [`crate::keeper`] runs it with a real clock and
//! a real store, and the tests run it with simulated ones.
//!
//! [`Lease`] is the state machine of one runner. [`rules`] defines what the store does, and every driver must follow
//! it. The *child* is the process or task that the lease protects.
//!
//! # Why two holders never overlap
//!
//! **The child of one holder is dead before the next holder starts its own.** The argument has five steps, and none
//! of them compares the clocks of two hosts.
//!
//! 1. The holder counts from when it *sent* its last successful request. Its child is killed one expiry later, less a
//!    [margin](Timing::margin) for clock drift. That is the *deadline*.
//! 2. A waiting runner counts from when it first *received* the record that this request wrote, which cannot be
//!    earlier. It waits for a whole expiry, so its wait ends after the holder's deadline.
//! 3. The store grants the takeover only if the record is still the one that the waiting runner has watched. Every
//!    renewal changes the record, so it makes the wait begin again.
//! 4. A released lease can be acquired at once. So a holder releases its lease only after its child is dead.
//! 5. A store that may have lost a lease does not count as free. It writes a *quarantine*, which is a record without
//!    an owner, and steps 2 and 3 apply to that record.
//!
//! For example, with an expiry of 30 s, A sends a renewal at 0 s and is then cut off. Its child is dead by 29.65 s.
//! B receives the renewed record at 0.1 s, and may take over at 30.1 s.
//!
//! `docs/promises/gone-runner.md` lists the faults that this argument does not cover, such as a frozen host.

// The state machine.
mod events;
mod phase;
mod state_machine;

// The store.
mod protocol;
mod record;
pub mod rules;

// Timing.
mod failover;
mod request_timeout;
mod timing;

mod held;

pub use common::Backoff;
pub use events::{Command, End, Input, RequestId, State};
pub use failover::Failover;
pub use held::HeldLease;
pub use request_timeout::RequestTimeout;
pub use state_machine::{Lease, Terms};
pub use timing::{Timing, Unsafe};
