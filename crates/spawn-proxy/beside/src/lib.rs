//! `spawn-proxy beside`: a wrapper runs one copy of a service, and so knows what that copy has.
//!
//! - The [`wrapper`] runs the service, passes requests on, and keeps a record in the service's `directory`.
//! - It can `copy` the files of another wrapper.
//! - The proxy decides by the rules of [`admission`] what each wrapper may do, and tells it through a [`Remote`].
//! - The two speak the [`protocol`], over TLS from their shared [`Keys`].
//! - Where replicas share one volume, each takes a [`Claim`] on a directory before its wrapper starts.
//!
//! # Rules
//!
//! Comments cite these by number, and `docs/design/beside.md` explains them.
//!
//! 1. **The proxy admits each start,** with a new ticket that every request names.
//! 2. **A node continues only after an orderly stop,** with a valid ticket and unchanged files.
//! 3. **A write reaches the service once.** A repeat gets the same response.
//! 4. **The files are synced before each response to a write.**
//! 5. **If no node can continue, one is chosen** that has responded to every acknowledged write.
//! 6. **A refill copies a stopped source, and keeps the old data aside.**
//! 7. **Data that the log does not know is never overwritten** without a person.
//! 8. **Responses are still compared.** That is the business of the crate `replication`.
//! 9. **Nothing is started or refilled while the service's port is open.**

#![forbid(unsafe_code)]

pub mod admission;
mod claim;
mod copy;
mod directory;
mod keys;
pub mod protocol;
mod remote;
#[cfg(test)]
mod scratch;
pub mod wrapper;

pub use claim::Claim;
pub use directory::OWN as OWN_FOLDER;
pub use keys::Keys;
pub use remote::Remote;
