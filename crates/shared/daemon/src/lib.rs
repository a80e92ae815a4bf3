//! The framework that all daemons share: settings, command line, lifecycle, logging and listeners.
//!
//! | module | concern |
//! | --- | --- |
//! | [`settings`] | one table per daemon for flags, environment, file, help and docs |
//! | [`cli`] | the command line, common subcommands, exit codes; [`main`], or [`cli::Embedded`] in tests |
//! | [`lifecycle`] | from ready to drained: signals, reloads, graceful shutdown |
//! | [`log`], [`signals`], [`drain`], [`readiness`] | the building blocks of the lifecycle |
//! | [`forward`] | signal forwarding to a child process |
//! | [`admin`], [`metrics`] | the routes and metrics that every daemon exposes |
//! | [`http`], [`tls`] | listeners |
//! | [`systemd`] | notifications and the unit file |
//! | [`release`] | which releases can run beside this one |
//! | [`files`] | the open file limit |
//! | [`state_path`], [`state_dir`] | where the state is, and its locked directory |
//! | [`private`] | the modes of files and directories with state |
pub mod admin;
mod allocator;
pub mod cli;
mod columns;
pub mod drain;
pub mod durable;
pub mod error;
pub mod files;
pub mod forward;
mod hangup;
mod host;
pub mod http;
pub mod lifecycle;
pub mod log;
pub mod metrics;
pub mod private;
pub mod readiness;
pub mod release;
pub mod settings;
pub mod signals;
pub mod state_dir;
pub mod state_path;
pub mod systemd;
pub mod tls;

pub use cli::{Start, main};
pub use columns::columns;
pub use error::Failure;
