//! Certificates and keys from PEM files.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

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

/// The certificates in the content of a PEM file; at least one.
///
/// # Errors
/// A message that is worded to follow the file name.
pub fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(content).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err("contains no certificate in the PEM format".to_owned()),
        Err(error) => Err(format!("is not PEM: {error}")),
    }
}

/// What a client presents. Only the server judges the certificate, which may be of version 1.
///
/// # Errors
/// If the key is of no supported type, or not that of the certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<Arc<SingleCertAndKey>, String> {
    let certified = CertifiedKey::new(chain, any_supported_type(key).map_err(|error| error.to_string())?);
    match certified.keys_match() {
        Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err("cannot use the client certificate: the key belongs to another certificate".to_owned())
        }
        _ => Ok(Arc::new(certified.into())),
    }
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
    of_supported_type(key)
}

/// The private key in the content of a file in PEM or DER, both of which libpq reads.
///
/// # Errors
/// A message that is worded to follow the file name.
pub fn private_key_or_der(content: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    match PrivateKeyDer::try_from(content) {
        Ok(key) => of_supported_type(key.clone_key()),
        Err(_) => private_key(content),
    }
}

fn of_supported_type(key: PrivateKeyDer<'static>) -> Result<PrivateKeyDer<'static>, String> {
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
