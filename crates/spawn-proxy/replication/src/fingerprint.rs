//! Reduces an answer to the 64 bits that comparing needs, which the log keeps.

use serde_json::Value;
use smallvec::SmallVec;
use translate::masking::{is_volatile, without_times};
use translate::names::{is_among, is_id};

/// The JSON fields of answers that are compared in another way than their names suggest.
#[derive(Debug, Clone, Default)]
pub struct ComparedFields {
    /// As ids.
    pub added: Vec<String>,
    /// Not at all.
    pub ignored: Vec<String>,
}

impl ComparedFields {
    /// `None` for a field that is not compared.
    fn part_of(&self, name: &str) -> Option<Part> {
        if is_among(name, &self.ignored) {
            None
        } else if is_id(name) || is_among(name, &self.added) {
            Some(Part::Id)
        } else {
            (!is_volatile(name)).then_some(Part::Body)
        }
    }
}

/// The two parts of a response, which are hashed apart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Id,
    Body,
}

/// The place of a value that is in no field.
const TOP: u32 = 0;

/// What an answer said, and how its write may be judged. The bits are stored, so their meaning must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Fingerprint(u64);

/// Set in every fingerprint, so that none is 0.
const PRESENT: u64 = 1;
/// The body was small enough, and not compressed.
const BODY_KNOWN: u64 = 1 << 1;
/// It has an id, a location or a number. Only release 0.6.0 reads this and the next, as the leader during an upgrade.
const TELLING: u64 = 1 << 2;
/// An id or the location has a part that looks random.
const RANDOM_IDS: u64 = 1 << 3;
const IDEMPOTENT: u64 = 1 << 4;
const DELETE: u64 = 1 << 5;
/// Only in [`Fingerprint::OF_CACHE_PURGE`].
const CACHE_PURGE: u64 = 1 << 6;
/// The higher bits have the layout below. Without it they are 0, and the answer cannot be compared.
const LAYOUT_2: u64 = 1 << 7;
/// Every id ends in a number, and the hash of the ids grows with these numbers.
const COUNTERS: u64 = 1 << 8;
/// Parts of the body are hashed with the ids.
const STRICT: u64 = 1 << 9;
/// The answer had not ended when the write was counted as delivered.
const ENDLESS: u64 = 1 << 10;
/// The number of id fields.
const ID_FIELDS: Bits = Bits { first: 11, width: 3 };
/// The number of other fields.
const FIELDS: Bits = Bits { first: 14, width: 4 };
/// The hash of the ids and the location.
const IDS: Bits = Bits { first: 18, width: 24 };
/// The hash of the other fields. Without [`BODY_KNOWN`], that of an [unread body](Fingerprint::with_unread_body), or 0.
const BODY: Bits = Bits { first: 42, width: 22 };

/// A number within a fingerprint.
#[derive(Clone, Copy)]
struct Bits {
    first: u32,
    width: u32,
}

/// The sums of the hashes of an answer's parts. They do not depend on the order of keys or items, which many
/// services leave to chance.
struct Sums<'a> {
    fields: &'a ComparedFields,
    ids: Sum,
    body: Sum,
    flags: u64,
}

#[derive(Default)]
struct Sum {
    hash: u32,
    places: SmallVec<u32, 16>,
}

impl Sum {
    fn count_places(&mut self) -> u32 {
        self.places.sort_unstable();
        self.places.dedup();
        self.places.len() as u32
    }
}

impl Fingerprint {
    /// For a write whose response says only what each node happened to have in its cache.
    pub const OF_CACHE_PURGE: Self = Self(PRESENT | LAYOUT_2 | IDEMPOTENT | CACHE_PURGE);

