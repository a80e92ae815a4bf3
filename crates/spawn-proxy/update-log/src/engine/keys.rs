//! The index of idempotency keys and the locations of their first responses. Pure.
//!
//! **A key is remembered for the configured time, and beyond that for as long as a node needs its write.** The index
//! also counts the live keys of each answers file, so that a file can be deleted when it has none.

use std::collections::{BTreeMap, HashMap};

use crate::format::responses::Rank;
use crate::{ClientKey, Digest};

/// Assumed size of a stored response, for estimating how empty a file is.
const MEAN_RESPONSE_BYTES: u64 = 256;

/// Where a key and its response are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResponseLocation {
    /// The number of the answers file.
    pub(crate) file: u32,
    /// Where the record begins.
    pub(crate) offset: u32,
    /// Its length.
    pub(crate) len: u32,
}

/// A remembered key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    /// The write that used the key.
    pub(crate) sequence: u64,
    /// The digest of its body.
    pub(crate) body: Digest,
    /// When the write was appended, in log time.
    pub(crate) at_ms: u64,
    /// Its entry in an answers file, if any.
    pub(crate) place: Option<ResponseLocation>,
    /// Whether the entry at `place` has a response.
    pub(crate) has_response: bool,
    /// What a repeated request gets.
    pub(crate) rank: Rank,
}

impl Key {
    /// A key that is so far stored only in its write's record.
    pub(crate) fn new(sequence: u64, body: Digest, at_ms: u64) -> Self {
        Self { sequence, body, at_ms, place: None, has_response: false, rank: Rank::Interim }
    }
}

/// Usage of one answers file.
#[derive(Debug, Default, Clone, Copy)]
struct AnswersFile {
    /// The number of keys whose newest entry is in it.
    live: u64,
    len: u64,
    /// When the newest write was appended that has had an entry in it.
    newest_ms: u64,
}

impl AnswersFile {
    /// Whether its keys have had their time, and the few that are left take less than about a quarter of it.
    fn is_sparse(&self, now_ms: u64, remember_ms: u64) -> bool {
        let is_old = self.newest_ms.saturating_add(remember_ms) < now_ms;
        is_old && self.live > 0 && self.live * 4 * MEAN_RESPONSE_BYTES < self.len
    }
}

/// What [`Keys::find`] found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeyLookup {
    /// Not remembered.
    Nothing,
    /// The key is remembered, and was used for the same request.
    Same(u64),
    /// Another request had this key.
    Other(u64),
}

/// All remembered keys.
#[derive(Debug)]
pub(crate) struct Keys {
    by_scope: HashMap<Digest, Key>,
    by_sequence: BTreeMap<u64, Digest>,
    files: BTreeMap<u32, AnswersFile>,
    /// Keys of writes before this sequence have passed their retention time.
    expired_before: u64,
    remember_ms: u64,
}

impl Keys {
    /// An empty index that retains keys for `remember_ms`.
    pub(crate) fn new(remember_ms: u64) -> Self {
        Self {
            by_scope: HashMap::new(),
            by_sequence: BTreeMap::new(),
            files: BTreeMap::new(),
            expired_before: 0,
            remember_ms,
        }
    }

    /// How many are remembered.
    pub(crate) fn len(&self) -> u64 {
        self.by_scope.len() as u64
    }

    /// Looks a key up. `is_open` tells whether a node still needs a write.
    pub(crate) fn find(&self, request: &ClientKey, now_ms: u64, is_open: impl Fn(u64) -> bool) -> KeyLookup {
        let Some(key) = self.by_scope.get(&request.scope) else { return KeyLookup::Nothing };

        // While a node may still get the first write, a second one could be applied besides.
        let is_free_again = (key.rank == Rank::Void || self.is_old(key, now_ms)) && !is_open(key.sequence);
        if is_free_again {
            KeyLookup::Nothing
        } else if request.repeats(&key.body) {
            KeyLookup::Same(key.sequence)
        } else {
            KeyLookup::Other(key.sequence)
        }
    }

    /// The write with this key, if no node applied it and the key may be reused.
    pub(crate) fn void(&self, scope: &Digest) -> Option<u64> {
        self.by_scope.get(scope).filter(|key| key.rank == Rank::Void).map(|key| key.sequence)
    }

    /// Remembers a key. Of two with the same scope, the later write wins.
    pub(crate) fn insert(&mut self, scope: Digest, key: Key) {
        match self.by_scope.get(&scope).map(|old| old.sequence) {
            Some(old) if old > key.sequence => return,
            Some(old) if old < key.sequence => self.forget(old),
            _ => {}
        }

        // Recovery meets a write's key again in each of its entries. The earlier place stays until `set_place`
        // has released it.
        let mut merged = Key::new(key.sequence, key.body, key.at_ms);
        if let Some(earlier) = self.by_scope.get(&scope) {
            merged.place = earlier.place;
            merged.has_response = earlier.has_response;
            merged.rank = earlier.rank;
        }
        self.by_sequence.insert(key.sequence, scope);
        self.by_scope.insert(scope, merged);

        if let Some(place) = key.place {
            self.set_place(key.sequence, place, key.has_response, key.rank);
        }
    }

    /// The key of a write.
    pub(crate) fn of(&self, sequence: u64) -> Option<(Digest, Key)> {
        let scope = self.by_sequence.get(&sequence)?;
        Some((*scope, *self.by_scope.get(scope)?))
    }

