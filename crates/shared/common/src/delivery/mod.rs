//! What is known of one write on one node. The log stores it, and replication decides by it.

mod evidence;
mod progress;

pub use evidence::Evidence;
pub use progress::{DeliveryState, Progress};
