//! Conformance tests for both stores, and fault tests specific to files or Redis.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod convert;
mod engines;
mod real;
mod redis;
mod support;
