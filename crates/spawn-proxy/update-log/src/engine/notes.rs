//! Notes: keys and values that belong to a node, and outlive the segments in which they were set.
//!
//! Changes are records like any other. Before segments are removed, the notes that have changed are saved in
//! [pages](super::pages), with the version of the last change; recovery skips the records up to that one.
//!
//! Most notes are the pairs of translated ids. The log never looks those up, and only a [`NoteChange::CopyOf`] removes
//! them. So it keeps them in an [`IdList`], which shares its memory with the node's table.

use std::collections::HashMap;

use bytes::Bytes;
use translate::{IdList, Pair, note};

use super::packed::PackedMap;
use crate::codec::{Corrupt, Decoded};
use crate::format::record::{NoteChange, Slot};

/// The key of the note behind [`UpdateLog::name`](crate::UpdateLog::name).
pub(super) const NAME: &[u8] = b"name";
/// The note of the ticket with which a wrapper runs the node.
pub(super) const TICKET: &[u8] = b"ticket";

/// A note, or without a value its removal.
pub(super) struct Entry {
    pub(super) slot: Slot,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
}

/// Entries of one moment, which can be read without the lock.
pub(super) type Entries = Box<dyn Iterator<Item = Entry> + Send>;

/// About what a note takes in a page.
fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len() + 3) as u64
}

/// The notes of one node. A copy is cheap.
#[derive(Clone, Default)]
pub(super) struct NodeNotes {
    pub(super) ids: IdList,
    pub(super) others: PackedMap,
    /// The [`size`] of all of them.
    bytes: u64,
}

impl NodeNotes {
    /// Sets or removes a note. Returns whether it is one of the `others`.
    fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        self.bytes += value.map_or(0, |value| size(key, value));

        if let Some(id) = value.and_then(|value| note::id_in(key, value)) {
            self.ids.push(id);
            return false;
        }

        self.bytes -= self.others.get(key).map_or(0, |old| size(key, old));
        self.others.set(key, value);
        true
    }
}

/// A state of all notes.
#[derive(Debug, Clone, Default)]
pub(super) struct Mark {
    pub(super) version: u64,
    /// How many ids each slot had.
    id_counts: HashMap<Slot, u32>,
}

/// The notes of all nodes.
#[derive(Default)]
pub(crate) struct Notes {
    by_slot: HashMap<Slot, NodeNotes>,
    /// The number of changes so far, of all nodes together.
    version: u64,
    /// The state that the pages have.
    saved: Mark,
    /// The notes besides ids that have changed since, each with the version of its last change.
    unsaved: HashMap<(Slot, Bytes), u64>,
    /// The version of the last change that replaced all notes of a slot.
    last_replacement: u64,
}

impl Notes {
    pub(super) fn of(&self, slot: Slot) -> Option<&NodeNotes> {
        self.by_slot.get(&slot)
    }

    /// A note that is no id.
    pub(crate) fn get(&self, slot: Slot, key: &[u8]) -> Option<&[u8]> {
        self.of(slot)?.others.get(key)
    }

    /// Makes a change, and returns its version.
    pub(crate) fn change(&mut self, slot: Slot, change: NoteChange) -> u64 {
        self.version += 1;

        match change {
            NoteChange::Set { key, value } => self.set(slot, key, Some(&value)),
            NoteChange::Remove { key } => self.set(slot, key, None),
            NoteChange::CopyOf(from) => {
                let copy = self.of(from).cloned().unwrap_or_default();
                self.by_slot.insert(slot, copy);
                self.last_replacement = self.version;
            }
        }
        self.version
    }

    fn set(&mut self, slot: Slot, key: Bytes, value: Option<&[u8]>) {
        if self.by_slot.entry(slot).or_default().put(&key, value) {
            self.unsaved.insert((slot, key), self.version);
        }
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
        self.by_slot.retain(|slot, _| keep(*slot));
        self.unsaved.retain(|(slot, _), _| keep(*slot));
    }

