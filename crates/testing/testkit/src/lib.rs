//! Test support: daemon processes, scripted nodes, network faults, load generation and seeded randomness.
//!
//! A dev-dependency only. Everything here binds to free ports, waits for conditions instead of sleeping, and
//! stops with the test that started it. See `docs/reference/testing.md` for examples.

#![forbid(unsafe_code)]

pub mod beats;
mod binary;
mod browser;
mod consul;
pub mod consul_template;
mod etcd;
mod exhibitor;
mod fuzz;
pub mod http;
mod kubernetes;
pub mod leaks;
mod link;
mod load;
mod machines;
pub mod needs;
mod newer_consul;
pub mod other_user;
mod pki;
mod port;
mod postgres;
mod process;
mod python;
pub mod raw;
pub mod recorder;
mod redis;
mod reference;
mod seed;
mod share;
mod slapd;
mod snapshot;
mod temp;
mod thread;
mod wait;
pub mod workload;
mod zookeeper;

pub use beats::Beats;
pub use binary::{binary, last_release, profile_folder};
pub use browser::Browser;
pub use consul::ConsulServer;
pub use etcd::EtcdServer;
pub use exhibitor::Exhibitor;
pub use fuzz::fuzz;
pub use kubernetes::KubernetesServer;
pub use link::FaultLink;
pub use load::{Load, Outcome, Report, Running, Sent};
pub use machines::run_on_machines;
pub use newer_consul::NewerConsul;
pub use pki::{Pki, Secure};
pub use port::free_port;
pub use postgres::PostgresServer;
pub use process::{Process, Program};
pub use python::python_with_zmq;
pub use raw::Raw;
pub use recorder::{Act, Entry, IncomingRequest, RecorderNode, RecorderProcess, Rule};
pub use redis::RedisServer;
pub use reference::assert_documents;
pub use seed::{Rng, seed, seeds};
pub use share::{Server, Share, Store};
pub use slapd::SlapdServer;
pub use snapshot::{Snapshot, snapshot};
pub use temp::TempDir;
pub use wait::{eventually, scaled};
pub use zookeeper::ZooKeeperServer;
