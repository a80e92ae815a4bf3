//! Histories that are too rare to leave to random seeds. Each guards one rule, and fails without it.
//!
//! A script waits for each step on the way to its critical situation, so it also fails if it no longer gets there.
//! If you change one, remove the rule that it guards, and check that it still fails.

mod audits;
mod causal;
mod clones;
mod crashes;
mod denials;
mod doubt;
mod healing;
mod list;
