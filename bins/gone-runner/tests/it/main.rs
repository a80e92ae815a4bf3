//! End-to-end tests of gone-runner: leases, messages and faults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acknowledged;
mod calls;
mod children;
mod client_files;
mod compat;
mod early_release;
mod faults;
mod from_last_release;
mod harness;
mod health;
mod installed;
mod irc;
mod leases;
mod messages;
mod once;
mod operating;
mod psql;
mod refusals;
mod role;
mod schedule;
mod secrets;
mod stores;
mod streams;
