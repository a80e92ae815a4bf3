//! A map of byte strings that costs little more than its bytes, because a node may have a note for each session.
//!
//! It is split into shards, so that no growth or compaction takes long, and a copy shares those that do not change.

use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;

use crate::codec::{Input, put_bytes};

const SHARDS: usize = 128;

#[derive(Debug, Clone)]
pub(super) struct PackedMap {
    shards: Vec<Arc<Shard>>,
    hasher: RandomState,
}

#[derive(Debug, Clone, Default)]
struct Shard {
    /// Each key and then its value, both after their length.
    data: Vec<u8>,
    /// Where those entries begin that still count.
    starts: HashTable<u32>,
    /// About how many bytes the others take.
    unused: usize,
}

impl Shard {
    /// Unlists an entry. Its bytes stay until the next compaction.
    fn remove(&mut self, key: &[u8], hash: u64) {
        if let Ok(found) = self.starts.find_entry(hash, |start| entry(&self.data, *start).0 == key) {
            let (start, _) = found.remove();
            let (_, value) = entry(&self.data, start);
            self.unused += key.len() + value.len() + 2;
        }
    }

    fn compact_if_wasteful(&mut self) {
        if self.unused <= self.data.len() / 2 {
            return;
        }

        let old_data = std::mem::take(&mut self.data);
        for start in self.starts.iter_mut() {
            *start = append(&mut self.data, entry(&old_data, *start));
        }
        self.unused = 0;
    }
}

/// The key and the value that begin at `start`.
fn entry(data: &[u8], start: u32) -> (&[u8], &[u8]) {
    let mut input = Input(&data[start as usize..]);
    let key = input.bytes().expect("`append` wrote it");
    let value = input.bytes().expect("`append` wrote it");
    (key, value)
}

/// Adds an entry, and returns where it begins.
fn append(data: &mut Vec<u8>, (key, value): (&[u8], &[u8])) -> u32 {
    let start = data.len();
    let needed = key.len() + value.len() + 8;
    if data.capacity() - start < needed {
        // Doubling would waste a third of the memory.
        data.reserve_exact(needed + start / 16);
    }

    put_bytes(data, key);
    put_bytes(data, value);
    u32::try_from(start).expect("all notes of a node are below 256 GiB")
}

impl Default for PackedMap {
    fn default() -> Self {
        Self { shards: (0..SHARDS).map(|_| Arc::default()).collect(), hasher: RandomState::default() }
    }
}

impl PackedMap {
    /// The number of the key's shard, and its hash. A table uses the lowest and the highest bits of that.
    fn place(&self, key: &[u8]) -> (usize, u64) {
        let hash = self.hasher.hash_one(key);
        ((hash >> 32) as usize % SHARDS, hash)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (number, hash) = self.place(key);
        let Shard { data, starts, .. } = &*self.shards[number];
        starts.find(hash, |start| entry(data, *start).0 == key).map(|start| entry(data, *start).1)
    }

    /// Sets or removes a value.
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let (number, hash) = self.place(key);
        let shard = Arc::make_mut(&mut self.shards[number]);
        shard.remove(key, hash);
        shard.compact_if_wasteful();

        if let Some(value) = value {
            let Shard { data, starts, .. } = shard;
            let start = append(data, (key, value));
            starts.insert_unique(hash, start, |start| self.hasher.hash_one(entry(data, *start).0));
        }
    }

    /// In any order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.shards.iter().flat_map(|shard| shard.starts.iter().map(|start| entry(&shard.data, *start)))
    }

    /// All entries, without a borrow. Each keeps its whole shard in memory, so copy what is to be kept.
    pub(super) fn to_vec(&self) -> Vec<(Bytes, Bytes)> {
        struct Data(Arc<Shard>);
        impl AsRef<[u8]> for Data {
            fn as_ref(&self) -> &[u8] {
                &self.0.data
            }
        }

        let mut all = Vec::with_capacity(self.shards.iter().map(|shard| shard.starts.len()).sum());
        for shard in &self.shards {
            let data = Bytes::from_owner(Data(shard.clone()));
            let entries = shard.starts.iter().map(|start| entry(&data, *start));
            all.extend(entries.map(|(key, value)| (data.slice_ref(key), data.slice_ref(value))));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_map_whose_copies_do_not_change(
            changes in vec((vec(0..3u8, 0..3), proptest::option::of(vec(any::<u8>(), 0..200))), 0..100),
        ) {
            let (mut packed, mut model) = (PackedMap::default(), BTreeMap::new());
            let all = |map: &PackedMap| -> BTreeMap<_, _> {
                map.to_vec().into_iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
            };
            for (key, value) in changes {
                let copy = packed.clone();
                packed.set(&key, value.as_deref());
                prop_assert_eq!(&all(&copy), &model);
                prop_assert_eq!(packed.get(&key), value.as_deref());
                model.remove(&key);
                model.extend(value.map(|value| (key, value)));
            }
            prop_assert_eq!((packed.iter().count(), all(&packed)), (model.len(), model));
        }
    }

    #[test]
    fn changes_without_end_take_no_more_room() {
        let mut packed = PackedMap::default();
        (0..100_000u32).for_each(|number| packed.set(b"key", Some(&number.to_le_bytes())));
        assert!(packed.shards.iter().map(|shard| shard.data.capacity()).sum::<usize>() < 100);
    }
}
