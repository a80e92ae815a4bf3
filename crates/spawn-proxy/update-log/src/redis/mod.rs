//! Redis as a store for the files of a [`UpdateLog`](crate::UpdateLog), which several processes share.
//!
//! Each process [looks](RedisConnection::look) at the log, and lets a [`Contender`] decide when to begin a [`Term`].
//! The one that leads runs the file engine on a `term_disk`, whose changes go to Redis in `batch`es.
//! `docs/design/shared-log.md` gives the reasons.

mod batch;
mod checks;
mod commits;
mod committer;
mod connection;
mod contender;
mod convert;
mod options;
mod scripts;
mod term;
mod term_disk;
mod transfer;

pub use commits::Reservation;
pub use connection::{Observation, RedisConnection};
pub use contender::Contender;
pub use options::{Durability, RedisOptions, StoreError};
pub use term::Term;
