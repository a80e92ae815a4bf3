//! The tasks of a standby: it follows the primary, and applies its changes to this machine's copy.

pub(super) mod bare_directories;
pub(super) mod follow;
mod orders;
