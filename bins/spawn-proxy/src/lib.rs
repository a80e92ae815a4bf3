//! A replicating HTTP proxy: reads go to one healthy node, writes reach every node in one order, and a node
//! that was unavailable catches up.
//!
//! From the top down, and no module imports one above it:
//!
//! - [`app`] starts everything. With a log in Redis, `shared_log` then leads or follows.
//! - [`proxy`] serves clients, and [`api`] operators. Both can [`verify`] reads. The `commands` call the API of a
//!   running proxy, with which they share the `status_report`.
//! - [`nodes`] keeps the list of nodes, and runs the [`delivery`] of writes to each.
//! - [`state`] is what all threads share. It has the [`driver`] of the state machine that keeps the nodes equal, or
//!   else the [`leader_client`] for the proxy that has it.
//! - [`upstream`] connects to nodes, and [`config`] has the values of the [`settings`].

pub mod api;
pub mod app;
pub mod auth;
mod backup;
mod commands;
pub mod config;
pub mod delivery;
pub mod driver;
pub mod frontend;
pub mod leader_client;
pub mod metrics;
pub mod nodes;
pub mod proxy;
pub mod refusal;
pub mod sequencer;
pub mod settings;
mod shared_log;
pub mod state;
mod status_report;
pub mod upstream;
pub mod verify;
