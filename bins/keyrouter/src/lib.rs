//! keyrouter: an HTTP service that maps keys to nodes by consistent hashing.
//!
//! | module | concern |
//! | --- | --- |
//! | [`settings`], [`config`] | the table of settings; the typed configuration |
//! | [`services`] | parses, watches and reloads the services file, and builds the rings |
//! | [`arguments`] | parses request arguments: `key`, `min`, `max`, or a batch |
//! | [`services_file`] | connects reloads to readiness and metrics |
//! | [`server`] | HTTP routing, handlers and JSON responses |
//! | [`diff`], [`lookup`], [`confirm`] | the subcommands |
//! | [`key_file`] | reads the real keys that `diff` and `lookup` take |
//! | [`app`] | startup and shutdown |

pub mod app;
pub mod arguments;
pub mod config;
pub mod confirm;
pub mod diff;
pub mod key_file;
pub mod lookup;
pub mod metrics;
pub mod server;
pub mod services;
pub mod services_file;
pub mod settings;
