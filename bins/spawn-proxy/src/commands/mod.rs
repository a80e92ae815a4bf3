//! The subcommands that operate a running proxy through its API: [`status`], and those that act on a [`node`].
//! Only [`claim`] needs no proxy.

pub(crate) mod claim;
mod client;
pub(crate) mod node;
mod rows;
mod shell;
pub(crate) mod snapshot;
pub(crate) mod status;
