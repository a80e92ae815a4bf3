//! Decides which copies of an HTTP service have the same data, which of them answer clients, and which is primary.
//!
//! [`Group`] is a state machine without I/O, clock or randomness: [`Event`]s go in, and [`Effect`]s come out. It reads
//! the log through a [`Ledger`], so that backlogs stay there. Requests do not wait for it: they read what it has
//! published in each node's [`Role`] and in the [`Floor`], and [`ack`] picks the answer to a write from that.
//!
//! `docs/design/agreement.md` gives the reason for each rule, and `tests/simulation` checks them under faults.

#![forbid(unsafe_code)]

pub mod ack;
mod comparison;
mod event;
mod finding;
mod fingerprint;
mod floor;
mod grounds;
mod group;
mod probe;
mod replica;
mod role;
mod sample;
mod verdict;

pub use event::{
    Answer, Command, CommandError, Decision, Delivery, Effect, Event, Ledger, LostNode, Observation, Policy,
    Stored, Turn,
};
pub use finding::{Finding, OutOfSync, Reason, Record};
pub use fingerprint::{ComparedFields, Fingerprint};
pub use floor::{Floor, Level};
pub use group::{Group, NodeReport, Status, is_denial};
pub use probe::{Exchange, Probe, ProbeKind, Seen, may_show_loss};
pub use role::{Access, Assignment, Role};
