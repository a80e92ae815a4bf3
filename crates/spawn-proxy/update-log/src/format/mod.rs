//! The bytes that a log stores, whichever engine stores them. Pure.

pub(crate) mod answers;
pub(crate) mod encode;
pub(crate) mod record;
