//! Responses to clients. The sequencer makes those to writes, and the frontend all others.

pub mod body;
pub mod reply;
