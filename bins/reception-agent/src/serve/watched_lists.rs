//! Cache of watched lists. Service names are always watched; instance lists are watched on demand for
//! callers, or while pinned.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use reception::backend::Names;
use reception::{Client, Name, Snapshot, View, Watcher};
use serde_json::Value;
use tokio::time::Instant;

/// How long the cached JSON of a stale list, which includes its age, may be reused.
const SAME_AGE: Duration = Duration::from_millis(100);

/// All lists that are watched. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WatchedLists {
    client: Client,
    idle: Duration,
    most: usize,
    lists: Arc<Mutex<ListTable>>,
}

#[derive(Debug)]
struct ListTable {
    /// Always watched, so that the state of the store is always known.
    names: WatchedList<Names>,
    services: BTreeMap<Name, WatchedList<Snapshot>>,
}

#[derive(Debug)]
struct WatchedList<T> {
    watcher: Watcher<T>,
    used: Instant,
    /// Held by each caller that uses it.
    users: Arc<()>,
    /// Held by internal users. A pinned list does not count towards the limit.
    pins: Arc<()>,
    rendered: RenderedText<T>,
}

/// The cached JSON of a list, shared by all callers.
type RenderedText<T> = Arc<Mutex<Option<Text<T>>>>;

#[derive(Debug)]
struct Text<T> {
    of: View<T>,
    at: Instant,
    text: Bytes,
}

/// Keeps a list watched while held, and for the idle time afterwards.
#[derive(Debug)]
pub struct ListHandle<T> {
    /// Yields the list and its changes.
    pub watcher: Watcher<T>,
    rendered: RenderedText<T>,
    _user: Arc<()>,
}

/// The limit on watched lists has been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyLists {
    /// The value of `--max-watches`.
    pub most: usize,
}

/// State of the lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Number of watched lists, including the list of names.
    pub watched: usize,
    /// How many of them are stale or unreadable.
    pub stale: usize,
    /// The error of one such list.
    pub why: Option<String>,
    /// The store has answered at least once.
    pub reached: bool,
}

impl<T: Clone + PartialEq + Send + Sync + 'static> WatchedList<T> {
    fn new(watcher: Watcher<T>, now: Instant) -> Self {
        Self { watcher, used: now, users: Arc::default(), pins: Arc::default(), rendered: Arc::default() }
    }

    fn take(&mut self, now: Instant) -> ListHandle<T> {
        self.used = now;
        self.handle(&self.users)
    }

    fn pin(&self) -> ListHandle<T> {
        self.handle(&self.pins)
    }

    fn handle(&self, count: &Arc<()>) -> ListHandle<T> {
        ListHandle { watcher: self.watcher.clone(), rendered: self.rendered.clone(), _user: count.clone() }
    }

    fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.pins) > 1
    }

    /// Whether the list is in use, or was used within `idle`.
    fn is_in_use(&mut self, now: Instant, idle: Duration) -> bool {
        if self.is_pinned() || Arc::strong_count(&self.users) > 1 {
            self.used = now;
        } else {
            *locked(&self.rendered) = None;
        }
        now.duration_since(self.used) < idle
    }

    fn failure(&self) -> Option<String> {
        match self.watcher.latest() {
            Ok(view) if view.is_stale() => Some(view.trouble.map(|why| why.to_string()).unwrap_or_default()),
            Ok(_) | Err(None) => None,
            Err(Some(why)) => Some(why.to_string()),
        }
    }
}

impl<T> ListHandle<T> {
    /// A view of this list as a line of JSON, rendered once for all callers.
    pub fn text(&self, view: &View<T>, render: impl Fn(&View<T>) -> Value) -> Bytes {
        self.text_at(Instant::now(), view, render)
    }

