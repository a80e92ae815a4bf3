//! Checks the result of learning: once translated, a node's answer must have the ids that the client got.
//!
//! It compares a hash of all ids of each name, and knows nothing of the rules for pairing. So it notices an id that was
//! left out for any reason, also one that is too short or too long to be stored.

use std::collections::BTreeMap;

use crate::location::decoded;
use crate::place::Place;

/// Maximum number of names with a sum of their own, and their maximum length. All others share one.
const MAX_NAMES: usize = 64;
const LONGEST_NAME: usize = 64;
const OTHER_NAMES: &str = "other fields";

/// The ids in one answer as its node sent them, by the name of their field or header.
#[derive(Default)]
pub(crate) struct NamedIds(BTreeMap<String, Vec<Vec<u8>>>);

impl NamedIds {
    pub(crate) fn add(&mut self, name: &str, id: &[u8]) {
        let has_capacity = self.0.len() < MAX_NAMES || self.0.contains_key(name);
        let name = if has_capacity && name.len() <= LONGEST_NAME { name } else { OTHER_NAMES };
        self.0.entry(name.to_owned()).or_default().push(id.to_vec());
    }

    /// The sum of each name, for an answer whose ids are public.
    pub(crate) fn sums(&self) -> impl Iterator<Item = (Place, &str)> {
        self.0.iter().map(|(name, ids)| (sum(ids.iter()), name.as_str()))
    }

    /// Whether the ids of this name, in their public form, have another sum. An answer without the name has nothing
    /// to pair: it may be from an older version of the service, or to a repeated write.
    pub(crate) fn differ(&self, name: &str, public_sum: Place, to_public: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        self.0.get(name).is_some_and(|ids| sum(ids.iter().map(|id| to_public(id))) != public_sum)
    }
}

/// It depends neither on the order of the ids nor on how a URL escapes them. It is stored, so it must never change.
fn sum(ids: impl Iterator<Item = impl AsRef<[u8]>>) -> Place {
    let mut sum = Place::ROOT;
    ids.for_each(|id| sum.include(Place::ROOT.then(decoded(id.as_ref()))));
    sum
}
