//! Notes: keys and values that belong to a node, and outlive the segments in which they were set.
//!
//! Changes are records like any other. Before segments are removed, all notes are saved in one file, with the
//! version of the last change that it includes; recovery skips the changes up to that one.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;

use super::files::{RecoverError, damaged, read_file};
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};
use crate::disk::Disk;
use crate::format::record::{NoteChange, Slot};

pub(crate) const FILE: &str = "notes";

#[derive(Debug, Default)]
pub(crate) struct Notes {
    by_slot: HashMap<Slot, HashMap<Bytes, Bytes>>,
    version: u64,
    /// Changed since the file was written.
    pub(crate) dirty: bool,
}

impl Notes {
    pub(crate) fn load(disk: &dyn Disk) -> Result<Self, RecoverError> {
        match read_file(disk, FILE) {
            Ok(bytes) => Self::decode(&bytes).map_err(|corrupt| damaged(disk, FILE, 0, corrupt.0)),
            Err(RecoverError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(Self::default())
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn of(&self, slot: Slot) -> Vec<(Bytes, Bytes)> {
        self.by_slot
            .get(&slot)
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// Makes a change, and returns its version.
    pub(crate) fn change(&mut self, slot: Slot, change: NoteChange) -> u64 {
        match change {
            NoteChange::Set { key, value } => drop(self.by_slot.entry(slot).or_default().insert(key, value)),
            NoteChange::Remove { key } => drop(self.by_slot.entry(slot).or_default().remove(&key)),
            NoteChange::CopyOf(from) => {
                let copy = self.by_slot.get(&from).cloned().unwrap_or_default();
                self.by_slot.insert(slot, copy);
            }
        }
        self.dirty = true;
        self.version += 1;
        self.version
    }

    /// Makes a recorded change, unless the file includes it.
    pub(crate) fn replay(&mut self, version: u64, slot: Slot, change: NoteChange) -> Decoded<()> {
        if version > self.version + 1 {
            return Err(Corrupt("the file 'notes' is missing, or older than the log"));
        }
        if version > self.version {
            self.change(slot, change);
        }
        Ok(())
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(Slot) -> bool) {
        self.dirty |= self.by_slot.extract_if(|slot, _| !keep(*slot)).count() > 0;
    }

    /// The content of the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; 4];
        put_number(&mut out, self.version);
        for (slot, notes) in &self.by_slot {
            put_number(&mut out, (*slot).into());
            put_number(&mut out, notes.len() as u64);
            notes.iter().flat_map(|(key, value)| [key, value]).for_each(|bytes| put_bytes(&mut out, bytes));
        }
        let crc = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Decoded<Self> {
        let mut input = Input(bytes);
        if u32::from_le_bytes(input.array()?) != crc32c::crc32c(input.0) {
            return Err(Corrupt("checksum mismatch"));
        }
        let mut notes = Self { version: input.number()?, ..Self::default() };
        while !input.is_empty() {
            let own = notes.by_slot.entry(input.small()?).or_default();
            for _ in 0..input.number()? {
                own.insert(input.owned()?, input.owned()?);
            }
        }
        Ok(notes)
    }
}
