//! The data path: handles the requests of clients.

mod ack;
pub mod body;
mod client;
mod client_key;
mod forward;
pub mod forwarded;
pub mod min_sequence;
mod read_choice;
pub mod reads;
pub mod reply;
pub mod run_to_completion;
pub mod service;
mod target;
pub mod tunnel;
pub mod write_answer;
pub mod writes;
