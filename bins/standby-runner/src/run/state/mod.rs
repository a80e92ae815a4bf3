//! What the tasks share: a [`Node`](node::Node) for the life of the runner, and a [`Term`](term::Term) for each time
//! that it is the primary.

mod accepted;
pub(super) mod backups;
pub(super) mod board;
mod details;
pub(super) mod link;
pub(super) mod node;
pub(super) mod recent_clients;
pub(super) mod rechecks;
pub(super) mod starts;
mod startup;
pub(super) mod term;
pub(super) mod traffic;
