//! The public methods of [`FileLog`](super::FileLog), by who calls them. Those of the judge are in `judging`.

mod absent_nodes;
mod clones;
mod dead_letters;
mod deliveries;
mod inspection;
mod intake;
mod queues;
