//! Sends requests to nodes: their observed state, header fields, bodies and connections.

pub mod address;
mod alarm;
pub mod body;
pub mod body_relay;
mod connections;
pub mod descriptors;
pub mod dictionary;
pub mod headers;
pub mod health;
pub mod keep_alive;
pub mod outdated;
pub mod pool;
pub mod route;
pub(crate) mod scratch;
pub mod state;
pub mod stream;
pub mod table;
pub mod trailers;
pub mod translation;
pub mod wrapper;
