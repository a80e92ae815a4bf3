//! The real machine.

mod compare;
mod disk;
mod uncovered;

pub(crate) use disk::LocalDisk;
pub use uncovered::MOUNT_PREFIX;
