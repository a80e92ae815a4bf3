//! Certificates and keys from PEM files.

use std::io;
use std::path::Path;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{Error, PemObject};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Reads a PEM file and strips byte-order marks, which Windows editors write: the parser would skip the
/// certificate after one. Concatenated files have them in the middle, too.
///
/// # Errors
/// When it cannot be read.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let content = std::fs::read(path)?;
    let lines = content.split_inclusive(|byte| *byte == b'\n');
    Ok(lines.flat_map(|line| line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line)).copied().collect())
}

/// The private key in the content of a PEM file.
///
/// # Errors
/// A message that is worded to follow the file name.
pub fn private_key(content: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let key = PrivateKeyDer::from_pem_slice(content).map_err(|error| match error {
        Error::NoItemsFound => "contains no PEM private key without a passphrase".to_owned(),
        error => format!("is not PEM: {error}"),
    })?;
    let kinds = "RSA with at least 2048 bits, P-256, P-384, P-521 or Ed25519";
    any_supported_type(&key).map_err(|_| format!("contains no key of a supported type: use {kinds}"))?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_files_lose_the_byte_order_mark_of_each() {
        let dir = testkit::TempDir::new();
        let path =
            dir.write("chain.pem", "\u{feff}-----BEGIN A-----\r\n\u{feff}-----BEGIN B-----\né\u{feff}");
        assert_eq!(read(&path).unwrap(), "-----BEGIN A-----\r\n-----BEGIN B-----\né\u{feff}".as_bytes());
    }
}
