//! The conformance suite for all stores, store-specific tests, and a simulation of the state machine.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod consul;
mod etcd;
mod etcd_shared_watch;
mod exhibitor;
mod registration_state;
mod term;
mod tls;
mod zookeeper;
