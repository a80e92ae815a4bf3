//! The subcommands other than `run`.

mod advice;
pub(crate) mod backup;
pub(crate) mod exec;
mod group;
pub(crate) mod init;
pub(crate) mod pause;
pub(crate) mod primary;
mod progress;
pub(crate) mod record;
pub(crate) mod status;
mod store_members;
mod takeover;

pub(crate) use group::{ask_machine, ip_of};
