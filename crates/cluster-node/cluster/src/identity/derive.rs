//! Key derivation: from a shared secret and a node name to that node's key pair.
//!
//! Argon2id stretches the secret once, slowly, regardless of the number of nodes. The one-step derivation of
//! NIST SP 800-56C with SHA-256 then turns its output and the name into the node's 32-byte secret key.

use std::fmt;
use std::sync::Arc;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;
use zmq_link::{KeyError, KeyPair};

/// Versions the derivation: nodes with different salts do not recognize each other.
const SALT: &[u8] = b"muster cluster secret v1";
const CONTEXT: &[u8] = b"muster cluster node key v1\0";
/// 19 MiB, two passes, one lane: about 20 ms a guess.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
const LANES: u32 = 1;
/// Allocators map a block of this size directly from the system and return it when freed, whereas they retain
/// much of smaller ones. Only the pages that are written use memory.
const FROM_SYSTEM: usize = 3 << 30;

fn memory(blocks: usize) -> Vec<Block> {
    let mut memory = Vec::new();
    // If this much address space is not available, the memory stays with the allocator.
    let _ = memory.try_reserve_exact(FROM_SYSTEM / Block::SIZE);
    memory.resize(blocks, Block::new());
    memory
}

/// Derives a key from a secret, deliberately slowly: about 20 ms and 19 MiB per guess. Each salt gives a
/// different key.
///
/// # Errors
///
/// When Argon2 fails, as it does for a salt shorter than 8 bytes.
pub fn stretch<const BYTES: usize>(
    secret: &str,
    salt: &[u8],
) -> Result<Zeroizing<[u8; BYTES]>, argon2::Error> {
    let params = Params::new(MEMORY_KIB, PASSES, LANES, Some(BYTES))?;
    let mut key = Zeroizing::new([0; BYTES]);
    let mut memory = memory(params.block_count());
    let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon.hash_password_into_with_memory(secret.as_bytes(), salt, key.as_mut(), &mut memory)?;
    Ok(key)
}

/// A stretched secret, from which each node's key pair is derived.
#[derive(Clone)]
pub(super) struct Master(Arc<Zeroizing<[u8; 32]>>);

impl Master {
    /// Takes about 20 ms and 19 MiB.
    pub(super) fn new(secret: &str) -> Result<Self, argon2::Error> {
        Ok(Self(Arc::new(stretch(secret, SALT)?)))
    }

    /// Derives the key pair of the named node.
    pub(super) fn pair(&self, name: &str) -> Result<KeyPair, KeyError> {
        let mut hash = Sha256::new();
        hash.update(1_u32.to_be_bytes());
        hash.update(**self.0);
        hash.update(CONTEXT);
        hash.update(name.as_bytes());
        let secret = Zeroizing::new(<[u8; 32]>::from(hash.finalize()));
        KeyPair::from_secret_bytes(*secret)
    }
}

impl fmt::Debug for Master {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Master(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_derivation_does_not_change() {
        let pair = Master::new("sixteen bytes or more").unwrap().pair("n1").unwrap();
        assert_eq!(pair.public().to_string(), "EnT:/rUPeL1oVB<D6WQLcKStG{2^ky(qn2&-Sh+>");
    }
}
