//! Distributed leases: among the nodes that share a lock store, at most one holds an id at a time.
//!
//! The decisions are pure and take the time as an argument, so that a seeded simulation can test them with faults. Code
//! that uses servers, files or clocks is separate.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`lease`] | the state machine of one runner, the rules for the store's record, the timing |
//! | [`lock`] | stores for leases: the trait [`lock::Lock`], its drivers, and [`lock::dial`] |
//! | [`node`] | the library: [`Gone`] runs a handler for each id that it holds, with its messages |
//! | [`message`] | messages to the holder of an id: sender and receiver |
//! | [`keeper`] | the task that contends for a lease, renews it and reports its state |
//!
//! Each store but the directory is a cargo feature: `redis`, `consul`, `etcd`, `postgres` and `kubernetes`. So is
//! `messages`, which [`node`] and [`message`] need, and which links libzmq. All are on by default.
//!
//! `docs/promises/gone-runner.md` lists the guarantees and their limits.

#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "default"),
    allow(
        dead_code,
        unused_imports,
        clippy::large_enum_variant,
        reason = "the stores share helpers and types"
    )
)]

pub mod clock;
mod error;
pub mod keeper;

pub mod lease;
pub mod lock;
#[cfg(feature = "messages")]
pub mod message;
#[cfg(feature = "messages")]
pub mod node;
#[cfg(feature = "messages")]
mod published_key;

pub use error::{LockError, UrlError};
pub use keeper::{Handle, Keeper, KeeperError, Options, Order};
#[cfg(feature = "messages")]
pub use node::{Gone, Runner, Running};
