//! The key that a holder without a key file puts into its lease's record.
//!
//! So anyone who may read the store may send messages, and nobody else. The key is a part of the record's owner, which
//! every store keeps as it is, and which no command prints.

use std::fmt;

use sha2::{Digest as _, Sha256};
use zmq_link::{KeyError, KeyPair};

/// What stands between a runner's random name and its key.
const SEPARATOR: &str = " key=";

/// A secret from which both ends derive the same CURVE key pair.
#[derive(Clone, PartialEq, Eq)]
pub struct PublishedKey(String);

impl PublishedKey {
    /// A new key, for the life of one runner.
    #[must_use]
    pub fn generate() -> Self {
        Self(format!("{:032x}", rand::random::<u128>()))
    }

    /// The key in a record's owner; `None` if that holder has a key file, or does not encrypt.
    #[must_use]
    pub fn in_owner(owner: &str) -> Option<Self> {
        let (_, secret) = owner.split_once(SEPARATOR)?;
        Some(Self(secret.to_owned()))
    }

    pub(crate) fn appended_to(&self, owner: &str) -> String {
        format!("{owner}{SEPARATOR}{}", self.0)
    }

    /// The key pair of both ends.
    ///
    /// # Errors
    /// If libzmq lacks CURVE.
    pub fn pair(&self) -> Result<KeyPair, KeyError> {
        KeyPair::from_secret_bytes(Sha256::digest(&self.0).into())
    }
}

impl fmt::Debug for PublishedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PublishedKey")
    }
}
