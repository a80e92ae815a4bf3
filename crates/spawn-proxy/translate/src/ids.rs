//! Finds the ids of a table by either value. The indexes cost 13 to 24 bytes for each pair.

use std::hash::BuildHasher;
use std::sync::atomic::AtomicBool;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::id_list::{IdList, OWN, PUBLIC};
use crate::sorted_ids::SortedIds;
use crate::tokens::is_token;

/// The indexes are in shards, so that no growth holds requests up.
const SHARDS: usize = 32;

pub(crate) struct Ids {
    list: IdList,
    /// For each position in a pair: the number of the newest pair with a value.
    indexes: [[HashTable<u32>; SHARDS]; 2],
    hasher: RandomState,
    /// For each position: the ids that are no token, or whose counterpart is none.
    whole: [SortedIds; 2],
    /// For each pair: whether a request with its public value has been translated.
    used: Vec<AtomicBool>,
    /// The number of public values.
    count: usize,
}

/// The whole ids at one position of the pairs.
#[derive(Clone, Copy)]
pub(crate) struct WholeIds<'a> {
    list: &'a IdList,
    sorted: &'a SortedIds,
}

impl<'a> WholeIds<'a> {
    pub(crate) fn is_empty(self) -> bool {
        self.sorted.is_empty()
    }

    /// The length of the shortest one.
    pub(crate) fn shortest(self) -> usize {
        self.sorted.shortest()
    }

    /// The least one that begins with `prefix`.
    pub(crate) fn first_with(self, prefix: &[u8]) -> Option<&'a [u8]> {
        self.sorted.first_with(self.list, prefix)
    }
}

/// A table uses the lowest and the highest bits of a hash.
fn shard(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

fn is_whole(pair: [&[u8]; 2]) -> bool {
    !pair.into_iter().all(is_token)
}

impl Default for Ids {
    fn default() -> Self {
        Self::new(IdList::default())
    }
}

impl Ids {
    pub(crate) fn new(list: IdList) -> Self {
        let numbers = 0..list.len();
        let whole_numbers: Vec<u32> = numbers.clone().filter(|number| is_whole(list.pair(*number))).collect();
        let empty_index = || std::array::from_fn(|_| HashTable::with_capacity(numbers.len() / SHARDS));

        let mut ids = Self {
            indexes: [empty_index(), empty_index()],
            hasher: RandomState::default(),
            whole: [PUBLIC, OWN].map(|position| SortedIds::new(&list, position, &whole_numbers)),
            used: numbers.clone().map(|_| AtomicBool::new(false)).collect(),
            count: 0,
            list,
        };
        numbers.for_each(|number| ids.index(number));
        ids
    }

    /// The number of public values.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn list(&self) -> &IdList {
        &self.list
    }

    pub(crate) fn whole(&self, position: usize) -> WholeIds<'_> {
        WholeIds { list: &self.list, sorted: &self.whole[position] }
    }

    /// The pair with this value at this position, and its mark of use.
    pub(crate) fn find(&self, position: usize, value: &[u8]) -> Option<([&[u8]; 2], &AtomicBool)> {
        let hash = self.hasher.hash_one(value);
        let has_it = |number: &u32| self.list.value(*number, position) == value;

        let number = *self.indexes[position][shard(hash)].find(hash, has_it)?;
        Some((self.list.pair(number), &self.used[number as usize]))
    }

    /// Adds a pair, which replaces one with the same public value.
    pub(crate) fn add(&mut self, pair: [&[u8]; 2]) {
        if self.find(PUBLIC, pair[PUBLIC]).is_some_and(|(known, _)| known == pair) {
            return;
        }

        let number = self.list.len();
        self.list.push(pair);
        self.used.push(AtomicBool::new(false));
        self.index(number);

        if is_whole(pair) {
            self.whole.iter_mut().for_each(|sorted| sorted.insert(&self.list, number));
        }
    }

    fn index(&mut self, number: u32) {
        match self.index_value(number, PUBLIC) {
            Some(replaced) => self.unindex_own_value(replaced),
            None => self.count += 1,
        }
        self.index_value(number, OWN);
    }

    /// Returns the number that the index had for that value.
    fn index_value(&mut self, number: u32, position: usize) -> Option<u32> {
        let value_of = |number: &u32| self.list.value(*number, position);
        let hash_of = |number: &u32| self.hasher.hash_one(value_of(number));
        let is_same = |other: &u32| value_of(other) == value_of(&number);

        let hash = hash_of(&number);
        match self.indexes[position][shard(hash)].entry(hash, is_same, hash_of) {
            Entry::Occupied(mut known) => Some(std::mem::replace(known.get_mut(), number)),
            Entry::Vacant(vacant) => {
                vacant.insert(number);
                None
            }
        }
    }

    fn unindex_own_value(&mut self, number: u32) {
        let hash = self.hasher.hash_one(self.list.value(number, OWN));
        if let Ok(found) = self.indexes[OWN][shard(hash)].find_entry(hash, |other| *other == number) {
            found.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_found_by_either_value_and_the_newest_counts() {
        const COUNT: usize = 5000;
        let pair = |n: usize| [format!("public-{n}"), format!("own-{n}")];
        let mut added = Ids::default();
        (0..COUNT).for_each(|n| added.add(pair(n).each_ref().map(String::as_bytes)));
        added.add([b"public-7", b"other"]);
        added.add([b"public-8", b"own-8"]);
        let loaded = Ids::new(added.list().clone());

        for ids in [added, loaded] {
            let found = |position, value: &str| {
                ids.find(position, value.as_bytes())
                    .map(|(pair, _)| pair.map(|value| String::from_utf8_lossy(value).into_owned()))
            };
            for n in (0..COUNT).filter(|n| *n != 7) {
                assert_eq!([PUBLIC, OWN].map(|at| found(at, &pair(n)[at])), [Some(pair(n)), Some(pair(n))]);
            }
            assert_eq!(
                (found(PUBLIC, "public-7").unwrap()[OWN].as_str(), found(OWN, "own-7")),
                ("other", None)
            );
            assert_eq!((ids.len(), ids.list().len() as usize), (COUNT, COUNT + 1));
        }
    }
}
