//! Integration tests of cluster-node processes: membership, messages, access control and faults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod acting;
mod apps;
mod client;
mod commands;
mod crowds;
mod custody;
mod events;
mod faults;
mod from_last_release;
mod harness;
mod members;
mod messages;
mod queries;
mod reference;
mod reload;
mod rolling;
mod secrets;
mod tags;
mod unreachable;
