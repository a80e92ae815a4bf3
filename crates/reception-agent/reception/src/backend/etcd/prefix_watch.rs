//! Local copy of the keys under a prefix, kept up to date by a watch stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_gateway::{Change, Entry, Etcd, Events, Since, Watch};
use supervise::Boottime;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Store;
use crate::backend::{BackendFuture, Source};
use crate::error::Error;

/// Reads all keys once, then applies the events of a stream that starts after that read. An event that is
/// inconsistent with the local copy triggers another full read and a new stream.
///
/// A stream can die silently. After half the ttl without events, a small read confirms the copy, shows that
/// it is incomplete, or fails.
pub(super) struct PrefixWatch<C: Content> {
    store: Arc<Store>,
    prefix: String,
    /// The content without any key.
    empty: C,
    /// `None` when a full read is needed.
    held: Option<(KnownKeys<C>, C::Result)>,
    watch: Option<Watch>,
    /// When the last copy was confirmed.
    confirmed_at: Option<Instant>,
    role: StreamRole,
}

/// Where changes come from.
enum StreamRole {
    /// Its own stream.
    Alone,
    /// Its own stream, which it forwards to the store's [`SharedWatch`](super::shared_watch::SharedWatch).
    Leads,
    /// The shared stream, or `None` while that has no leader and this watch uses its own. The flag says
    /// whether the leader's failure has been reported.
    Listens(Option<mpsc::Receiver<Events>>, bool),
}

impl<C: Content> Drop for PrefixWatch<C> {
    fn drop(&mut self) {
        match &mut self.role {
            StreamRole::Alone => {}
            StreamRole::Leads => self.store.shared_watch.end(),
            StreamRole::Listens(received, _) => {
                self.store.shared_watch.leave(self.prefix.as_bytes(), received)
            }
        }
    }
}

/// What a watch makes of the keys under its prefix. A key that cannot be parsed has no value.
pub(super) trait Content: Clone + Send + Sync + 'static {
    type Value: PartialEq + Send + Sync;
    type Result: Clone + PartialEq + Send + Sync;

    /// Otherwise only keys are read, and the entries that are parsed may lack their values.
    const NEEDS_VALUES: bool = true;

    fn parse(&self, entry: Entry) -> Option<Self::Value>;
    fn add(&mut self, key: &[u8], value: Option<&Self::Value>);
    /// Takes back what was added.
    fn remove(&mut self, key: &[u8], value: Option<&Self::Value>);
    fn result(&self) -> Self::Result;

    /// The result after adding these entries.
    fn result_with(mut self, entries: Vec<Entry>) -> Self::Result {
        for entry in entries {
            let key = entry.key.clone();
            let value = self.parse(entry);
            self.add(&key, value.as_ref());
        }
        self.result()
    }
}

impl<C: Content> PrefixWatch<C> {
    pub(super) fn new(store: Arc<Store>, prefix: String, empty: C) -> Self {
        Self { store, prefix, empty, held: None, watch: None, confirmed_at: None, role: StreamRole::Alone }
    }

    /// Forwards its events to other watches. From now on the caller must poll [`Source::next`] continuously.
    pub(super) fn leading(mut self) -> Self {
        if self.store.shared_watch.lead() {
            self.role = StreamRole::Leads;
        }
        self
    }

    /// Receives events from the leader of the shared stream, if there is one.
    pub(super) fn listening(mut self) -> Self {
        self.role = StreamRole::Listens(None, false);
        self
    }

    async fn read(&mut self) -> Result<C::Result, Error> {
        self.watch = None;
        match &mut self.role {
            StreamRole::Alone => {}
            StreamRole::Leads => self.store.shared_watch.begin(),
            // Subscribe before reading, so no event falls in between.
            StreamRole::Listens(received, reported) => {
                // The leader reads every key, which can fail even when this list's few keys are readable.
                let alone = self.store.shared_watch.works_without_leader();
                *reported |= alone;
                let timeout = if alone { Duration::ZERO } else { self.store.options.timeout };
                self.store.shared_watch.leave(self.prefix.as_bytes(), received);
                let listening = self.store.shared_watch.listen(self.prefix.as_bytes(), reported);
                *received = tokio::time::timeout(timeout, listening).await.unwrap_or(Ok(None))?;
            }
        }
        let prefix = self.prefix.as_bytes();
        let ask = async |etcd: Etcd| {
            if C::NEEDS_VALUES { etcd.range(prefix).await } else { etcd.range_keys(prefix).await }
        };
        let sent = Instant::now();
        let found = self.store.ask(ask).await?;
        let mut held = KnownKeys::new(self.empty.clone(), found.cluster, found.revision, sent);
        for entry in found.entries {
            held.put(entry);
        }

        let content = held.content.result();
        self.held = Some((held, content.clone()));
        match self.role {
            StreamRole::Leads => self.store.shared_watch.activate(sent),
            StreamRole::Listens(None, _) => self.store.shared_watch.read_alone(),
            StreamRole::Listens(Some(_), _) | StreamRole::Alone => {}
        }
        Ok(content)
    }

