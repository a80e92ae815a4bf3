//! Parses, watches and reloads the services file, and builds the rings.
//!
//! | module | concern |
//! | --- | --- |
//! | [`spec`] | parses and validates the file, reporting problems by line. Pure |
//! | [`catalog`] | immutable rings and prebuilt JSON for lookups. Pure |
//! | [`mod@select`] | applies `min` and `max` to a lookup. Pure |
//! | [`changes`] | compares two catalogs. Pure |
//! | [`file`](mod@file) | size-limited reads; pipes only for subcommands |
//! | [`load()`] | reads and parses the file |
//! | [`reloader`] | reloads the file and keeps the last good catalog published |
//! | [`watch`] | detects content changes |
//! | `cut` | recognises a file that has lost its end. Pure |
//! | `writers` | knows whether the file is being written |
//! | `quote` | quotes untrusted text in messages |
//! | [`json`] | JSON escaping compatible with keyrouter 0.2 |

pub mod catalog;
pub mod changes;
mod cut;
mod error;
pub mod file;
pub mod json;
mod load;
pub(crate) mod quote;
pub mod reloader;
pub mod select;
pub mod spec;
pub mod watch;
mod writers;

pub use catalog::{Catalog, Service};
pub use error::Error;
pub use json::escape_into;
pub use load::{LoadOptions, load, require};
pub use reloader::{ReloadOutcome, ServicesReloader};
pub use select::{Shortage, count, select};
pub use spec::Spec;
