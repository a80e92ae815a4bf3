//! One watch stream shared by all lists. The watch on service names receives every record's events anyway, so
//! it forwards them to the lists.
//!
//! The names watch is called the leader. A list subscribes first and then reads: the read covers earlier
//! events, the subscription delivers later ones, and duplicates are dropped by revision. When the leader's
//! stream breaks, all subscribers must read again.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use etcd_gateway::{Change, Events};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::error::Error;

/// Maximum number of unprocessed events per list. A list that falls further behind reads again.
const UNREAD: usize = 1024;

#[derive(Clone, Debug)]
enum LeaderState {
    /// There is no leader, or it lacks permission to read all keys. Each list uses its own stream.
    Absent,
    /// The leader is doing its full read.
    Reading,
    /// The leader forwards all events.
    Active,
    /// The leader cannot reach the store.
    Failed(Error),
}

#[derive(Debug)]
pub(super) struct SharedWatch {
    lead: watch::Sender<LeaderState>,
    taken: AtomicBool,
    /// A list was read without a working leader, so other lists do not wait for one.
    works_without_leader: AtomicBool,
    listeners: Mutex<Listeners>,
}

#[derive(Debug, Default)]
struct Listeners {
    /// Subscribers by key prefix, which ends with a slash.
    by_prefix: HashMap<Vec<u8>, Vec<mpsc::Sender<Events>>>,
    /// When the store last confirmed that nothing was missed.
    confirmed_at: Option<Instant>,
}

impl Default for SharedWatch {
    fn default() -> Self {
        Self {
            lead: watch::Sender::new(LeaderState::Absent),
            taken: AtomicBool::new(false),
            works_without_leader: AtomicBool::new(false),
            listeners: Mutex::default(),
        }
    }
}

impl SharedWatch {
    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tries to become the leader. On success the caller must eventually call [`Self::end`].
    pub(super) fn lead(&self) -> bool {
        let leads = !self.taken.swap(true, Ordering::Relaxed);
        if leads {
            self.works_without_leader.store(false, Ordering::Relaxed);
            self.begin();
        }
        leads
    }

    pub(super) fn end(&self) {
        self.set(LeaderState::Absent);
        self.taken.store(false, Ordering::Relaxed);
    }

    /// Subscribes to changes under this prefix; `None` if there is no leader. Waits while the leader is
    /// starting, and while it is failing if that was already `reported`. Cancel safe.
    pub(super) async fn listen(
        &self,
        prefix: &[u8],
        reported: &mut bool,
    ) -> Result<Option<mpsc::Receiver<Events>>, Error> {
        let mut lead = self.lead.subscribe();
        loop {
            match lead.borrow_and_update().clone() {
                LeaderState::Absent => return Ok(None),
                LeaderState::Failed(error) if !std::mem::replace(reported, true) => return Err(error),
                LeaderState::Failed(_) | LeaderState::Reading => {}
                LeaderState::Active => {
                    *reported = false;
                    let (sender, received) = mpsc::channel(UNREAD);
                    self.listeners().by_prefix.entry(prefix.to_vec()).or_default().push(sender);
                    // The leader may have stopped in the meantime, dropping all subscribers.
                    if matches!(*self.lead.borrow(), LeaderState::Active) {
                        return Ok(Some(received));
                    }
                }
            }
            // Cannot fail: `self` owns the sender.
            let _ = lead.changed().await;
        }
    }

    /// Cancels the subscription from [`Self::listen`], if there is one.
    pub(super) fn leave(&self, prefix: &[u8], received: &mut Option<mpsc::Receiver<Events>>) {
        if received.take().is_none() {
            return;
        }
        let mut listeners = self.listeners();
        let Some(lists) = listeners.by_prefix.get_mut(prefix) else { return };
        lists.retain(|sender| !sender.is_closed());
        if lists.is_empty() {
            listeners.by_prefix.remove(prefix);
        }
    }

    /// Waits until the leader forwards events. Cancel safe.
    pub(super) async fn until_active(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.lead.subscribe().wait_for(|lead| matches!(lead, LeaderState::Active)).await;
    }

    /// Records that a list was read without the leader.
    pub(super) fn read_alone(&self) {
        self.works_without_leader
            .store(!matches!(*self.lead.borrow(), LeaderState::Active), Ordering::Relaxed);
    }

    /// Whether lists are readable although the leader is not active.
    pub(super) fn works_without_leader(&self) -> bool {
        self.works_without_leader.load(Ordering::Relaxed)
    }

    /// When the store last confirmed the leader's copy.
    pub(super) fn confirmed_at(&self) -> Option<Instant> {
        self.listeners().confirmed_at
    }

    pub(super) fn confirm(&self, at: Instant) {
        self.listeners().confirmed_at = Some(at);
    }

