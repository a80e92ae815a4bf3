//! Random sets of nodes, and measurements on them. Shared by the tests and the example `ring_quality`.

pub(crate) mod quality;
pub(crate) mod random;
