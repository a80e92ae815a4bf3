//! A replicating HTTP proxy: reads go to one healthy node, writes reach every node in one order, and a node
//! that was unavailable catches up.
//!
//! From the top down, and no module imports one above it:
//!
//! - [`app`] starts everything. With a log in Redis, `shared_log` then leads or follows.
//! - [`api`] serves operators. The `commands` call the API of a running proxy, with which they share the
//!   `status_report`.
//! - The [`frontend`] serves clients. It reaches the sequencer directly, or through the [`leader_client`].
//! - The [`sequencer`] owns the log, the list of nodes and the deliveries.
//! - Both sides have the [`state`] of their threads, check the nodes' [`health`], [`verify`] reads, and make a
//!   [`response`].
//! - [`upstream`] connects to nodes, and [`config`] has the values of the [`settings`].

pub mod api;
pub mod app;
pub mod auth;
mod backup;
mod commands;
pub mod config;
pub mod frontend;
pub mod health;
pub mod leader_client;
pub mod metrics;
pub mod refusal;
pub mod request_stats;
pub mod response;
pub mod sequencer;
pub mod settings;
mod shared_log;
pub mod state;
mod status_report;
pub mod upstream;
pub mod verify;
