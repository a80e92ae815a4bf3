//! Reduces an answer to the 64 bits that comparing needs, which the log keeps. Pure.

use serde_json::Value;
use translate::names::{is_among, is_id};

use super::masking::{is_volatile, without_times};
use crate::config::ComparedFields;

/// What an answer said, and how its write may be judged. The bits are stored, so their meaning must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Fingerprint(pub u64);

/// Set in every fingerprint, so that none is 0.
const PRESENT: u64 = 1;
/// The body was small enough, and not compressed.
const BODY_KNOWN: u64 = 1 << 1;
/// It has an id, a location or a number, which would differ if the write were applied twice.
const TELLING: u64 = 1 << 2;
/// An id or the location has a part that looks random.
const RANDOM_IDS: u64 = 1 << 3;
const IDEMPOTENT: u64 = 1 << 4;
const DELETE: u64 = 1 << 5;
/// The node accepted two attempts, with different answers.
const TWICE: u64 = 1 << 6;
const HASH_BITS: u32 = 28;
const BODY_AT: u32 = 8;
const IDS_AT: u32 = BODY_AT + HASH_BITS;

/// The sums of the hashes of an answer's parts. They do not depend on the order of keys or items, which many
/// services leave to chance.
struct Sums<'a> {
    fields: &'a ComparedFields,
    ids: u32,
    body: u32,
    flags: u64,
}

impl Fingerprint {
    /// The fingerprint of an answer with this `Location` and body; `None` if the body cannot be compared.
    pub fn of(location: Option<&[u8]>, body: Option<&[u8]>, fields: &ComparedFields) -> Self {
        let mut sums = Sums { fields, ids: 0, body: 0, flags: PRESENT };
        if let Some(location) = location.filter(|_| !is_among("location", &fields.ignored)) {
            sums.add(0, true, translate::without_origin(location));
        }
        if let Some(body) = body.map(<[u8]>::trim_ascii) {
            sums.flags |= BODY_KNOWN;
            match matches!(body.first(), Some(b'{' | b'[')).then(|| serde_json::from_slice(body)) {
                Some(Ok(json)) => sums.json(0, false, &json),
                _ => sums.add(0, false, body),
            }
        }
        let short = |sum: u32| u64::from(sum >> (32 - HASH_BITS));
        Self(sums.flags | short(sums.body) << BODY_AT | short(sums.ids) << IDS_AT)
    }

    /// Adds what is known of the write.
    #[must_use]
    pub fn of_write(self, idempotent: bool, delete: bool) -> Self {
        Self(self.0 | (u64::from(idempotent) * IDEMPOTENT) | (u64::from(delete) * DELETE))
    }

    /// Adds the answer with which the node accepted another attempt of the same write.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let differs = self.ids() != other.ids() || self.body() != other.body();
        Self(self.0 | (u64::from(differs && !self.is_idempotent()) * TWICE))
    }

    /// A hash of the location and the id fields.
    pub(super) fn ids(self) -> u64 {
        self.0 >> IDS_AT
    }

    /// A hash of the rest of the body, without times and durations.
    pub(super) fn body(self) -> Option<u64> {
        self.has(BODY_KNOWN).then_some(self.0 >> BODY_AT & ((1 << HASH_BITS) - 1))
    }

    pub(super) fn is_telling(self) -> bool {
        self.has(TELLING)
    }

    pub(super) fn has_random_ids(self) -> bool {
        self.has(RANDOM_IDS)
    }

    pub(super) fn is_idempotent(self) -> bool {
        self.has(IDEMPOTENT)
    }

    pub(super) fn is_delete(self) -> bool {
        self.has(DELETE)
    }

    pub(super) fn is_twice(self) -> bool {
        self.has(TWICE)
    }

    fn has(self, flag: u64) -> bool {
        self.0 & flag != 0
    }
}

impl Sums<'_> {
    fn add(&mut self, place: u32, is_id: bool, text: &[u8]) {
        let (mut hash, mut has_digit) = (place, false);
        without_times(text, |part| {
            hash = crc32c::crc32c_append(hash, part);
            has_digit |= part.iter().any(u8::is_ascii_digit);
        });
        let is_random = |word: &[u8]| {
            word.len() >= 8
                && !word.iter().all(u8::is_ascii_digit)
                && !word.iter().all(u8::is_ascii_lowercase)
        };
        if is_id && text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'-').any(is_random) {
            self.flags |= RANDOM_IDS;
        }
        if has_digit || self.flags & RANDOM_IDS != 0 {
            self.flags |= TELLING;
        }
        // A CRC is linear: without mixing, two values that change places could leave the sum as it is.
        let mixed = (u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 17)
            .wrapping_mul(0xbf58_476d_1ce4_e5b9)
            >> 32;
        let sum = if is_id { &mut self.ids } else { &mut self.body };
        *sum = sum.wrapping_add(mixed as u32);
    }

    fn json(&mut self, place: u32, of_id: bool, json: &Value) {
        match json {
            Value::Object(fields) => {
                for (name, value) in fields {
                    let is_id = is_id(name) || is_among(name, &self.fields.added);
                    if !is_among(name, &self.fields.ignored) && (is_id || !is_volatile(name)) {
                        self.json(crc32c::crc32c_append(!place, name.as_bytes()), is_id, value);
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.json(place, of_id, item)),
            Value::String(text) => self.add(place, of_id, text.as_bytes()),
            other => self.add(place, of_id, other.to_string().as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(location: &str, body: &str) -> Fingerprint {
        let fields = ComparedFields { added: vec!["number".into()], ignored: vec!["node_id".into()] };
        Fingerprint::of(
            Some(location.as_bytes()).filter(|_| !location.is_empty()),
            Some(body.as_bytes()),
            &fields,
        )
    }

    #[test]
    fn equal_nodes_have_equal_fingerprints() {
        let one = r#"{"id":7,"tags":["a","b"],"createdAt":"x","took":3,"request_id":"r1","node_id":1,"text":"in 3 ms"}"#;
        let two = r#"{"tags":["b","a"],"id":7,"createdAt":"y","took":9,"request_id":"r2","node_id":2,"text":"in 4 ms"}"#;
        assert_eq!(of("http://n1:80/a/7", one), of("/a/7", two));
    }

    #[test]
    fn ids_and_the_rest_differ_apart() {
        let differs = |one: Fingerprint, two: Fingerprint| (one.ids() != two.ids(), one.body() != two.body());
        assert_eq!(differs(of("/a/7", ""), of("/a/8", "")), (true, false));
        for field in ["id", "taskUid", "number"] {
            let answer = |value| of("", &format!(r#"[{{"item":{{"{field}":{value}}}}}]"#));
            assert_eq!(differs(answer(7), answer(8)), (true, false), "{field}");
        }
        assert_eq!(differs(of("", r#"{"a":1,"b":2}"#), of("", r#"{"a":2,"b":1}"#)), (false, true));
        assert_eq!(differs(of("", "id 2"), of("", "id 3")), (false, true));
        assert_eq!(differs(of("", r#"{"id":2"#), of("", r#"{"id":3"#)), (false, true), "it is not JSON");
    }

    #[test]
    fn an_answer_without_an_id_or_a_number_says_nothing() {
        assert!(["", "ok", r#"{"ok":true,"took":3}"#].iter().all(|body| !of("", body).is_telling()));
        assert!(of("", r#"{"value":3}"#).is_telling() && !of("/comments/3", "").has_random_ids());
        assert!(of("", r#"{"id":"3f2a9c1e-77b0"}"#).has_random_ids());
    }
}