    /// Notes where a key is stored.
    pub(crate) fn set_place(
        &mut self,
        sequence: u64,
        place: ResponseLocation,
        has_response: bool,
        rank: Rank,
    ) {
        let Some(key) = self.key_mut(sequence) else { return };
        let at_ms = key.at_ms;
        key.has_response = has_response;
        key.rank = rank;
        if let Some(earlier) = key.place.replace(place) {
            self.release(earlier);
        }

        let file = self.files.entry(place.file).or_default();
        file.live += 1;
        file.newest_ms = file.newest_ms.max(at_ms);
        file.len = file.len.max(u64::from(place.offset) + u64::from(place.len));
    }

    /// Registers an answers file, so that it is removed once it holds no live key.
    pub(crate) fn add_file(&mut self, file: u32, len: u64) {
        let known = self.files.entry(file).or_default();
        known.len = known.len.max(len);
    }

    /// Notes that a file lost its data from `end` on; returns the writes whose keys were there.
    pub(crate) fn lose(&mut self, file: u32, end: u64) -> Vec<u64> {
        let mut lost = Vec::new();
        for key in self.by_scope.values_mut() {
            if key.place.is_some_and(|place| place.file == file && u64::from(place.offset) >= end) {
                key.place = None;
                key.has_response = false;
                // A void key stays void even if its entry is lost.
                if key.rank == Rank::Final {
                    key.rank = Rank::Interim;
                }
                lost.push(key.sequence);
            }
        }

        if let Some(usage) = self.files.get_mut(&file) {
            usage.live = usage.live.saturating_sub(lost.len() as u64);
        }
        lost
    }

    /// Forgets expired keys, except those of writes that are still pending.
    pub(crate) fn expire(&mut self, now_ms: u64, is_open: impl Fn(u64) -> bool) {
        let mut expired = Vec::new();
        for (sequence, scope) in self.by_sequence.range(self.expired_before..) {
            if self.by_scope.get(scope).is_some_and(|key| !self.is_old(key, now_ms)) {
                break;
            }

            // Each key is looked at once. One that is still needed is forgotten by `completed`.
            self.expired_before = sequence + 1;
            if !is_open(*sequence) {
                expired.push(*sequence);
            }
        }

        expired.into_iter().for_each(|sequence| self.forget(sequence));
    }

    /// Called when every node has finished a write: forgets its key if that has already expired.
    pub(crate) fn completed(&mut self, sequence: u64) {
        if sequence < self.expired_before {
            self.forget(sequence);
        }
    }

    /// Changes the result that a repeated request with this key gets. A void key is kept as long as any
    /// other, because an older entry of it may still be on disk.
    pub(crate) fn set_rank(&mut self, sequence: u64, rank: Rank) {
        if let Some(key) = self.key_mut(sequence) {
            key.rank = rank;
        }
    }

    /// The writes from `first` on that came with a key.
    pub(crate) fn since(&self, first: u64) -> Vec<u64> {
        self.by_sequence.range(first..).map(|(sequence, _)| *sequence).collect()
    }

    /// The writes whose keys are not in an answers file yet.
    pub(crate) fn unplaced(&self) -> Vec<u64> {
        self.by_scope.values().filter(|key| key.place.is_none()).map(|key| key.sequence).collect()
    }

    /// The answers files without a live key, except `current`.
    pub(crate) fn empty_files(&self, current: Option<u32>) -> Vec<u32> {
        let empty = self.files.iter().filter(|(file, state)| state.live == 0 && Some(**file) != current);
        empty.map(|(file, _)| *file).collect()
    }

    /// Forgets a deleted answers file.
    pub(crate) fn remove_file(&mut self, file: u32) {
        self.files.remove(&file);
    }

    /// The bytes of all answers files.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.len).sum()
    }

    /// Writes whose keys pin an old, mostly empty file: rewriting those keys frees it.
    pub(crate) fn sparse(&self, now_ms: u64, current: Option<u32>, max: usize) -> Vec<u64> {
        let mut closed_files = self.files.iter().filter(|(file, _)| Some(**file) != current);
        let Some((file, _)) = closed_files.find(|(_, usage)| usage.is_sparse(now_ms, self.remember_ms))
        else {
            return Vec::new();
        };

        let is_in_file = |scope| {
            self.by_scope.get(scope).and_then(|key: &Key| key.place).is_some_and(|place| place.file == *file)
        };
        let overdue = self.by_sequence.range(..self.expired_before);
        overdue.filter(|(_, scope)| is_in_file(*scope)).map(|(sequence, _)| *sequence).take(max).collect()
    }

    fn key_mut(&mut self, sequence: u64) -> Option<&mut Key> {
        self.by_scope.get_mut(self.by_sequence.get(&sequence)?)
    }

    fn forget(&mut self, sequence: u64) {
        let Some(scope) = self.by_sequence.remove(&sequence) else { return };
        if let Some(place) = self.by_scope.remove(&scope).and_then(|key| key.place) {
            self.release(place);
        }
    }

    /// Notes that an entry no longer counts.
    fn release(&mut self, place: ResponseLocation) {
        if let Some(file) = self.files.get_mut(&place.file) {
            file.live = file.live.saturating_sub(1);
        }
    }

    fn is_old(&self, key: &Key, now_ms: u64) -> bool {
        key.at_ms.saturating_add(self.remember_ms) < now_ms
    }
}
