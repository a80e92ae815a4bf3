//! Decides which copies of an HTTP service have the same data, which of them serve clients, and which is primary.
//!
//! [`Group`] is a state machine without I/O, clock or randomness: [`Event`]s go in, and [`Effect`]s come out. It reads
//! the log through a [`Ledger`], so that backlogs stay there. Requests do not wait for it: they read what it has
//! published in each node's [`Role`] and in the [`Floor`], and [`ack`] picks the response to a write from that.
//!
//! # Invariants
//!
//! Comments cite these by number. `docs/design/agreement.md` explains them with examples, and `tests/simulation` checks
//! them under faults.
//!
//! 1. **The response that a client got stands.** Every other node must match it, or stop serving (`group::judging`).
//! 2. **The proxy's own requests have no effect that a client could notice** (`probe`, `group::audit::trial`).
//! 3. **No copy is overwritten on a guess** (`holdings`, `grounds`).
//! 4. **Unknown is not equal.** What cannot be compared proves nothing (`verdict`, `comparison`).
//! 5. **A bad request does not affect others** (`group::failures`).
//! 6. **No node that serves gets a write twice,** unless that is harmless (`group::doubt`).
//!
//! # Names
//!
//! - A *replica* is the state machine's record of an active node. A variable named `node` is its index, and `id` its
//!   address.
//! - An *outcome* is how far one node is with one write. The first node to finish a write *leads* it, and its response is
//!   the *reference*. From then on, the write is *decided*.
//! - An *audit* sends the same *probes* to all nodes. Each probe has a *row* of responses.
//! - A node's *standing* says whether it may serve, and a *finding* why it is out of sync.
//! - A node's *holdings* are the writes that it has by the log's record. A *newcomer* was not in the log's first list,
//!   and has shown no earlier data.

#![forbid(unsafe_code)]

pub mod ack;
mod comparison;
mod event;
mod finding;
mod fingerprint;
mod floor;
mod grounds;
mod group;
mod holdings;
mod lineage;
mod probe;
mod record;
mod repair;
mod replica;
mod role;
mod row;
mod sample;
mod standing;
mod verdict;

pub use event::{
    Answer, Command, CommandError, Decision, Delivery, Effect, Event, Ledger, LostNode, Observation, Policy,
    StatePage, Stored, Turn,
};
pub use finding::{Finding, OutOfSync, Reason};
pub use fingerprint::{ComparedFields, Fingerprint};
pub use floor::{Floor, Level};
pub use group::{Group, NodeReport, Status};
pub use probe::{Exchange, Probe, ProbeKind, Seen, may_show_loss};
pub use record::Record;
pub use repair::{Advice, Repair, api_path};
pub use replica::is_denial;
pub use role::{Access, Assignment, Role};
