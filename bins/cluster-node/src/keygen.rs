//! `keygen`: prints a new key file, or the public key of an existing one.

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use zmq_link::{KeyPair, key_file};

/// Prints a new key file (each node needs its own), or the public key of a key file, to give to the peers.
///
/// # Errors
/// When the file is not a key file, libzmq cannot encrypt, or stdout cannot be written.
pub fn run(public_of: Option<&Path>, to: &mut impl Write) -> anyhow::Result<()> {
    let said = "writing to standard output";
    match public_of {
        Some(path) => writeln!(to, "{}", key_file::read(path)?.public()).context(said)?,
        None => {
            let pair = KeyPair::generate().context("cannot generate a key")?;
            to.write_all(key_file::render(&pair).as_bytes()).context(said)?;
        }
    }
    to.flush().context(said)
}
