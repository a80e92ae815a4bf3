//! A node's table of public values and its own, shared between threads and stored as notes in the log.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use common::node::NodeId;
use serde::{Deserialize, Serialize};
use translate::{Limits, Pair, Table, TableFull};
use update_log::UpdateLog;

/// The key of a pair's note is this, followed by the public value.
const NOTE: &[u8] = b"=";

/// Whether the log has any pair for a node, which may be absent.
pub fn has_table(log: &UpdateLog, node: &NodeId) -> bool {
    log.count_notes(node, NOTE, 1) > 0
}

/// The number of pairs that the log has for a node, which may be absent. It reads all notes of that node.
pub fn count_pairs(log: &UpdateLog, node: &NodeId) -> usize {
    log.count_notes(node, NOTE, usize::MAX)
}

/// The nodes, with a queue or absent, for which the log has pairs.
pub fn nodes_with_tables(log: &UpdateLog) -> Vec<NodeId> {
    log.nodes().into_iter().chain(log.absent_nodes()).filter(|node| has_table(log, node)).collect()
}

/// Maximum number of additions that are kept for copies of the table.
const MAX_ADDED: usize = 4096;

/// A state of a table: a random number for each time that it was loaded, and the additions since. Zero if it is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version(u32, u64);

impl Version {
    /// Whether the table has no pairs.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Whether a table of this version has all pairs of the other.
    pub fn includes(self, other: Self) -> bool {
        self.0 == other.0 && self.1 >= other.1
    }
}

/// The table of one node.
#[derive(Default)]
pub struct Dictionary {
    table: RwLock<Table>,
    /// Spares the requests to a node with an empty table the lock.
    in_use: AtomicBool,
    /// Its version, and the notes of the last additions.
    added: Mutex<(Version, VecDeque<(Bytes, Bytes)>)>,
}

impl fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dictionary").finish_non_exhaustive()
    }
}

impl Dictionary {
    /// Replaces the table with the pairs among a node's notes.
    pub fn load(&self, notes: &[(Bytes, Bytes)]) {
        let pairs = notes.iter().filter(|(key, _)| key.starts_with(NOTE));
        let table = Table::new(
            pairs.filter_map(|(key, value)| Pair::decode(key.slice(NOTE.len()..), value)).collect(),
        );
        self.in_use.store(!table.is_empty(), SeqCst);
        *self.table.write().unwrap_or_else(PoisonError::into_inner) = table;
        *self.added() =
            (Version(if self.is_in_use() { rand::random::<u32>().max(1) } else { 0 }, 0), VecDeque::new());
    }

    fn added(&self) -> MutexGuard<'_, (Version, VecDeque<(Bytes, Bytes)>)> {
        self.added.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The version now.
    pub fn version(&self) -> Version {
        self.added().0
    }

    /// The version now, and the notes that were added after `known`; `None` if they are not all kept.
    pub fn added_since(&self, known: Version) -> (Version, Option<Vec<(Bytes, Bytes)>>) {
        let (version, notes) = &*self.added();
        let count = version.includes(known).then(|| usize::try_from(version.1 - known.1).ok()).flatten();
        (
            *version,
            count
                .and_then(|count| notes.len().checked_sub(count))
                .map(|at| notes.range(at..).cloned().collect()),
        )
    }

    /// Adds the pairs in notes of the table that this one copies.
    pub fn add_notes(&self, notes: impl Iterator<Item = (Bytes, Bytes)>, limits: Limits) {
        // The original has decided how many ids there may be.
        let limits = Limits { ids: usize::MAX, ..limits };
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        for pair in
            notes.filter_map(|(key, value)| Pair::decode(key.slice_ref(key.strip_prefix(NOTE)?), &value))
        {
            let _ = table.insert(pair, limits);
            self.in_use.store(true, SeqCst);
        }
    }

    /// Whether anything may need translating.
    pub fn is_in_use(&self) -> bool {
        self.in_use.load(SeqCst)
    }

    /// Locks the table. Never hold it across an await.
    pub fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a pair, and calls `note` with each note to set or remove. Returns how many pairs were forgotten.
    ///
    /// # Errors
    /// [`TableFull`].
    pub fn add(
        &self,
        pair: &Pair,
        limits: Limits,
        note: impl Fn(Bytes, Option<Bytes>),
    ) -> Result<usize, TableFull> {
        let key_of = |pair: &Pair| Bytes::from([NOTE, &pair.public].concat());
        let (key, value) = (key_of(pair), pair.encode());
        let forgotten =
            self.table.write().unwrap_or_else(PoisonError::into_inner).insert(pair.clone(), limits)?;
        self.in_use.store(true, SeqCst);
        forgotten.iter().for_each(|pair| note(key_of(pair), None));
        note(key.clone(), Some(value.clone()));
        let (version, notes) = &mut *self.added();
        *version =
            Version(if version.is_empty() { rand::random::<u32>().max(1) } else { version.0 }, version.1 + 1);
        if notes.len() == MAX_ADDED {
            notes.pop_front();
        }
        notes.push_back((key, value));
        Ok(forgotten.len())
    }
}