    /// Waits for the result to change; `None` if the copy needs a full read. Cancel safe.
    async fn changed(&mut self) -> Result<Option<C::Result>, Error> {
        let Self { store, prefix, held, watch, role, .. } = self;
        let Some((held, last)) = held else { return Ok(None) };
        let prefix = prefix.as_bytes();
        loop {
            let events = if let StreamRole::Listens(Some(received), _) = role {
                let Some(mut events) = received.recv().await else { return Ok(None) };
                // Drop the events that the read already covered.
                events.changes.retain(|change| change.revision() > held.revision);
                events
            } else {
                tokio::select! {
                    events = events(store, prefix, held.revision + 1, watch) => events?,
                    () = store.shared_watch.until_active(), if matches!(role, StreamRole::Listens(..)) => return Ok(None),
                    () = tokio::time::sleep_until(held.confirmed_at + store.options.ttl / 2) => {
                        let (sent, revision) = (Instant::now(), held.revision);
                        let since = store.ask(async |etcd: Etcd| etcd.since(prefix, revision).await).await?;
                        if !held.is_all(&since) {
                            return Ok(None);
                        }
                        held.confirmed_at = sent;
                        if let StreamRole::Leads = role {
                            store.shared_watch.confirm(sent);
                        }
                        continue;
                    }
                }
            };
            if let StreamRole::Leads = role {
                store.shared_watch.publish(&events, Instant::now());
            }
            let Some(changed) = held.apply(events, Instant::now()) else { return Ok(None) };
            if changed && let Some(now) = if_changed(last, held.content.result()) {
                return Ok(Some(now));
            }
        }
    }

    /// When the copy was last known to be complete.
    fn last_confirmed(&self) -> Option<Instant> {
        let held = self.held.as_ref().map(|(held, _)| held.confirmed_at).or(self.confirmed_at);
        let received = self
            .store
            .shared_watch
            .confirmed_at()
            .filter(|_| matches!(self.role, StreamRole::Listens(Some(_), _)));
        held.max(received)
    }
}

/// The newest result, if it differs from the last one.
fn if_changed<T: Clone + PartialEq>(last: &mut T, now: T) -> Option<T> {
    let is_new = *last != now;
    if is_new {
        last.clone_from(&now);
    }
    is_new.then_some(now)
}

/// The stream's next events; opens the stream if needed. Cancel safe.
async fn events(store: &Store, prefix: &[u8], from: i64, watch: &mut Option<Watch>) -> Result<Events, Error> {
    let watch = match watch {
        Some(watch) => watch,
        None => {
            let opened = store.connections.client().watch(prefix, from).await;
            watch.insert(opened.map_err(|error| store.failed(&error))?)
        }
    };
    watch.next().await.map_err(|error| store.failed(&error))
}

impl<C: Content> Source<C::Result> for PrefixWatch<C> {
    fn next(&mut self) -> BackendFuture<'_, Result<C::Result, Error>> {
        Box::pin(async move {
            let read = match self.changed().await {
                Ok(Some(content)) => return Ok(content),
                Ok(None) => {
                    // Do this before the read, which may be cancelled midway.
                    self.confirmed_at = self.last_confirmed();
                    self.held = None;
                    self.read().await
                }
                // Includes a stream whose start revision was compacted.
                Err(error) => {
                    self.confirmed_at = self.last_confirmed();
                    self.held = None;
                    Err(error)
                }
            };
            if let (Err(error), StreamRole::Leads) = (&read, &self.role) {
                self.store.shared_watch.fail(error);
            }
            read
        })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.confirmed_at.map(|at| Boottime::now().earlier(at.elapsed()))
    }

    fn fails_alone(&self) -> bool {
        matches!(self.role, StreamRole::Leads) && self.store.shared_watch.works_without_leader()
    }
}

/// The keys at a revision. Pure.
struct KnownKeys<C: Content> {
    keys: BTreeMap<Vec<u8>, Option<C::Value>>,
    content: C,
    cluster: u64,
    /// The copy includes all changes up to this revision.
    revision: i64,
    /// When it was last known to be complete.
    confirmed_at: Instant,
}

impl<C: Content> KnownKeys<C> {
    fn new(empty: C, cluster: u64, revision: i64, confirmed_at: Instant) -> Self {
        Self { keys: BTreeMap::new(), content: empty, cluster, revision, confirmed_at }
    }

    /// Returns whether the key or its parsed value is new.
    fn put(&mut self, entry: Entry) -> bool {
        let key = entry.key.clone();
        let value = self.content.parse(entry);

        match self.keys.get(&key) {
            Some(known) if *known == value => return false,
            Some(known) => self.content.remove(&key, known.as_ref()),
            None => {}
        }
        self.content.add(&key, value.as_ref());
        self.keys.insert(key, value);
        true
    }

