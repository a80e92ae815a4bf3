//! The bytes that a log stores, on a disk or in Redis. Pure.
//!
//! Logs of earlier releases must still open, so no number or layout in here may change its meaning.

pub(crate) mod dead_letter;
pub(crate) mod decode;
pub(crate) mod encode;
mod layout;
pub(crate) mod record;
pub(crate) mod responses;

pub(crate) use layout::WRITE_HEADER;
