//! A node's table of public values and its own, shared between threads and stored as notes in the log.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use translate::{Limits, Pair, Table, TableFull};

/// The key of a pair's note is this, followed by the public value.
const NOTE: &[u8] = b"=";

/// The table of one node.
#[derive(Default)]
pub struct Dictionary {
    table: RwLock<Table>,
    /// Spares the requests to a node with an empty table the lock.
    in_use: AtomicBool,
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
        // This one shares its memory with the note.
        let Some(pair) = Pair::decode(key.slice(NOTE.len()..), &value) else { return Ok(0) };
        let forgotten = self.table.write().unwrap_or_else(PoisonError::into_inner).insert(pair, limits)?;
        self.in_use.store(true, SeqCst);
        forgotten.iter().for_each(|pair| note(key_of(pair), None));
        note(key, Some(value));
        Ok(forgotten.len())
    }
}
