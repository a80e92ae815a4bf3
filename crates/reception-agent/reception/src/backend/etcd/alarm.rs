//! Detects lost records. All records share one watch stream, because a server allows few streams per address.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_gateway::{Change, Events, LeaseId};
use tokio::sync::Notify;

use super::Store;

/// Delay before reopening a broken stream.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// The watched keys.
#[derive(Default)]
pub(super) struct Alarms {
    set: Mutex<WatchedKeys>,
    emptied: Notify,
}

#[derive(Default)]
struct WatchedKeys {
    keys: BTreeMap<Vec<u8>, WatchedKey>,
    /// Whether the watch task is running.
    followed: bool,
    last: u64,
}

struct WatchedKey {
    number: u64,
    lease: LeaseId,
    /// The revision at which the key was written; earlier events are ignored.
    written: i64,
    notify: Arc<Notify>,
}

/// Fires when the key is deleted or written under another lease. Dropping it ends the watch.
pub(super) struct Alarm {
    store: Arc<Store>,
    key: Vec<u8>,
    number: u64,
    notify: Arc<Notify>,
}

impl Alarm {
    /// Watches a key that was written at this revision under this lease.
    pub(super) fn set(store: &Arc<Store>, key: &[u8], lease: LeaseId, written: i64) -> Self {
        let notify = Arc::new(Notify::new());
        let mut set = store.alarms.lock();
        set.last += 1;
        let number = set.last;
        set.keys.insert(key.to_vec(), WatchedKey { number, lease, written, notify: notify.clone() });
        if !std::mem::replace(&mut set.followed, true) {
            tokio::spawn(follow(store.clone(), written + 1));
        }
        drop(set);
        Self { store: store.clone(), key: key.to_vec(), number, notify }
    }

    /// Resolves when it fires. Cancel safe.
    pub(super) async fn fired(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        let mut set = self.store.alarms.lock();
        if set.keys.get(&self.key).is_some_and(|armed| armed.number == self.number) {
            set.keys.remove(&self.key);
            if set.keys.is_empty() {
                self.store.alarms.emptied.notify_one();
            }
        }
    }
}

impl Alarms {
    fn lock(&self) -> MutexGuard<'_, WatchedKeys> {
        self.set.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any keys are still watched. If not, the next alarm starts a new task.
    fn goes_on(&self) -> bool {
        let mut set = self.lock();
        set.followed = !set.keys.is_empty();
        set.followed
    }

    fn fire(&self, events: &Events) {
        let set = self.lock();
        for change in &events.changes {
            let (key, lease) = match change {
                Change::Put(entry) => (&entry.key, Some(LeaseId(entry.lease))),
                Change::Deleted { key, .. } => (key, None),
            };
            let armed = set.keys.get(key).filter(|armed| change.revision() > armed.written);
            if let Some(armed) = armed.filter(|armed| lease != Some(armed.lease)) {
                armed.notify.notify_one();
            }
        }
    }
}

/// Watches as long as there are alarms. The next renewal catches any event missed between two streams.
async fn follow(store: Arc<Store>, mut from: i64) {
    loop {
        listen(&store, from).await;
        if !store.alarms.goes_on() {
            return;
        }
        from = 0;
        tokio::time::sleep(REOPEN_DELAY).await;
    }
}

/// Listens until the stream breaks, or there are no alarms left.
async fn listen(store: &Store, from: i64) {
    let Ok(mut watch) = store.connections.client().watch(store.root().as_bytes(), from).await else { return };
    loop {
        tokio::select! {
            biased;
            events = watch.next() => match events {
                Ok(events) => store.alarms.fire(&events),
                Err(_) => return,
            },
            () = store.alarms.emptied.notified() => if store.alarms.lock().keys.is_empty() {
                return;
            },
        }
    }
}