    /// Applies changes. Returns whether a key or a parsed value changed, or `None` if they are inconsistent with the
    /// copy.
    fn apply(&mut self, events: Events, now: Instant) -> Option<bool> {
        let first = events.changes.first().map_or(i64::MAX, Change::revision);
        if events.cluster != self.cluster || first <= self.revision {
            return None;
        }
        let mut changed = false;
        for change in events.changes {
            let revision = change.revision();
            if revision < self.revision {
                return None;
            }
            // An event shows that the stream is alive.
            (self.revision, self.confirmed_at) = (revision, now);
            match change {
                Change::Put(entry) => changed |= self.put(entry),
                Change::Deleted { key, .. } => {
                    let value = self.keys.remove(&key)?;
                    self.content.remove(&key, value.as_ref());
                    changed = true;
                }
            }
        }
        Some(changed)
    }

    /// Whether this read confirms the copy: no key was written since, so all keys in the store are known, and
    /// the counts match.
    fn is_all(&self, since: &Since) -> bool {
        since.cluster == self.cluster
            && since.revision >= self.revision
            && !since.written
            && since.count == self.keys.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str, mod_revision: i64) -> Change {
        Change::Put(Entry { key: key.into(), value: value.into(), mod_revision, ..Entry::default() })
    }

    fn gone(key: &str, revision: i64) -> Change {
        Change::Deleted { key: key.into(), revision }
    }

    /// The values, of which `-` cannot be parsed.
    #[derive(Clone, Default)]
    struct Values(std::collections::BTreeSet<String>);

    impl Content for Values {
        type Value = String;
        type Result = String;

        fn parse(&self, entry: Entry) -> Option<String> {
            String::from_utf8(entry.value).ok().filter(|value| value != "-")
        }

        fn add(&mut self, _: &[u8], value: Option<&String>) {
            self.0.extend(value.cloned());
        }

        fn remove(&mut self, _: &[u8], value: Option<&String>) {
            assert!(value.is_none_or(|value| self.0.remove(value)));
        }

        fn result(&self) -> String {
            self.0.iter().cloned().collect()
        }
    }

    /// A copy at revision 5 with the key `a` and the unparsable key `x`.
    fn held() -> KnownKeys<Values> {
        let mut held = KnownKeys::new(Values::default(), 7, 0, Instant::now());
        apply(&mut held, 7, vec![put("a", "1", 5), put("x", "-", 5)]);
        held
    }

    fn apply(held: &mut KnownKeys<Values>, cluster: u64, changes: Vec<Change>) -> Option<bool> {
        held.apply(Events { cluster, changes }, Instant::now())
    }

    #[test]
    fn changes_are_taken_in_their_order() {
        let mut one = held();
        let changes = vec![put("b", "2", 6), gone("a", 6), put("a", "3", 8), gone("b", 9), put("b", "4", 9)];
        assert_eq!(apply(&mut one, 7, changes), Some(true));
        assert_eq!((one.content.result(), one.revision), ("34".to_owned(), 9));

        assert_eq!(apply(&mut one, 7, vec![put("x", "-", 10), put("a", "3", 11)]), Some(false));
        assert_eq!(apply(&mut one, 7, vec![]), Some(false));

        // Keys that cannot be parsed are kept, and reported.
        assert_eq!(apply(&mut one, 7, vec![put("y", "-", 12), gone("x", 13)]), Some(true));
        assert_eq!((one.content.result(), one.keys.len(), one.revision), ("34".to_owned(), 3, 13));

        assert_eq!(apply(&mut one, 7, vec![put("a", "-", 14)]), Some(true));
        assert_eq!(one.content.result(), "4");
    }

    #[test]
    fn what_does_not_follow_on_is_not_taken() {
        for (cluster, changes) in [
            (8, vec![]),
            (8, vec![put("b", "2", 6)]),
            (7, vec![put("b", "2", 5)]),
            (7, vec![put("b", "2", 7), put("c", "2", 6)]),
            (7, vec![gone("b", 6)]),
        ] {
            assert_eq!(apply(&mut held(), cluster, changes.clone()), None, "{changes:?}");
        }
    }

    #[test]
    fn only_the_same_keys_unwritten_since_confirm_what_is_held() {
        let same = Since { cluster: 7, revision: 5, count: 2, written: false };
        assert!(held().is_all(&same) && held().is_all(&Since { revision: 100, ..same }));
        for other in [
            Since { cluster: 8, ..same },
            Since { revision: 4, ..same },
            Since { count: 1, ..same },
            Since { count: 3, ..same },
            Since { written: true, ..same },
        ] {
            assert!(!held().is_all(&other), "{other:?}");
        }
    }
}
