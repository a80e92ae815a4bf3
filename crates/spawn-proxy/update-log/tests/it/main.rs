//! Conformance tests for both stores, and fault tests specific to files or Redis.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod both_stores;
mod convert;
mod real;
mod redis;
mod support;