    fn text_at(&self, now: Instant, view: &View<T>, render: impl Fn(&View<T>) -> Value) -> Bytes {
        let mut rendered = locked(&self.rendered);
        if let Some(Text { of, at, text }) = rendered.as_ref()
            && Arc::ptr_eq(&of.value, &view.value)
            && of.unsure_since == view.unsure_since
            && (!view.is_stale() || now.duration_since(*at) < SAME_AGE)
        {
            return text.clone();
        }
        let text = Bytes::from(format!("{}\n", render(view)));
        let of = View { value: view.value.clone(), unsure_since: view.unsure_since, trouble: None };
        *rendered = Some(Text { of, at: now, text: text.clone() });
        text
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WatchedLists {
    /// Starts by watching only the service names. Up to `most` lists are watched for callers, each until
    /// `idle` after its last use. Must be called within a tokio runtime.
    pub fn new(client: Client, idle: Duration, most: usize) -> Self {
        let names = WatchedList::new(client.names_watcher(), Instant::now());
        let lists = ListTable { names, services: BTreeMap::new() };
        Self { client, idle, most, lists: Arc::new(Mutex::new(lists)) }
    }

    fn lists(&self) -> MutexGuard<'_, ListTable> {
        locked(&self.lists)
    }

    /// The names of services that have instances.
    pub fn names(&self) -> ListHandle<Names> {
        self.lists().names.take(Instant::now())
    }

    /// Watches a service's instances for a caller.
    ///
    /// # Errors
    /// [`TooManyLists`], if the list is not watched yet and the limit has been reached.
    pub fn open(&self, name: &Name) -> Result<ListHandle<Snapshot>, TooManyLists> {
        let now = Instant::now();
        let mut lists = self.lists();
        if let Some(watched) = lists.services.get_mut(name) {
            return Ok(watched.take(now));
        }
        if lists.services.values().filter(|watched| !watched.is_pinned()).count() >= self.most {
            return Err(TooManyLists { most: self.most });
        }
        let mut watched = WatchedList::new(self.client.watcher(name), now);
        let used = watched.take(now);
        lists.services.insert(name.clone(), watched);
        Ok(used)
    }

    /// Watches a service's instances while the handle is held, regardless of the limit.
    pub fn pin(&self, name: &Name) -> ListHandle<Snapshot> {
        let mut lists = self.lists();
        let new = || WatchedList::new(self.client.watcher(name), Instant::now());
        lists.services.entry(name.clone()).or_insert_with(new).pin()
    }

    /// The service's watcher, if it is already watched. Does not reset the idle time.
    pub fn peek(&self, name: &Name) -> Option<Watcher<Snapshot>> {
        self.lists().services.get(name).map(|watched| watched.watcher.clone())
    }

    /// Drops lists that nobody has used for a while.
    pub fn sweep(&self) {
        let now = Instant::now();
        let mut lists = self.lists();
        lists.services.retain(|_, watched| watched.is_in_use(now, self.idle));
        lists.names.is_in_use(now, self.idle);
    }

    /// The client of the store.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The state of the lists.
    pub fn health(&self) -> Health {
        let lists = self.lists();
        let of_services = lists.services.values().map(WatchedList::failure);
        let all: Vec<_> = std::iter::once(lists.names.failure()).chain(of_services).collect();
        Health {
            watched: all.len(),
            stale: all.iter().flatten().count(),
            why: all.into_iter().flatten().next(),
            reached: lists.names.watcher.latest().is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use supervise::Boottime;

    use super::*;

    #[tokio::test]
    async fn list_is_rendered_once_and_again_when_it_changes() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file:{}", dir.path().display());
        let client = reception::dial(&url, reception::Options::default()).unwrap();
        let views = WatchedLists::new(client, Duration::from_secs(1), 1);
        let [one, other] = [views.names(), views.names()];
        let times = Cell::new(0);
        let now = Cell::new(Instant::now());
        let text = |handle: &ListHandle<Names>, view: &View<Names>| {
            handle.text_at(now.get(), view, |_| {
                times.set(times.get() + 1);
                Value::from(times.get())
            })
        };
        let names = |index| Arc::new(Names { names: Vec::new(), index });
        let mut view = View { value: names(1), unsure_since: None, trouble: None };
        let first = text(&one, &view);
        assert_eq!((first.as_ref(), times.get()), (b"1\n".as_slice(), 1));
        assert_eq!(text(&other, &view).as_ptr(), first.as_ptr(), "the same bytes");
        now.set(now.get() + SAME_AGE * 2);
        assert_eq!(text(&other, &view), first);
        view.unsure_since = Some(Boottime::from_nanos(1));
        let stale = text(&one, &view);
        assert_eq!((stale.as_ref(), text(&other, &view)), (b"2\n".as_slice(), stale.clone()));
        now.set(now.get() + SAME_AGE);
        assert_eq!(text(&one, &view), "3\n", "its age is another one");
        view = View { value: names(1), unsure_since: None, trouble: None };
        assert_eq!(text(&one, &view), "4\n");
        views.sweep();
        assert!(locked(&one.rendered).is_some(), "somebody uses it");
        drop(other);
        let rendered = one.rendered.clone();
        drop(one);
        views.sweep();
        assert!(locked(&rendered).is_none());
    }
}
