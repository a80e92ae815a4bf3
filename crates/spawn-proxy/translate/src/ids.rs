//! The ids of a table, which are never forgotten and so may be millions. Each costs about 30 bytes beyond its values.

use std::hash::BuildHasher;
use std::sync::atomic::AtomicBool;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

/// The values are in blocks of so many pairs, and the indexes in shards, so that no growth holds requests up.
const BLOCK: usize = 4096;
const SHARDS: usize = 32;

/// Positions in a pair.
pub(crate) const PUBLIC: usize = 0;
pub(crate) const OWN: usize = 1;

/// Pairs, numbered in the order in which they were added.
#[derive(Default)]
pub(crate) struct Ids {
    blocks: Vec<Block>,
    /// For each position in a pair: the number of the newest pair with a value.
    indexes: [[HashTable<u32>; SHARDS]; 2],
    hasher: RandomState,
    count: usize,
}

#[derive(Default)]
struct Block {
    text: Vec<u8>,
    /// Where each pair's values end.
    ends: Vec<[u32; 2]>,
    used: Vec<AtomicBool>,
}

fn values(blocks: &[Block], number: u32) -> [&[u8]; 2] {
    let (Block { text, ends, .. }, at) = (&blocks[number as usize / BLOCK], number as usize % BLOCK);
    let start = at.checked_sub(1).map_or(0, |before| ends[before][OWN] as usize);
    let [middle, end] = ends[at].map(|end| end as usize);
    [&text[start..middle], &text[middle..end]]
}

/// A table uses the lowest and the highest bits of a hash.
fn shard(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

impl Ids {
    /// The number of public values.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    fn number(&self, position: usize, value: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash_one(value);
        let has_it = |number: &u32| values(&self.blocks, *number)[position] == value;
        self.indexes[position][shard(hash)].find(hash, has_it).copied()
    }

    /// The pair with this value at this position, and its mark of use.
    pub(crate) fn find(&self, position: usize, value: &[u8]) -> Option<([&[u8]; 2], &AtomicBool)> {
        let number = self.number(position, value)?;
        let used = &self.blocks[number as usize / BLOCK].used[number as usize % BLOCK];
        Some((values(&self.blocks, number), used))
    }

    /// The pairs from a number on, each with its number.
    pub(crate) fn from(&self, first: u32) -> impl Iterator<Item = (u32, [&[u8]; 2])> {
        let all = (first..self.next_number()).map(|number| (number, values(&self.blocks, number)));
        all.filter(|(number, pair)| self.number(PUBLIC, pair[PUBLIC]) == Some(*number))
    }

    fn next_number(&self) -> u32 {
        let number = self.blocks.last().map_or(0, |last| (self.blocks.len() - 1) * BLOCK + last.ends.len());
        u32::try_from(number).expect("so many ids would take over 100 GiB")
    }

    /// Adds a pair, which replaces one with the same public value.
    pub(crate) fn add(&mut self, pair: [&[u8]; 2]) {
        match self.number(PUBLIC, pair[PUBLIC]) {
            Some(old) => {
                let hash = self.hasher.hash_one(values(&self.blocks, old)[OWN]);
                let _ = self.indexes[OWN][shard(hash)]
                    .find_entry(hash, |number| *number == old)
                    .map(|own| own.remove());
            }
            None => self.count += 1,
        }
        let number = self.next_number();
        if (number as usize).is_multiple_of(BLOCK) {
            self.blocks.last_mut().into_iter().for_each(|full| full.text.shrink_to_fit());
            self.blocks.push(Block::default());
        }
        let Block { text, ends, used } = &mut self.blocks[number as usize / BLOCK];
        ends.push(pair.map(|value| {
            text.extend_from_slice(value);
            u32::try_from(text.len()).expect("a value is far below 1 MiB")
        }));
        used.push(AtomicBool::new(false));
        for (position, index) in self.indexes.iter_mut().enumerate() {
            let (value_of, hash) = (
                |number: &u32| values(&self.blocks, *number)[position],
                self.hasher.hash_one(pair[position]),
            );
            let is_same = |other: &u32| value_of(other) == pair[position];
            index[shard(hash)]
                .entry(hash, is_same, |other| self.hasher.hash_one(value_of(other)))
                .insert(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_found_across_blocks_and_the_newest_counts() {
        let (mut ids, pair) = (Ids::default(), |n: usize| [format!("public-{n}"), format!("own-{n}")]);
        (0..3 * BLOCK).for_each(|n| ids.add(pair(n).each_ref().map(String::as_bytes)));
        ids.add([b"public-7", b"other"]);
        let found = |position, value: &str| {
            ids.find(position, value.as_bytes())
                .map(|(pair, _)| pair.map(|value| String::from_utf8_lossy(value).into_owned()))
        };
        for n in (0..3 * BLOCK).filter(|n| *n != 7) {
            assert_eq!([PUBLIC, OWN].map(|at| found(at, &pair(n)[at])), [Some(pair(n)), Some(pair(n))]);
        }
        assert_eq!((found(PUBLIC, "public-7").unwrap()[OWN].as_str(), found(OWN, "own-7")), ("other", None));
        assert_eq!((ids.len(), ids.from(0).count()), (3 * BLOCK, 3 * BLOCK));
    }
}