    /// About what all notes take in pages.
    pub(super) fn bytes(&self) -> u64 {
        self.by_slot.values().map(|notes| notes.bytes).sum()
    }

    /// The state now.
    pub(super) fn mark(&self) -> Mark {
        let id_counts = self.by_slot.iter().map(|(slot, notes)| (*slot, notes.ids.len())).collect();
        Mark { version: self.version, id_counts }
    }

    pub(super) fn is_saved(&self) -> bool {
        self.saved.version == self.version
    }

    /// The pages now have this state.
    pub(super) fn set_saved(&mut self, mark: Mark) {
        self.unsaved.retain(|_, version| *version > mark.version);
        self.saved = mark;
    }

    /// Whether more entries can bring the pages up to date. Otherwise they need [all of them](Self::all_entries).
    pub(super) fn can_extend_pages(&self) -> bool {
        self.last_replacement <= self.saved.version
    }

    /// What the pages lack. The ids come last, so that no removal of an earlier cookie or validator takes one along.
    pub(super) fn unsaved_entries(&self) -> Entries {
        let entry = |(slot, key): &(Slot, Bytes)| Entry {
            slot: *slot,
            key: key.clone(),
            value: self.get(*slot, key).map(Bytes::copy_from_slice),
        };
        let others: Vec<Entry> = self.unsaved.keys().map(entry).collect();

        let saved_ids = |slot| self.saved.id_counts.get(slot).copied().unwrap_or(0);
        let ids: Vec<_> =
            self.by_slot.iter().map(|(slot, notes)| id_entries(*slot, &notes.ids, saved_ids(slot))).collect();

        Box::new(others.into_iter().chain(ids.into_iter().flatten()))
    }

    pub(super) fn all_entries(&self) -> Entries {
        Box::new(self.by_slot.clone().into_iter().flat_map(|(slot, notes)| {
            let others = notes.others.to_vec().into_iter();
            let others = others.map(move |(key, value)| Entry { slot, key, value: Some(value) });
            others.chain(id_entries(slot, &notes.ids, 0))
        }))
    }
}

fn id_entries(slot: Slot, ids: &IdList, first: u32) -> impl Iterator<Item = Entry> + use<> {
    ids.pairs_from(first).map(move |id| {
        let (key, value) = note::encode(&Pair::of_id(id));
        Entry { slot, key, value: Some(value) }
    })
}

/// Collects the entries of the pages, oldest first.
#[derive(Default)]
pub(super) struct Loader {
    by_slot: HashMap<Slot, NodeNotes>,
    /// For each slot, the public values of removed pairs, and how many ids the slot had at that point.
    removed: HashMap<Slot, foldhash::HashMap<Vec<u8>, u32>>,
}

impl Loader {
    pub(super) fn put(&mut self, slot: Slot, key: &[u8], value: Option<&[u8]>) {
        let notes = self.by_slot.entry(slot).or_default();
        notes.put(key, value);

        if let (Some(public), None) = (key.strip_prefix(note::KEY_PREFIX), value) {
            self.removed.entry(slot).or_default().insert(public.to_vec(), notes.ids.len());
        }
    }

    /// The notes of this version. Unless they `are_in_pages`, the next save writes all of them.
    pub(super) fn finish(mut self, version: u64, are_in_pages: bool) -> Notes {
        // Format 4 lets a later entry replace or remove an id, and release 0.6.0 saves the result of a clone that way.
        for (slot, notes) in &mut self.by_slot {
            let removed = self.removed.remove(slot).unwrap_or_default();
            notes
                .ids
                .drop_outdated(|public, number| removed.get(public).is_some_and(|count| number < *count));
        }

        let mut notes = Notes { by_slot: self.by_slot, version, ..Notes::default() };
        if are_in_pages {
            notes.saved = notes.mark();
        } else {
            notes.last_replacement = version;
        }
        notes
    }
}
