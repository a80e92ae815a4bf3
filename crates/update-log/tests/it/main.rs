//! Conformance tests for all engines, and fault tests specific to files or Redis.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod engines;
mod real;
mod redis;
mod redis_faults;
mod redis_kills;
mod redis_outages;
mod redis_requests;
mod support;
