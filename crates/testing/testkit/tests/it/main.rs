//! Integration tests of the test kit itself.

mod kit;
mod recorder;
mod shares;
