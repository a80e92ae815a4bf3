//! The hashes that put a key on ketama's circle, as twemproxy computes them on x86.

/// The hash of keys under `ketama`. The variants have the names of twemproxy's `hash` setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KetamaHash {
    /// The first four bytes of MD5. This is libmemcached's.
    Md5,
    /// The low half of 64-bit FNV-1a. This is twemproxy's default.
    Fnv1a64,
    /// The low half of 64-bit FNV-1.
    Fnv164,
    /// 32-bit FNV-1a.
    Fnv1a32,
    /// 32-bit FNV-1.
    Fnv132,
    /// Austin Appleby's MurmurHash2.
    Murmur,
    /// CRC-32, as in gzip.
    Crc32a,
    /// Bob Jenkins's one-at-a-time hash.
    OneAtATime,
}

impl KetamaHash {
    pub(super) fn of(self, key: &[u8]) -> u32 {
        match self {
            Self::Md5 => super::positions(key)[0],
            Self::Fnv1a64 => FNV_64.xor_first(key),
            Self::Fnv164 => FNV_64.multiply_first(key),
            Self::Fnv1a32 => FNV_32.xor_first(key),
            Self::Fnv132 => FNV_32.multiply_first(key),
            Self::Murmur => murmur2(key),
            Self::Crc32a => crc32fast::hash(key),
            Self::OneAtATime => one_at_a_time(key),
        }
    }
}

/// The bytes as C's signed `char` widens them. For keys beyond ASCII, the hashes that use this differ from
/// their published definitions, which is why no library can compute them for us.
fn sign_extended(key: &[u8]) -> impl Iterator<Item = u32> {
    key.iter().map(|&byte| i32::from(byte.cast_signed()).cast_unsigned())
}

/// The constants of a Fowler-Noll-Vo hash.
struct Fnv {
    offset: u32,
    prime: u32,
}

const FNV_32: Fnv = Fnv { offset: 0x811c_9dc5, prime: 0x0100_0193 };

/// The low half of the result depends only on the low halves of the constants.
const FNV_64: Fnv = Fnv { offset: 0x8422_2325, prime: 0x0000_01b3 };

impl Fnv {
    fn xor_first(&self, key: &[u8]) -> u32 {
        sign_extended(key).fold(self.offset, |hash, byte| (hash ^ byte).wrapping_mul(self.prime))
    }

    fn multiply_first(&self, key: &[u8]) -> u32 {
        sign_extended(key).fold(self.offset, |hash, byte| hash.wrapping_mul(self.prime) ^ byte)
    }
}

fn one_at_a_time(key: &[u8]) -> u32 {
    let mut hash = 0u32;
    for byte in sign_extended(key) {
        hash = hash.wrapping_add(byte);
        hash = hash.wrapping_add(hash << 10);
        hash ^= hash >> 6;
    }

    hash = hash.wrapping_add(hash << 3);
    hash ^= hash >> 11;
    hash.wrapping_add(hash << 15)
}

fn murmur2(key: &[u8]) -> u32 {
    const MULTIPLIER: u32 = 0x5bd1_e995;
    let length = key.len() as u32;
    let seed = length.wrapping_mul(0xdead_beef);
    let (words, tail) = key.as_chunks();

    let mut hash = seed ^ length;
    for &word in words {
        let word = u32::from_le_bytes(word).wrapping_mul(MULTIPLIER);
        let mixed = (word ^ (word >> 24)).wrapping_mul(MULTIPLIER);
        hash = hash.wrapping_mul(MULTIPLIER) ^ mixed;
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, &byte| word << 8 | u32::from(byte));
        hash = (hash ^ word).wrapping_mul(MULTIPLIER);
    }

    hash = (hash ^ (hash >> 13)).wrapping_mul(MULTIPLIER);
    hash ^ (hash >> 15)
}
