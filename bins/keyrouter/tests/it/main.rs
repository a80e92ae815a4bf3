//! Integration tests of the keyrouter process: responses, reloads and bad input.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

mod access;
mod arguments;
mod bad_input;
mod batch;
mod commands;
mod consul_template;
mod from_last_release;
mod fuzz;
mod golden;
mod harness;
mod ketama;
mod load;
mod placement;
mod reference;
mod reload;
mod secrets;
mod watch;