    /// The fingerprint of an answer with this `Location` and body; `None` if the body cannot be compared.
    pub fn of(location: Option<&[u8]>, body: Option<&[u8]>, fields: &ComparedFields) -> Self {
        let flags = PRESENT | LAYOUT_2 | COUNTERS;
        let mut sums = Sums { fields, ids: Sum::default(), body: Sum::default(), flags };

        if let Some(location) = location.filter(|_| !is_among("location", &fields.ignored)) {
            sums.add(TOP, Part::Id, translate::without_origin(location));
        }
        if let Some(body) = body.map(<[u8]>::trim_ascii) {
            sums.flags |= BODY_KNOWN;
            match matches!(body.first(), Some(b'{' | b'[')).then(|| serde_json::from_slice(body)) {
                Some(Ok(json)) => sums.add_json(TOP, Part::Body, &json),
                _ => sums.add(TOP, Part::Body, body),
            }
        }

        // The counts wrap around, but that of the ids is 0 only without any.
        let id_fields = sums.ids.count_places().checked_sub(1).map_or(0, |more| more % 7 + 1);
        Self(sums.flags)
            .with(ID_FIELDS, id_fields)
            .with(FIELDS, sums.body.count_places())
            .with(IDS, sums.ids.hash)
            .with(BODY, sums.body.hash)
    }

    /// Reads [`Self::bits`]. Releases up to 0.2.0 have stored other hashes, so only what they say of the write is kept.
    pub fn from_bits(bits: u64) -> Self {
        Self(if bits & LAYOUT_2 == 0 { bits & (PRESENT | IDEMPOTENT | DELETE) } else { bits })
    }

    /// What is stored.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// Adds what is known of the write.
    #[must_use]
    pub fn of_write(self, idempotent: bool, delete: bool) -> Self {
        Self(self.0 | (u64::from(idempotent) * IDEMPOTENT) | (u64::from(delete) * DELETE))
    }

