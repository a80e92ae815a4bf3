//! What daemons that run a command under a lease share.
//!
//! Each module exports the settings that it reads. A daemon lists them in its own table.

#![forbid(unsafe_code)]

pub mod api;
pub mod command;
pub mod health;
pub mod lease;
pub mod service;
mod settings;
pub mod will;
