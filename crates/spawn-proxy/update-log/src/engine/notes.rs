//! Notes: keys and values that belong to a node, and outlive the segments in which they were set.
//!
//! Changes are records like any other. Before segments are removed, the notes that have changed are saved in
//! [pages](super::pages), with the version of the last change; recovery skips the records up to that one.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use super::packed::PackedMap;
use crate::codec::{Corrupt, Decoded};
use crate::format::record::{NoteChange, Slot};

/// The key of the note behind [`UpdateLog::name`](crate::UpdateLog::name).
pub(super) const NAME: &[u8] = b"name";
/// The note of the ticket with which a wrapper runs the node.
pub(super) const TICKET: &[u8] = b"ticket";

/// A note, or without a value its removal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(super) slot: Slot,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
}

impl Entry {
    pub(super) fn size(&self) -> u64 {
        size(&self.key, self.value.as_deref().unwrap_or_default())
    }
}

/// About what a note takes in a page.
fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len() + 3) as u64
}

/// The notes of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    by_slot: HashMap<Slot, PackedMap>,
    /// The number of changes so far, of all nodes together.
    pub(super) version: u64,
    /// The [`size`] of all notes.
    pub(super) bytes: u64,
    /// The notes of which the pages have another value, or none.
    pub(super) unsaved: HashSet<(Slot, Bytes)>,
}

impl Notes {
    /// A copy, which is cheap.
    pub(super) fn of(&self, slot: Slot) -> PackedMap {
        self.by_slot.get(&slot).cloned().unwrap_or_default()
    }

    pub(crate) fn get(&self, slot: Slot, key: &[u8]) -> Option<&[u8]> {
        self.by_slot.get(&slot)?.get(key)
    }

    /// Applies an entry that the pages have already.
    pub(super) fn put(&mut self, Entry { slot, key, value }: Entry) {
        let notes = self.by_slot.entry(slot).or_default();
        self.bytes -= notes.get(&key).map_or(0, |old| size(&key, old));
        self.bytes += value.as_ref().map_or(0, |value| size(&key, value));
        notes.set(&key, value.as_deref());
    }

    /// Sets or removes a note, which the pages then lack.
    pub(super) fn set(&mut self, slot: Slot, key: Bytes, value: Option<Bytes>) {
        self.unsaved.insert((slot, key.clone()));
        self.put(Entry { slot, key, value });
    }

    /// Makes a change, and returns its version.
    pub(crate) fn change(&mut self, slot: Slot, change: NoteChange) -> u64 {
        match change {
            NoteChange::Set { key, value } => self.set(slot, key, Some(value)),
            NoteChange::Remove { key } => self.set(slot, key, None),
            NoteChange::CopyOf(from) => {
                for (key, _) in self.of(slot).to_vec() {
                    self.set(slot, key, None);
                }
                for (key, value) in self.of(from).to_vec() {
                    self.set(slot, key, Some(value));
                }
            }
        }

        self.version += 1;
        self.version
    }

    /// Makes a recorded change, unless the pages include it.
    pub(crate) fn replay(&mut self, version: u64, slot: Slot, change: NoteChange) -> Decoded<()> {
        if version > self.version + 1 {
            return Err(Corrupt("the file 'notes' is missing, or older than the log"));
        }
        if version > self.version {
            self.change(slot, change);
        }
        Ok(())
    }

    /// Drops the notes of other slots. That needs no entries in the pages, since
    /// a slot without notes is never used again.
    pub(crate) fn retain(&mut self, keep: impl Fn(Slot) -> bool) {
        for (_, dropped) in self.by_slot.extract_if(|slot, _| !keep(*slot)) {
            self.bytes -= dropped.iter().map(|(key, value)| size(key, value)).sum::<u64>();
        }
        self.unsaved.retain(|(slot, _)| keep(*slot));
    }

    /// Has the entries of a page that is to be deleted saved again, unless they are outdated.
    pub(super) fn save_again(&mut self, entries: Vec<Entry>) {
        for Entry { slot, key, value } in entries {
            if self.by_slot.get(&slot).is_some_and(|notes| notes.get(&key) == value.as_deref()) {
                self.unsaved.insert((slot, key));
            }
        }
    }

    /// What the pages lack to be those of the present version.
    pub(super) fn take_unsaved(&mut self) -> Vec<Entry> {
        let unsaved = std::mem::take(&mut self.unsaved).into_iter();
        unsaved
            .map(|(slot, key)| Entry { value: self.get(slot, &key).map(Bytes::copy_from_slice), slot, key })
            .collect()
    }
}
