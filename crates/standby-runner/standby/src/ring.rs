//! Positions in the history of changes, and the bounded ring of the latest ones.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What an entry takes in memory beside its bytes.
const OVERHEAD: u64 = 128;

/// The last change of a copy. An epoch has one writer, so copies at the same position are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The epoch in which it was made.
    pub epoch: u64,
    /// Counts on through epochs, and starts at zero in a new history.
    pub number: u64,
}

/// A change in the ring.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The epoch in which it was made.
    pub epoch: u64,
    /// The encoded change.
    pub change: Bytes,
}

/// The latest changes of a copy.
#[derive(Debug)]
pub struct Ring {
    /// The position before the first entry.
    base: Position,
    /// Each with the value that `pushed` had before it.
    entries: VecDeque<(u64, Entry)>,
    pushed: u64,
    capacity: u64,
}

impl Ring {
    /// An empty ring that holds up to `capacity` bytes.
    pub fn new(position: Position, capacity: u64) -> Self {
        Self { base: position, entries: VecDeque::new(), pushed: 0, capacity }
    }

    /// The position of the last change.
    pub fn head(&self) -> Position {
        let epoch = self.entries.back().map_or(self.base.epoch, |(_, last)| last.epoch);
        Position { epoch, number: self.base.number + self.entries.len() as u64 }
    }

    /// Appends a change, and drops the oldest ones that no longer fit.
    pub fn push(&mut self, entry: Entry) {
        let size = entry.change.len() as u64 + OVERHEAD;
        self.entries.push_back((self.pushed, entry));
        self.pushed += size;
        while let Some((_, old)) =
            self.entries.pop_front_if(|(start, _)| self.pushed - *start > self.capacity)
        {
            self.base = Position { epoch: old.epoch, number: self.base.number + 1 };
        }
    }

    /// Whether `position` is part of this history, and all later changes are here.
    pub fn reaches(&self, position: Position) -> bool {
        let index = position.number.checked_sub(self.base.number + 1);
        let entry = index.and_then(|index| self.entries.get(index as usize));
        position == self.base || entry.is_some_and(|(_, entry)| entry.epoch == position.epoch)
    }

    /// The changes that begin within `bytes` after a position, if the ring reaches it.
    pub fn after(&self, position: Position, bytes: u64) -> Option<Vec<Entry>> {
        self.reaches(position).then(|| {
            let first = self.pushed - self.bytes_after(position.number);
            let later = self.entries.range((position.number - self.base.number) as usize..);
            later.take_while(|(start, _)| start - first < bytes).map(|(_, entry)| entry.clone()).collect()
        })
    }

    /// The size of the changes here that come after this number.
    pub fn bytes_after(&self, number: u64) -> u64 {
        let next = self.entries.get(number.saturating_sub(self.base.number) as usize);
        next.map_or(0, |(start, _)| self.pushed - start)
    }
}
