//! The ids of one node, in the order in which they were learnt. They are never forgotten, and so may be millions.
//!
//! The log, a node's table and the copies of that table each have a list, and the nodes have the same public values.
//! So values are kept in blocks, and **a process has each full block once,** however many lists contain it.

use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::fast::{FixedState, RandomState};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// The number of values in a full block.
const BLOCK: usize = 1024;

/// Positions in a pair.
pub(crate) const PUBLIC: usize = 0;
pub(crate) const OWN: usize = 1;

/// Pairs of a public value and a node's own, numbered from 0. A copy is cheap. It has no `Debug`, because values are
/// secrets.
#[derive(Clone, Default)]
pub struct IdList {
    /// For each position in a pair.
    columns: [Vec<Arc<Block>>; 2],
    len: u32,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Block {
    text: Vec<u8>,
    /// Where each value ends.
    ends: Vec<u32>,
}

impl Block {
    fn push(&mut self, value: &[u8]) {
        self.text.extend_from_slice(value);
        self.ends.push(u32::try_from(self.text.len()).expect("a value is far below 4 MiB"));
    }

    fn value(&self, at: usize) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start as usize..self.ends[at] as usize]
    }
}

/// The block with this content that a list already has, or else this one.
fn shared(mut block: Arc<Block>) -> Arc<Block> {
    static FULL_BLOCKS: LazyLock<Mutex<HashMap<u64, Weak<Block>>>> = LazyLock::new(Mutex::default);

    Arc::make_mut(&mut block).text.shrink_to_fit();
    let hash = FixedState::default().hash_one(&block);

    let mut by_hash = FULL_BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = by_hash.get(&hash).and_then(Weak::upgrade)
        && known == block
    {
        return known;
    }

    if by_hash.len() == by_hash.capacity() {
        by_hash.retain(|_, block| block.strong_count() > 0);
    }
    by_hash.insert(hash, Arc::downgrade(&block));
    block
}

impl IdList {
    /// The number of pairs, which is also the number that the next one gets.
    pub fn len(&self) -> u32 {
        self.len
    }

    /// Whether it has no pair.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a pair.
    pub fn push(&mut self, pair: [&[u8]; 2]) {
        for (column, value) in self.columns.iter_mut().zip(pair) {
            if (self.len as usize).is_multiple_of(BLOCK) {
                column.push(Arc::default());
            }
            column.last_mut().map(Arc::make_mut).expect("a block with room").push(value);

            let full = column.pop_if(|last| last.ends.len() == BLOCK);
            column.extend(full.map(shared));
        }
        self.len = self.len.checked_add(1).expect("so many ids would take over 100 GiB");
    }

    /// One value of the pair with this number.
    pub(crate) fn value(&self, number: u32, position: usize) -> &[u8] {
        self.columns[position][number as usize / BLOCK].value(number as usize % BLOCK)
    }

    pub(crate) fn pair(&self, number: u32) -> [&[u8]; 2] {
        [PUBLIC, OWN].map(|position| self.value(number, position))
    }

    /// The pairs from a number on, as they are now. The list can change while they are read.
    pub fn pairs_from(&self, first: u32) -> impl Iterator<Item = [Bytes; 2]> + Send + use<> {
        let [public, own] = self.columns.each_ref().map(|column| {
            let blocks = column[first as usize / BLOCK..].to_vec();
            blocks.into_iter().flat_map(values).skip(first as usize % BLOCK)
        });
        public.zip(own).map(<[Bytes; 2]>::from)
    }

    /// Keeps only the last pair of each public value, unless `is_removed` says so of that value and the pair's number.
    pub fn drop_outdated(&mut self, is_removed: impl Fn(&[u8], u32) -> bool) {
        let hasher = RandomState::default();
        let hash_of = |number: &u32| hasher.hash_one(self.value(*number, PUBLIC));
        let mut seen = HashTable::with_capacity(self.len as usize);
        let mut counts = vec![false; self.len as usize];

        for number in (0..self.len).rev() {
            let public = self.value(number, PUBLIC);
            let is_same = |later: &u32| self.value(*later, PUBLIC) == public;
            if let Entry::Vacant(vacant) = seen.entry(hash_of(&number), is_same, hash_of) {
                vacant.insert(number);
                counts[number as usize] = !is_removed(public, number);
            }
        }

        if counts.contains(&false) {
            let all = std::mem::take(self);
            for number in (0..all.len).filter(|number| counts[*number as usize]) {
                self.push(all.pair(number));
            }
        }
    }
}

/// The values of a block. Each keeps the whole block in memory.
fn values(block: Arc<Block>) -> impl Iterator<Item = Bytes> {
    struct Text(Arc<Block>);
    impl AsRef<[u8]> for Text {
        fn as_ref(&self) -> &[u8] {
            &self.0.text
        }
    }

    let text = Bytes::from_owner(Text(block.clone()));
    (0..block.ends.len()).map(move |at| text.slice_ref(block.value(at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(node: &str, count: usize) -> IdList {
        let mut list = IdList::default();
        for number in 0..count {
            list.push([format!("public-{number}").as_bytes(), format!("{node}-{number}").as_bytes()]);
        }
        list
    }

    #[test]
    fn lists_that_were_filled_apart_keep_equal_blocks_once() {
        let [log, table, other_node] = ["a", "a", "b"].map(|node| list_of(node, 2 * BLOCK + 1));
        let common_blocks = |list: &IdList, position: usize| {
            let blocks = list.columns[position].iter().zip(&log.columns[position]);
            blocks.filter(|(one, other)| Arc::ptr_eq(one, other)).count()
        };

        assert_eq!([PUBLIC, OWN].map(|position| common_blocks(&table, position)), [2, 2]);
        assert_eq!([PUBLIC, OWN].map(|position| common_blocks(&other_node, position)), [2, 0]);
    }

    #[test]
    fn pairs_are_read_from_any_number_as_they_were() {
        for count in [2 * BLOCK, 2 * BLOCK + 5] {
            for first in [0, 1, BLOCK - 1, BLOCK, 2 * BLOCK, count] {
                let mut list = list_of("a", count);
                let pairs = list.pairs_from(first as u32);
                list.push([b"later", b"later"]);

                let expected =
                    (first..count).map(|n| [format!("public-{n}"), format!("a-{n}")].map(Bytes::from));
                assert!(pairs.eq(expected), "from {first} of {count}");
            }
        }
    }

    #[test]
    fn replaced_and_removed_pairs_are_outdated() {
        let mut list = list_of("a", 3);
        list.push([b"public-0", b"b-0"]);
        list.push([b"public-2", b"b-2"]);

        list.drop_outdated(|public, number| public != b"public-0" && number < 3);
        assert!(
            list.pairs_from(0)
                .eq([["public-0", "b-0"], ["public-2", "b-2"]].map(|pair| pair.map(Bytes::from)))
        );
    }
}
