//! One watch stream for all lists: the watch of the service names receives the events of every record anyway, and forwards them to the
//! lists.
//!
//! The watch of the names is the leader. A list subscribes first, and reads then. Earlier events are in that read, and later ones are
//! received; those in both are recognised by their revision. When the leader's stream breaks, all subscribers have to read again.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use etcd_gateway::{Change, Events};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::error::Error;

/// Maximum number of events that a list has not processed yet. One that is further behind reads again.
const UNREAD: usize = 1024;

#[derive(Clone, Debug)]
enum LeaderState {
    /// There is none, or it may not read everything: each list has a stream of its own.
    Absent,
    /// It reads.
    Reading,
    /// It forwards all events.
    Active,
    /// The store does not answer it.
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
    /// By the prefix of their keys, which ends with a slash.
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

    /// Whether the caller leads from now on, which it has to [`Self::end`].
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

    /// Changes below this prefix from now on; none where there is no leader. Waits while the leader begins, and also while it fails,
    /// if that was `reported` before. Cancel safe.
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
                    // The leader may have ended in between, and has dropped all subscribers then.
                    if matches!(*self.lead.borrow(), LeaderState::Active) {
                        return Ok(Some(received));
                    }
                }
            }
            // The sender lives as long as this.
            let _ = lead.changed().await;
        }
    }

    /// Ends what [`Self::listen`] began, if it did.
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
        // The sender lives as long as this.
        let _ = self.lead.subscribe().wait_for(|lead| matches!(lead, LeaderState::Active)).await;
    }

    /// A list was read without the leader.
    pub(super) fn read_alone(&self) {
        self.works_without_leader
            .store(!matches!(*self.lead.borrow(), LeaderState::Active), Ordering::Relaxed);
    }

    /// Whether lists can be read although the leader does not stand.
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

    /// The leader reads; events are not forwarded until [`Self::activate`].
    pub(super) fn begin(&self) {
        self.set(LeaderState::Reading);
    }

    pub(super) fn activate(&self, confirmed_at: Instant) {
        self.confirm(confirmed_at);
        self.works_without_leader.store(false, Ordering::Relaxed);
        self.set(LeaderState::Active);
    }

    /// The leader failed. If it was refused, each list gets a stream of its own, because it may still be readable.
    pub(super) fn fail(&self, error: &Error) {
        self.set(if error.is_permanent() { LeaderState::Absent } else { LeaderState::Failed(error.clone()) });
    }

    fn set(&self, lead: LeaderState) {
        let mut listeners = self.listeners();
        self.lead.send_replace(lead);
        listeners.by_prefix.clear();
    }

    /// Forwards events, to each list those under its prefix.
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
