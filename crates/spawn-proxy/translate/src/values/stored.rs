//! The form in which the log keeps an answer's values. Each entry has a place, a code, a length and a text.

use bytes::Bytes;

use super::{Pairing, Values};
use crate::Kind;
use crate::place::Place;

impl Values {
    /// The bytes to store.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (place, pairing, text) in &self.0 {
            out.extend_from_slice(&place.0.to_le_bytes());
            out.push(match pairing {
                Pairing::Tokens(kind) => *kind as u8,
                Pairing::Whole(kind) => 0x10 | *kind as u8,
                Pairing::Unlisted => 0x20,
                Pairing::Field => 0x30,
                Pairing::ItemStart => 0x40,
                Pairing::Evidence => 0x50,
                Pairing::ItemEnd => 0x60,
                Pairing::Spelling => 0x70,
                Pairing::IdSum => 0x80,
                Pairing::Base64Hashes => 0x90,
            });
            out.extend_from_slice(&(text.len() as u16).to_le_bytes());
            out.extend_from_slice(text);
        }
        out.into()
    }

    /// The inverse of [`encode`](Self::encode); stops at what it cannot read.
    pub fn decode(stored: &Bytes) -> Self {
        let mut rest = &stored[..];
        let next = || {
            let (place, after) = rest.split_first_chunk()?;
            let ([code, low, high], after) = after.split_first_chunk()?;
            let (text, after) = after.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
            rest = after;
            let kind = Kind::of_code(code & 0xf)?;
            let pairing = *[
                Pairing::Tokens(kind),
                Pairing::Whole(kind),
                Pairing::Unlisted,
                Pairing::Field,
                Pairing::ItemStart,
                Pairing::Evidence,
                Pairing::ItemEnd,
                Pairing::Spelling,
                Pairing::IdSum,
                Pairing::Base64Hashes,
            ]
            .get(usize::from(code >> 4))?;
            Some((Place(u64::from_le_bytes(*place)), pairing, stored.slice_ref(text)))
        };
        Self(std::iter::from_fn(next).collect())
    }
}
