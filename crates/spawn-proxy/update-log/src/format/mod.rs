//! The bytes that a log stores, whichever engine stores them. Pure.

pub(crate) mod encode;
pub(crate) mod record;
pub(crate) mod responses;
