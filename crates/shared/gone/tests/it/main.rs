//! Leases, locks and messages: edge cases, simulations, and real stores, links and processes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(
    clippy::print_stderr,
    reason = "what was measured, and the trace of a failed simulation, are worth seeing"
)]

mod anchored;
mod decisions;
mod keeper;
mod kills;
mod kubernetes;
mod locks;
mod message_compat;
mod message_holder;
mod message_kills;
mod message_simulation;
mod messages;
mod node;
mod once;
mod postgres;
mod redis;
mod register;
mod rules;
mod sentinel;
mod sim;
mod simulation;
mod support;
mod tls;
