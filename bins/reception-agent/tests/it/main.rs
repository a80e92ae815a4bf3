//! Tests with reception-agent as processes: output, API, elections and faults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod bounds;
mod checks;
mod commands;
mod composed;
mod consul;
mod data_loss;
mod defaults;
mod elections;
mod faults;
mod from_last_release;
mod harness;
mod held;
mod hidden;
mod id_file;
mod leaders;
mod mistakes;
mod outages;
mod proxies;
mod reference;
mod reload;
mod render;
mod rights;
mod role;
mod secrets;
mod tags;
mod templates;