    /// Makes these parts of the body count as ids do.
    #[must_use]
    pub fn with_strict<'a>(self, parts: impl Iterator<Item = &'a [u8]>) -> Self {
        Self(self.0 & !COUNTERS | STRICT).with(IDS, parts.fold(self.get(IDS), crc32c::crc32c_append))
    }

    /// Adds the checksum of a body that may have generated ids, and that is too large or compressed to learn them from.
    #[must_use]
    pub fn with_unread_body(self, checksum: u32) -> Self {
        self.with(BODY, checksum | 1)
    }

    /// Whether an [unread body](Self::with_unread_body) is not known to equal the other.
    pub(crate) fn has_other_unread_body_than(self, other: Self) -> bool {
        let unread = |own: Self| (own.has(LAYOUT_2) && !own.has(BODY_KNOWN)).then(|| own.get(BODY));
        match (unread(self), unread(other)) {
            // An earlier release has stored no checksum.
            (Some(0), _) | (_, Some(0)) => false,
            (own, theirs) => own != theirs,
        }
    }

    /// Adds whether the answer was still coming.
    #[must_use]
    pub fn with_endless(self, is_endless: bool) -> Self {
        Self(self.0 | (u64::from(is_endless) * ENDLESS))
    }

    /// See [`with_endless`](Self::with_endless).
    pub fn is_endless(self) -> bool {
        self.has(ENDLESS)
    }

    /// Whether the location and the ids are equal; `None` if they cannot be compared.
    pub(crate) fn same_ids(self, other: Self) -> Option<bool> {
        let are_made_alike = self.has(LAYOUT_2) && (self.0 ^ other.0) & (LAYOUT_2 | BODY_KNOWN | STRICT) == 0;
        if !are_made_alike {
            return None;
        }
        if self.get(ID_FIELDS) == other.get(ID_FIELDS) {
            return Some(self.get(IDS) == other.get(IDS));
        }

        // Something else instead of any id is a refusal. One more id is a new version of the service.
        let has_one_no_id = self.get(ID_FIELDS) == 0 || other.get(ID_FIELDS) == 0;
        let has_only_gained_ids = self.get(BODY) == other.get(BODY) && self.get(FIELDS) > 0;
        (has_one_no_id && !has_only_gained_ids).then_some(false)
    }

    /// Whether the rest of the bodies is equal, without times; `None` if it is unknown, or the fields differ.
    pub(crate) fn same_body(self, other: Self) -> Option<bool> {
        let are_known = self.has(BODY_KNOWN) && other.has(BODY_KNOWN);
        (are_known && self.get(FIELDS) == other.get(FIELDS)).then(|| self.get(BODY) == other.get(BODY))
    }

    pub(crate) fn contradicts(self, other: Self) -> bool {
        self.same_ids(other) == Some(false) || self.same_body(other) == Some(false)
    }

    pub(crate) fn has_other_fields_than(self, other: Self) -> bool {
        let are_known = self.has(BODY_KNOWN) && other.has(BODY_KNOWN);
        are_known && (self.get(ID_FIELDS) != other.get(ID_FIELDS) || self.get(FIELDS) != other.get(FIELDS))
    }

    /// Whether its ids are counters that stand lower than the other's, as they do after a loss of rows.
    pub(crate) fn counts_less_than(self, other: Self) -> bool {
        let are_comparable =
            self.has_counters() && other.has_counters() && self.get(ID_FIELDS) == other.get(ID_FIELDS);

        // The hash wraps around, so only a small part of its range counts as ahead.
        let range = 1 << IDS.width;
        let distance = other.get(IDS).wrapping_sub(self.get(IDS)) % range;
        are_comparable && (1..range / 16).contains(&distance)
    }

    /// `None` unless the ids in both responses are counters that differ.
    pub(crate) fn is_counter_lower_than(self, other: Self) -> Option<bool> {
        let is_lower = self.counts_less_than(other);
        (is_lower || other.counts_less_than(self)).then_some(is_lower)
    }

    /// Whether its write is harmless twice.
    pub fn is_idempotent(self) -> bool {
        self.has(IDEMPOTENT)
    }

    pub(crate) fn is_delete(self) -> bool {
        self.has(DELETE)
    }

    pub(crate) fn has_counters(self) -> bool {
        self.has(COUNTERS) && self.get(ID_FIELDS) > 0
    }

    pub(crate) fn is_strict(self) -> bool {
        self.has(STRICT)
    }

    fn has(self, flags: u64) -> bool {
        self.0 & flags == flags
    }

    fn get(self, bits: Bits) -> u32 {
        (self.0 >> bits.first) as u32 % (1 << bits.width)
    }

    /// Keeps as much of the value as fits.
    fn with(self, bits: Bits, value: u32) -> Self {
        let mask = ((1 << bits.width) - 1) << bits.first;
        Self(self.0 & !mask | u64::from(value) << bits.first & mask)
    }
}

/// Splits `7` or `/items/7` into the counter and what comes before it. A longer number may be a time.
fn counter(id: &[u8]) -> Option<(&[u8], u32)> {
    let id = id.strip_suffix(b"/").unwrap_or(id);
    let last = id.rsplit(|byte| *byte == b'/').next().filter(|last| last.len() < 9)?;
    Some((&id[..id.len() - last.len()], str::from_utf8(last).ok()?.parse().ok()?))
}

/// Whether an id has a long word with letters, and not only small ones.
fn looks_random(id: &[u8]) -> bool {
    let mut words = id.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'-');
    words.any(|word| {
        word.len() >= 8 && !word.iter().all(u8::is_ascii_digit) && !word.iter().all(u8::is_ascii_lowercase)
    })
}

/// A CRC is linear: without mixing, two values that change places could leave their sum as it is.
fn mix(crc: u32) -> u32 {
    let half_mixed = u64::from(crc).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 17;
    (half_mixed.wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) as u32
}

