//! Learns from the kernel which files can be written through a mapping.
//!
//! A FUSE file system is told neither when a file is mapped nor when that ends. [`Announcements`] tell the first, and
//! [`has_writer`] the second.

mod announcements;
mod writers;

pub use announcements::{Announcements, News};
pub use writers::has_writer;
