//! The receiving end of a backup, and the commands of a machine that keeps one. The crate `standby-backup` has the
//! files.

mod contact;
mod describing;
mod failed_search;
pub mod follow;
mod following;
pub(crate) mod known;
pub(crate) mod listing;
mod missing_disk;
pub(crate) mod orders;
mod receiving;
pub mod restore;
mod upkeep;
mod verifying;

pub(crate) use contact::{forget, is_known};
