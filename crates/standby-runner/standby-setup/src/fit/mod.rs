//! Whether a machine can take a group, and what would change on it.

pub(crate) mod access;
pub(crate) mod accounts;
pub(crate) mod comparison;
pub(crate) mod place;
pub(crate) mod reachability;
