//! What is known of one write on one node. The log stores it, and replication decides by it.

mod arrival;
mod evidence;
mod progress;

pub use arrival::Arrival;
pub use evidence::Evidence;
pub use progress::{DeliveryState, Progress};
