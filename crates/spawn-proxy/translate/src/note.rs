//! A pair as a note in the update log, and between proxies.
//!
//! The key is [`KEY_PREFIX`] and the public value. The value is the kind, when it was learnt, and the node's own value.

use bytes::Bytes;

use crate::{Kind, Pair, Pairs};

/// Tells pairs from a node's other notes.
pub const KEY_PREFIX: &[u8] = b"=";

/// A key and its value.
pub type Note = (Bytes, Bytes);

/// The note of a pair.
pub fn encode(pair: &Pair) -> Note {
    let key = [KEY_PREFIX, &pair.public].concat();
    let value = [&[pair.kind as u8][..], &pair.learnt.to_le_bytes(), &pair.own].concat();
    (key.into(), value.into())
}

/// The pair in a note, if it is one.
pub fn decode(key: &[u8], value: &[u8]) -> Option<Pair> {
    let (kind, learnt, pair) = parts(key, value)?;
    let [public, own] = pair.map(Bytes::copy_from_slice);
    Some(Pair { kind, public, own, learnt })
}

/// The public value and the node's own, if the note is the pair of an id.
pub fn id_in<'a>(key: &'a [u8], value: &'a [u8]) -> Option<[&'a [u8]; 2]> {
    let (kind, _, pair) = parts(key, value)?;
    (kind == Kind::Id).then_some(pair)
}

impl Pairs {
    /// Adds the pair in a note, if it is one.
    pub fn add_note(&mut self, key: &[u8], value: &[u8]) {
        match id_in(key, value) {
            Some(id) => self.ids.push(id),
            None => self.others.extend(decode(key, value)),
        }
    }
}

fn parts<'a>(key: &'a [u8], value: &'a [u8]) -> Option<(Kind, u64, [&'a [u8]; 2])> {
    let public = key.strip_prefix(KEY_PREFIX)?;
    let (kind, rest) = value.split_first()?;
    let (learnt, own) = rest.split_first_chunk()?;
    Some((Kind::of_code(*kind)?, u64::from_le_bytes(*learnt), [public, own]))
}
