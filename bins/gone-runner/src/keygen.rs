//! `keygen`: prints a key file to stdout.

use std::io::Write;

use anyhow::Context;
use zmq_link::{KeyPair, key_file};

/// Prints a new key file. Every node and every sender needs the same file.
///
/// # Errors
/// When libzmq cannot encrypt, or stdout cannot be written.
pub fn run(to: &mut impl Write) -> anyhow::Result<()> {
    let pair = KeyPair::generate().context("cannot generate a key")?;
    to.write_all(key_file::render(&pair).as_bytes()).context("writing the key to standard output")?;
    to.flush().context("writing the key to standard output")
}
