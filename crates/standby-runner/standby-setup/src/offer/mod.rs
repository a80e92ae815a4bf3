//! What a machine that joins gets from the one that invites it, and how it asks.

pub(crate) mod certificates;
pub(crate) mod compatibility;
pub(crate) mod offered_files;
pub(crate) mod protocol;
pub(crate) mod requirements;
pub(crate) mod token;
