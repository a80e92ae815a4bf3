//! A replicating HTTP proxy: reads go to one healthy node, writes reach every node in one order, and a node
//! that was unavailable catches up.
//!
//! From the top down: [`app`] starts everything, and with a log in Redis `sharing` does;
//! [`api`], [`proxy`] and [`watchers`] use [`nodes`], which
//! runs [`delivery`]; all of them use [`shared`], [`peers`], [`driver`],
//! [`upstream`] and [`config`]. No module imports one above
//! it.

pub mod api;
pub mod app;
pub mod auth;
pub mod config;
pub mod delivery;
pub mod driver;
pub mod metrics;
pub mod nodes;
pub mod ordering;
pub mod panel;
mod parse;
pub mod peers;
pub mod proxy;
pub mod refusal;
pub mod route;
pub mod rules;
mod scratch;
pub mod settings;
pub mod shared;
mod sharing;
mod storage;
pub mod tls;
pub mod trace;
pub mod upstream;
pub mod verify;
pub mod watchers;
pub mod worker;