    /// Marks the leader as reading; no events are forwarded until [`Self::activate`].
    pub(super) fn begin(&self) {
        self.set(LeaderState::Reading);
    }

    pub(super) fn activate(&self, confirmed_at: Instant) {
        self.confirm(confirmed_at);
        self.works_without_leader.store(false, Ordering::Relaxed);
        self.set(LeaderState::Active);
    }

    /// Marks the leader as failed. After a refusal, each list opens its own stream, because its keys may
    /// still be readable.
    pub(super) fn fail(&self, error: &Error) {
        self.set(if error.is_permanent() { LeaderState::Absent } else { LeaderState::Failed(error.clone()) });
    }

    fn set(&self, lead: LeaderState) {
        let mut listeners = self.listeners();
        self.lead.send_replace(lead);
        listeners.by_prefix.clear();
    }

    /// Forwards to each list the events under its prefix.
    pub(super) fn publish(&self, events: &Events, now: Instant) {
        let mut listeners = self.listeners();
        listeners.confirmed_at = Some(now);
        let mut parts: HashMap<&[u8], Vec<Change>> = HashMap::new();
        for change in &events.changes {
            let (Change::Put(etcd_gateway::Entry { key, .. }) | Change::Deleted { key, .. }) = change;
            for (at, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
                if listeners.by_prefix.contains_key(&key[..=at]) {
                    parts.entry(&key[..=at]).or_default().push(change.clone());
                }
            }
        }
        for (prefix, changes) in parts {
            let Some(senders) = listeners.by_prefix.get_mut(prefix) else { continue };
            let events = Events { cluster: events.cluster, changes };
            senders.retain(|sender| sender.try_send(events.clone()).is_ok());
            if senders.is_empty() {
                listeners.by_prefix.remove(prefix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, mod_revision: i64) -> Change {
        Change::Put(etcd_gateway::Entry { key: key.into(), mod_revision, ..Default::default() })
    }

    #[tokio::test]
    async fn lists_receive_their_events_until_the_leader_ends() {
        let (shared_watch, mut reported) = (SharedWatch::default(), false);
        assert!(shared_watch.listen(b"/p/web/", &mut reported).await.unwrap().is_none(), "nobody leads");
        assert!(shared_watch.lead() && !shared_watch.lead());
        let now = Instant::now();
        let (listening, ()) = tokio::join!(shared_watch.listen(b"/p/web/", &mut reported), async {
            shared_watch.activate(now)
        });
        let mut web = listening.unwrap().unwrap();
        let events =
            Events { cluster: 7, changes: vec![put("/p/web/a", 5), put("/p/db/a", 6), put("/p/web/b", 7)] };
        shared_watch.publish(&events, now);
        let received = web.recv().await.unwrap();
        assert_eq!((received.cluster, received.changes), (7, vec![put("/p/web/a", 5), put("/p/web/b", 7)]));
        let error = Error::Disconnected { backend: "b".into(), what: "gone".into() };
        shared_watch.fail(&error);
        assert!(web.recv().await.is_none());
        assert_eq!(shared_watch.listen(b"/p/web/", &mut reported).await.unwrap_err(), error);
        // Reported once; then it waits for the leader.
        let (listening, ()) = tokio::join!(shared_watch.listen(b"/p/web/", &mut reported), async {
            shared_watch.activate(now)
        });
        assert!(listening.unwrap().is_some() && !reported);
        shared_watch.fail(&Error::Refused { backend: "b".into(), what: "no".into() });
        assert!(shared_watch.listen(b"/p/web/", &mut reported).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_list_that_has_gone_leaves_nothing_behind() {
        let (shared_watch, mut reported) = (SharedWatch::default(), false);
        shared_watch.activate(Instant::now());
        let mut listen = async || shared_watch.listen(b"/web/", &mut reported).await.unwrap().unwrap();
        let (mut one, mut other) = (Some(listen().await), Some(listen().await));
        let lists = || shared_watch.listeners().by_prefix.get(b"/web/".as_slice()).map(Vec::len);
        shared_watch.leave(b"/web/", &mut one);
        assert_eq!(lists(), Some(1));
        shared_watch.leave(b"/web/", &mut other);
        assert_eq!(lists(), None);
    }

    #[tokio::test]
    async fn list_that_lags_far_behind_is_unsubscribed() {
        let (shared_watch, mut reported) = (SharedWatch::default(), false);
        shared_watch.activate(Instant::now());
        let mut web = shared_watch.listen(b"/web/", &mut reported).await.unwrap().unwrap();
        for revision in 0..=UNREAD as i64 {
            shared_watch
                .publish(&Events { cluster: 7, changes: vec![put("/web/a", revision)] }, Instant::now());
        }
        let mut count = 0;
        while web.recv().await.is_some() {
            count += 1;
        }
        assert_eq!(count, UNREAD);
    }
}
