//! Node selection: round robin and consistent hashing.
//!
//! [`RoundRobin`] rotates through nodes. [`Rings`] ranks the nodes for a key with one of several
//! [algorithms](Algorithm). Each is a pure function of the nodes' names and weights: a ranking does not
//! depend on node order, edit history or the machine. [`Spread`] reorders a ranking by hosts and zones. See
//! `docs/design/rings.md` for the mathematics and measurements.

mod bounded;
mod diff;
mod hash;
mod hash_tag;
mod ketama;
mod keyrouter02;
mod logarithm;
mod ranking;
mod rendezvous;
mod rings;
mod roster;
mod round_robin;
mod spread;

pub use diff::{Comparison, Diff, NodeDiff, diff};
pub use hash_tag::HashTag;
pub use ketama::KetamaHash;
pub use keyrouter02::MAX_NODES_KEYROUTER_02;
pub use ranking::Ranking;
pub use rings::{Algorithm, Rings, Router, UnknownAlgorithm};
pub use roster::{MAX_NODES, MAX_WEIGHT, MIN_WEIGHT, RosterError};
pub use round_robin::RoundRobin;
pub use spread::Spread;
