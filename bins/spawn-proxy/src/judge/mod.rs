//! The judge: decides which nodes have the same data, which of them may answer clients, and which is primary.
//!
//! [`fingerprint`] and `verdict` compare answers, and are pure. A [`Court`] is the judge's state, locked for one
//! event: `answers` has the events of deliveries, `admission` those of probation and of operators, and `roles`
//! publishes the result to each node's [`Role`](crate::upstream::role::Role). The log keeps all that a restart
//! needs.

mod admission;
mod answers;
mod court;
pub mod fingerprint;
mod loss;
mod masking;
mod member;
pub mod recent;
mod roles;
mod standing;
mod verdict;

pub use admission::{Comparison, NodeReport, Outcome, RoleError};
pub use answers::{Answered, Turn};
pub use court::{Court, Judge};
pub use loss::LostNode;
pub use member::SyncState;
pub use standing::{Finding, Reason};
