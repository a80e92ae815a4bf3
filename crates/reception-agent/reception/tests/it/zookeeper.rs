//! The ZooKeeper driver against real servers.

pub(crate) mod election;
pub(crate) mod expirer;
pub(crate) mod harness;
mod outages;
mod records;
