//! A node's table of public values and its own, shared between threads and stored as notes in the log.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use common::node::NodeId;
use serde::{Deserialize, Serialize};
use translate::{Limits, Pair, Pairs, Table, TableFull, note};
use update_log::UpdateLog;

/// The nodes, with a queue or absent, for which the log has pairs.
pub fn nodes_with_tables(log: &UpdateLog) -> Vec<NodeId> {
    log.nodes().into_iter().chain(log.absent_nodes()).filter(|node| log.has_pairs(node)).collect()
}

/// Maximum number of added cookies and validators that are kept for copies of the table.
const MAX_RECENT: usize = 4096;

/// A state of a table: a random number for each time that it was loaded, and the additions since. Zero if it is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version(u32, u64);

impl Version {
    fn random() -> Self {
        Self(rand::random::<u32>().max(1), 0)
    }

    /// Whether the table has no pairs.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Whether a table of this version has all pairs of the other.
    pub fn includes(self, other: Self) -> bool {
        self.0 == other.0 && self.1 >= other.1
    }
}

/// What was added to a table since it was loaded. The ids need no entries, because the table has them in order.
#[derive(Default)]
struct History {
    version: Version,
    /// The last cookies and validators, each with its number among the additions.
    recent: VecDeque<(u64, Pair)>,
    /// The number of the last one that `recent` no longer has.
    last_dropped: u64,
}

impl History {
    /// Counts an addition, which is given unless it is an id.
    fn record(&mut self, other: Option<&Pair>) {
        if self.version.is_empty() {
            self.version = Version::random();
        }
        self.version.1 += 1;

        self.recent.extend(other.map(|pair| (self.version.1, pair.clone())));
        if self.recent.len() > MAX_RECENT
            && let Some((number, _)) = self.recent.pop_front()
        {
            self.last_dropped = number;
        }
    }

    /// How many ids were added after `known`, and which other pairs. `None` if that is not known.
    fn since(&self, known: Version) -> Option<(u32, Vec<Pair>)> {
        if !self.version.includes(known) || known.1 < self.last_dropped {
            return None;
        }

        let first = self.recent.partition_point(|(number, _)| *number <= known.1);
        let others: Vec<Pair> = self.recent.range(first..).map(|(_, pair)| pair.clone()).collect();
        let ids = self.version.1 - known.1 - others.len() as u64;
        Some((ids.try_into().ok()?, others))
    }
}

/// What a copy of a table lacks.
pub struct Update {
    /// The version that the copy has with these pairs.
    pub version: Version,
    /// Whether they replace those that it has.
    pub is_whole: bool,
    /// They are read without a lock.
    pub pairs: Box<dyn Iterator<Item = Pair> + Send>,
}

/// The table of one node.
#[derive(Default)]
pub struct Dictionary {
    table: RwLock<Table>,
    /// Spares the requests to a node with an empty table the lock.
    in_use: AtomicBool,
    /// It changes only under the table's write lock, so that the two agree under its read lock.
    history: Mutex<History>,
}

impl fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dictionary").finish_non_exhaustive()
    }
}

impl Dictionary {
    /// Replaces the table. That takes a while with millions of ids, so call it where blocking is allowed.
    pub fn load(&self, pairs: Pairs) {
        let loaded = Table::load(pairs);
        let is_empty = loaded.is_empty();
        let version = if is_empty { Version::default() } else { Version::random() };

        let mut table = self.table_mut();
        let replaced = std::mem::replace(&mut *table, loaded);
        self.in_use.store(!is_empty, SeqCst);
        *self.history() = History { version, ..History::default() };

        // No request should wait while the old table is freed.
        drop(table);
        drop(replaced);
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The version now.
    pub fn version(&self) -> Version {
        self.history().version
    }

    /// What a copy with the version `known` lacks.
    pub fn update_since(&self, known: Version) -> Update {
        let table = self.table();
        let history = self.history();
        let (version, added) = (history.version, history.since(known));
        drop(history);

        let Some((id_count, others)) = added else {
            return Update { version, is_whole: true, pairs: Box::new(table.pairs().into_each()) };
        };
        let ids = table.ids().pairs_from(table.ids().len() - id_count).map(Pair::of_id);
        Update { version, is_whole: false, pairs: Box::new(ids.chain(others)) }
    }

    /// Adds pairs of the table that this one copies.
    pub fn add_copied(&self, pairs: impl Iterator<Item = Pair>, limits: Limits) {
        // The original has decided how many ids there may be.
        let limits = Limits { ids: usize::MAX, ..limits };

        let mut table = self.table_mut();
        for pair in pairs {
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

    fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a pair, and calls `store` with each note to set or remove. Returns how many pairs were forgotten.
    ///
    /// # Errors
    /// [`TableFull`].
    pub fn add(
        &self,
        pair: &Pair,
        limits: Limits,
        store: impl Fn(Bytes, Option<Bytes>),
    ) -> Result<usize, TableFull> {
        let mut table = self.table_mut();
        let ids_before = table.ids().len();
        let forgotten = table.insert(pair.clone(), limits)?;

        let is_new_id = table.ids().len() > ids_before;
        self.in_use.store(true, SeqCst);
        self.history().record((!is_new_id).then_some(pair));
        drop(table);

        for (key, _) in forgotten.iter().map(note::encode) {
            store(key, None);
        }
        let (key, value) = note::encode(pair);
        store(key, Some(value));
        Ok(forgotten.len())
    }
}

#[cfg(test)]
mod tests {
    use translate::Kind;

    use super::*;

    fn add(dictionary: &Dictionary, kind: Kind, numbers: std::ops::Range<usize>) {
        let limits = Limits { ids: usize::MAX, cookies: usize::MAX, age: u64::MAX };
        for number in numbers {
            let [public, own] = ["public", "own"].map(|name| format!("{name}-{number}").into());
            dictionary.add(&Pair { kind, public, own, learnt: 0 }, limits, |_, _| {}).unwrap();
        }
    }

    #[test]
    fn a_copy_gets_only_what_it_lacks_however_many_ids_that_are() {
        let dictionary = Dictionary::default();
        add(&dictionary, Kind::Id, 0..10);
        add(&dictionary, Kind::Cookie, 10..20);
        let known = dictionary.version();

        add(&dictionary, Kind::Cookie, 20_000..20_010);
        add(&dictionary, Kind::Id, 20..20_000);
        let update = dictionary.update_since(known);
        assert_eq!((update.is_whole, update.version), (false, dictionary.version()));
        assert!(
            update.pairs.map(|pair| pair.public).eq((20..20_010).map(|number| format!("public-{number}")))
        );

        add(&dictionary, Kind::Cookie, 20_010..20_010 + MAX_RECENT);
        assert!(!dictionary.update_since(update.version).is_whole);
        let update = dictionary.update_since(known);
        assert_eq!((update.is_whole, update.pairs.count()), (true, 20_010 + MAX_RECENT));
    }
}
