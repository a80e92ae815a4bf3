//! Takes a write from a frontend: [stores](store) it, and finds the [answer] for its client.

mod ack;
pub mod answer;
mod client_key;
pub mod forwarded;
pub mod store;
