//! The subcommands other than `run`.

pub(crate) mod backup;
mod backup_index;
mod checks;
pub(crate) mod drill;
pub(crate) mod exec;
mod group;
mod handover;
pub(crate) mod init;
mod inventories;
pub(crate) mod pause;
pub(crate) mod primary;
mod progress;
pub(crate) mod protect;
pub(crate) mod record;
mod running_group;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod status;
mod store_members;
mod takeover;

pub(crate) use group::{Survey, call_machine, details_of, ip_of};