impl Sums<'_> {
    /// `place` is a hash of the names that lead to the value.
    fn add(&mut self, place: u32, part: Part, text: &[u8]) {
        let counter = counter(text).filter(|_| part == Part::Id);
        if part == Part::Id && counter.is_none() {
            self.flags &= !COUNTERS;
        }
        if part == Part::Id && looks_random(text) {
            self.flags |= RANDOM_IDS;
        }

        let (rest, number) = counter.unwrap_or((text, 0));
        let mut crc = place;
        let mut has_digit = counter.is_some();
        without_times(rest, |piece| {
            crc = crc32c::crc32c_append(crc, piece);
            has_digit |= piece.iter().any(u8::is_ascii_digit);
        });
        if has_digit || self.flags & RANDOM_IDS != 0 {
            self.flags |= TELLING;
        }

        // A counter is added as it is, so that two sums show which one is lower.
        let sum = if part == Part::Id { &mut self.ids } else { &mut self.body };
        sum.hash = sum.hash.wrapping_add(mix(crc)).wrapping_add(number);
        sum.places.push(place);
    }

    fn add_json(&mut self, place: u32, part: Part, json: &Value) {
        match json {
            Value::Object(fields) => {
                for (name, value) in fields {
                    if let Some(part) = self.fields.part_of(name) {
                        self.add_json(crc32c::crc32c_append(!place, name.as_bytes()), part, value);
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.add_json(place, part, item)),
            Value::String(text) => self.add(place, part, text.as_bytes()),
            other => self.add(place, part, other.to_string().as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(location: &str, body: &str) -> Fingerprint {
        let fields = ComparedFields { added: vec!["number".into()], ignored: vec!["node_id".into()] };
        Fingerprint::of((!location.is_empty()).then_some(location.as_bytes()), Some(body.as_bytes()), &fields)
    }

    #[test]
    fn equal_nodes_have_equal_fingerprints() {
        let one = r#"{"id":7,"tags":["a","b"],"createdAt":"x","took":3,"request_id":"r1","node_id":1,"text":"in 3 ms"}"#;
        let two = r#"{"tags":["b","a"],"id":7,"createdAt":"y","took":9,"request_id":"r2","node_id":2,"text":"in 4 ms"}"#;
        assert_eq!(of("http://n1:80/a/7", one), of("/a/7", two));
    }

    #[test]
    fn ids_and_the_rest_differ_apart() {
        let differs = |one: Fingerprint, two: Fingerprint| {
            (one.same_ids(two) == Some(false), one.same_body(two) == Some(false))
        };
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
    fn one_more_field_is_no_contradiction_and_a_refusal_is() {
        let old = of("", r#"{"id":7,"state":"new"}"#);
        for new in [r#"{"id":7,"state":"new","priority":3}"#, r#"{"id":7,"state":"new","tenant_id":3}"#] {
            assert!(!old.contradicts(of("", new)) && old.has_other_fields_than(of("", new)), "{new}");
        }
        for other in [r#"{"id":8,"state":"new","priority":3}"#, r#"{"error":"log in"}"#] {
            assert_eq!(old.same_ids(of("", other)), Some(false), "{other}");
        }
    }

    #[test]
    fn only_counters_are_lower_or_higher() {
        let (low, high) = (of("/a/9", r#"{"id":9}"#), of("/a/1200", r#"{"id":1200}"#));
        assert!(low.counts_less_than(high) && !high.counts_less_than(low) && !low.counts_less_than(low));
        assert!((0..999).all(|n| !of("/a/x", "").counts_less_than(of(&format!("/a/x{n}"), ""))));
    }

    #[test]
    fn a_fingerprint_of_the_first_layout_keeps_its_flags_and_contradicts_none() {
        let [old, other] = [0x1234_5678_9abc_df17, 0x2234_5678_9abc_df17].map(Fingerprint::from_bits);
        assert!(old.is_idempotent() && !old.is_endless() && !old.is_strict() && !old.has_counters());
        assert!(!old.contradicts(other) && !old.contradicts(of("/a/7", "")));
    }

    #[test]
    fn the_bits_are_those_that_release_0_3_stored() {
        assert_eq!(of("/a/7", r#"{"id":7,"state":"new","tags":["x",3]}"#).0, 0xa0f6_5548_72a4_9187);
        assert_eq!(
            of("", r#"{"uuid":"3f2a9c1e-77b0"}"#).with_strict([&b"ok"[..]].into_iter()).0,
            0x9d_949c_0a8f
        );
    }
}
