//! Tells when the requests under way have ended, without knowing the protocol: by who spoke last, and when.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// An answer has ended when the service has been silent for this long.
const QUIET: Duration = Duration::from_millis(50);
/// A connection this young may need several turns for one request, as TLS and logins do.
const YOUNG: Duration = Duration::from_millis(500);
/// A connection that waits in a socket of systemd's is never closed by the service.
const LAST_CLOSE: Duration = Duration::from_millis(250);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A set of connections.
#[derive(Clone, Default)]
pub(crate) struct Traffic(Arc<Connections>);

#[derive(Default)]
struct Connections {
    open: Mutex<BTreeMap<u64, Activity>>,
    responses: AtomicU64,
}

#[derive(Clone, Copy, PartialEq)]
enum Turn {
    New,
    Pending,
    Answered,
    Closed,
}

struct Activity {
    opened: Instant,
    /// When the client began its last request.
    asked: Instant,
    last: Instant,
    turn: Turn,
}

impl Activity {
    /// Later requests do not count, or one busy client would use up all the time.
    fn has_request_from_before(&self, moment: Instant) -> bool {
        let is_young = self.opened.elapsed() < YOUNG;
        let is_busy = match self.turn {
            Turn::New => is_young,
            Turn::Pending => true,
            Turn::Answered => self.last.elapsed() < QUIET,
            Turn::Closed => false,
        };
        is_busy && self.asked <= moment.max(self.opened + YOUNG)
    }
}

impl Traffic {
    pub(crate) fn open(&self) -> Connection {
        let (mut all, now) = (self.0.open.lock(), Instant::now());
        let id = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(id, Activity { opened: now, asked: now, last: now, turn: Turn::New });
        Connection { traffic: self.clone(), id }
    }

    /// Grows whenever the service sends something.
    pub(crate) fn responses(&self) -> u64 {
        self.0.responses.load(Ordering::Relaxed)
    }

    /// Waits for the requests that are under way now.
    pub(crate) async fn settle(&self) {
        let now = Instant::now();
        while self.0.open.lock().values().any(|activity| activity.has_request_from_before(now)) {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Like [`Self::settle`], once the service has exited. Its closes have been sent then, but may not have been read.
    pub(crate) async fn settle_after_exit(&self) {
        let began = Instant::now();
        while began.elapsed() < LAST_CLOSE
            && self.0.open.lock().values().any(|activity| activity.turn != Turn::Closed)
        {
            sleep(LOOK_EVERY).await;
        }
        self.settle().await;
    }

    /// Like [`Self::settle`], for `limit` at most. A connection that has already been silent for that long is a
    /// long poll or an idle subscriber, and is not waited for.
    pub(crate) async fn settle_within(&self, limit: Duration) {
        let began = Instant::now();
        let is_awaited =
            |activity: &Activity| activity.has_request_from_before(began) && activity.last.elapsed() < limit;
        while began.elapsed() < limit && self.0.open.lock().values().any(is_awaited) {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until no connection is left.
    pub(crate) async fn ended(&self) {
        while !self.is_empty() {
            sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.open.lock().is_empty()
    }
}

/// One of the set, until it is dropped.
pub(crate) struct Connection {
    traffic: Traffic,
    id: u64,
}

impl Connection {
    pub(crate) fn asked(&self) {
        self.note(Turn::Pending, true);
    }

    pub(crate) fn answering(&self) {
        self.traffic.0.responses.fetch_add(1, Ordering::Relaxed);
        self.note(Turn::Pending, false);
    }

    pub(crate) fn answered(&self) {
        self.note(Turn::Answered, false);
    }

    /// The service's close waits at the gate like an answer. A stop that overtook it would reset the client instead.
    pub(crate) fn closing(&self) {
        self.note(Turn::Pending, false);
    }

    pub(crate) fn closed(&self) {
        self.note(Turn::Closed, false);
    }

    fn note(&self, turn: Turn, by_client: bool) {
        self.traffic.0.open.lock().entry(self.id).and_modify(|activity| {
            activity.last = Instant::now();
            if by_client && activity.turn != Turn::Pending {
                activity.asked = activity.last;
            }
            if activity.turn != Turn::Closed {
                activity.turn = turn;
            }
        });
    }

    pub(crate) async fn idle_for(&self, time: Duration) {
        let end = || self.traffic.0.open.lock()[&self.id].last + time;
        while Instant::now() < end() {
            sleep_until(end()).await;
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.traffic.0.open.lock().remove(&self.id);
    }
}
