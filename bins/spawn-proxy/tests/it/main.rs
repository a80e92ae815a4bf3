//! Integration tests: spawn-proxy in front of scripted nodes, with and without faults.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

mod ack;
mod answers;
mod api;
mod auth;
mod bad_input;
mod clones;
mod copies;
mod dead_letters;
mod defaults;
mod descriptors;
mod faults;
mod fidelity;
mod harness;
mod health;
mod histories;
mod keep_alive;
mod last_resort;
mod legacy_flags;
mod lifecycle;
mod machines;
mod methods;
mod min_sequence;
mod node_changes;
mod operate;
mod order;
mod packaged_file;
mod panel;
mod plain_node;
mod reads;
mod release_0_6;
mod restarts;
mod secrets;
mod shared_log;
mod tls;
mod trace;
mod upgrades;
mod verify;
mod wrapped;
mod writes;
