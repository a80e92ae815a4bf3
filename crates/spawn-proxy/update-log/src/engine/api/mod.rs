//! The public methods of [`UpdateLog`](super::UpdateLog), by who calls them.

mod absent_nodes;
mod clones;
mod dead_letters;
mod deliveries;
mod inspection;
mod intake;
mod judging;
mod names;
mod queues;
