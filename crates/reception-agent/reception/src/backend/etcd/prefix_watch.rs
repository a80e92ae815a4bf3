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
pub(super) struct PrefixWatch<V, T> {
    store: Arc<Store>,
    prefix: String,
    keys_only: bool,
    parse: Box<dyn Fn(Entry) -> Option<V> + Send>,
    content: BuildContent<V, T>,
    /// `None` when a full read is needed.
    held: Option<(KnownKeys<V>, T)>,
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

impl<V, T> Drop for PrefixWatch<V, T> {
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

/// Every key under the prefix with its parsed value, or `None` if it cannot be parsed.
pub(super) type Keys<V> = BTreeMap<Vec<u8>, Option<V>>;

/// Builds the result from all keys.
type BuildContent<V, T> = Box<dyn Fn(&Keys<V>) -> T + Send>;

impl<V, T> PrefixWatch<V, T>
where
    V: PartialEq + Send + Sync + 'static,
    T: Clone + PartialEq + Send + Sync + 'static,
{
    /// Watches keys and values: `parse` decodes each entry, and `content` builds the result from all of them.
    pub(super) fn values(
        store: Arc<Store>,
        prefix: String,
        parse: impl Fn(Entry) -> Option<V> + Send + 'static,
        content: impl Fn(&Keys<V>) -> T + Send + 'static,
    ) -> Self {
        let (parse, content) = (Box::new(parse), Box::new(content));
        Self {
            store,
            prefix,
            keys_only: false,
            parse,
            content,
            held: None,
            watch: None,
            confirmed_at: None,
            role: StreamRole::Alone,
        }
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

    /// Like `values`, but reads keys only: the entries passed to `parse` may lack their values.
    pub(super) fn keys(
        store: Arc<Store>,
        prefix: String,
        parse: impl Fn(Entry) -> Option<V> + Send + 'static,
        content: impl Fn(&Keys<V>) -> T + Send + 'static,
    ) -> Self {
        let mut follow = Self::values(store, prefix, parse, content);
        follow.keys_only = true;
        follow
    }

    async fn read(&mut self) -> Result<T, Error> {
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
        let (prefix, keys_only) = (self.prefix.as_bytes(), self.keys_only);
        let ask = async |etcd: Etcd| {
            if keys_only { etcd.range_keys(prefix).await } else { etcd.range(prefix).await }
        };
        let sent = Instant::now();
        let found = self.store.ask(ask).await?;
        let keys = found.entries.into_iter().map(|entry| (entry.key.clone(), (self.parse)(entry))).collect();
        let held = KnownKeys { keys, cluster: found.cluster, revision: found.revision, confirmed_at: sent };
        let content = (self.content)(&held.keys);
        self.held = Some((held, content.clone()));
        match self.role {
            StreamRole::Leads => self.store.shared_watch.activate(sent),
            StreamRole::Listens(None, _) => self.store.shared_watch.read_alone(),
            StreamRole::Listens(Some(_), _) | StreamRole::Alone => {}
        }
        Ok(content)
    }

    /// Waits for the result to change; `None` if the copy needs a full read. Cancel safe.
    async fn changed(&mut self) -> Result<Option<T>, Error> {
        let Self { store, prefix, keys_only, parse, content, held, watch, role, .. } = self;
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
            let Some(changed) = held.apply(events, Instant::now(), &**parse) else { return Ok(None) };
            // Unreadable records do not change the list, but `content` must still report them.
            if (changed || !*keys_only)
                && let Some(now) = if_changed(last, content(&held.keys))
            {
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

impl<V, T> Source<T> for PrefixWatch<V, T>
where
    V: PartialEq + Send + Sync + 'static,
    T: Clone + PartialEq + Send + Sync + 'static,
{
    fn next(&mut self) -> BackendFuture<'_, Result<T, Error>> {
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
struct KnownKeys<V> {
    keys: Keys<V>,
    cluster: u64,
    /// The copy includes all changes up to this revision.
    revision: i64,
    /// When it was last known to be complete.
    confirmed_at: Instant,
}

impl<V: PartialEq> KnownKeys<V> {
    /// Applies changes. Returns whether a parsed value changed, or `None` if they are inconsistent with the
    /// copy.
    fn apply(&mut self, events: Events, now: Instant, parse: impl Fn(Entry) -> Option<V>) -> Option<bool> {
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
                Change::Put(entry) => {
                    let (key, value) = (entry.key.clone(), parse(entry));
                    let known = self.keys.entry(key).or_default();
                    changed |= *known != value;
                    *known = value;
                }
                Change::Deleted { key, .. } => changed |= self.keys.remove(&key)?.is_some(),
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

    /// A copy at revision 5 with the key `a` and the unparsable key `x`.
    fn held() -> KnownKeys<Vec<u8>> {
        let keys = [(b"a".to_vec(), Some(b"1".to_vec())), (b"x".to_vec(), None)].into();
        KnownKeys { keys, cluster: 7, revision: 5, confirmed_at: Instant::now() }
    }

    fn apply(held: &mut KnownKeys<Vec<u8>>, cluster: u64, changes: Vec<Change>) -> Option<bool> {
        let ours = |entry: Entry| (entry.value != b"-").then_some(entry.value);
        held.apply(Events { cluster, changes }, Instant::now(), ours)
    }

    #[test]
    fn changes_are_taken_in_their_order() {
        let mut one = held();
        let changes = vec![put("b", "2", 6), gone("a", 6), put("a", "3", 8), gone("b", 9), put("b", "4", 9)];
        assert_eq!(apply(&mut one, 7, changes), Some(true));
        let value = |key: &str| one.keys.get(key.as_bytes()).cloned().flatten();
        assert_eq!((value("a"), value("b"), one.revision), (Some(b"3".into()), Some(b"4".into()), 9));
        // Keys that cannot be parsed are kept, but change nothing.
        let changes = vec![put("x", "-", 10), put("y", "-", 11), gone("x", 12), put("a", "3", 13)];
        assert_eq!(apply(&mut one, 7, changes), Some(false));
        assert_eq!((one.keys.len(), one.revision), (3, 13));
        assert_eq!(apply(&mut one, 7, vec![]), Some(false));
        assert_eq!(apply(&mut one, 7, vec![put("a", "-", 14)]), Some(true));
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
