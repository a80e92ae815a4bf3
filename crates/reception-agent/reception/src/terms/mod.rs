//! Terms that neither overlap nor get smaller tokens when the store loses data.
//!
//! A store only says which candidate is first. That one begins its term when [`succession`] allows it, and
//! records the term in the store. The record also tells readers who leads, and with which token.

mod candidate;
mod leader;
mod succession;

pub(crate) use candidate::CarefulCandidate;
pub(crate) use leader::{leader_of, watch_leader};
