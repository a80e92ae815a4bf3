//! Keeps the peers' messages in this node's custody until a reader has them, and tells the senders of those that no
//! reader gets.

mod ledger;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster::{Fate, Manager};
use daemon::drain::Drain;
use tokio::sync::Notify;

use ledger::Ledger;

/// Interval between checks for messages that have waited too long.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Shortest time between two reports to the senders, each of which costs a frame.
const REPORT_INTERVAL: Duration = Duration::from_millis(5);
/// How long messages wait for their readers at shutdown. The cluster says goodbye after twice as long.
const PATIENCE_AT_SHUTDOWN: Duration = Duration::from_secs(1);
/// The most separate runs of events that a reader can have unconfirmed. Only gaps separate them.
const MOST_RUNS: usize = 1024;

/// Shared by the dispatcher and all readers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Custody(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    ledger: Ledger,
    readers: usize,
}

/// A message or call from a peer.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The number that the next event in the ring gets.
    pub number: u64,
    /// It is a call that the node has handled itself, so it does not enter the ring.
    pub is_handled: bool,
}

impl Custody {
    /// Takes custody. All messages and calls of the cluster must be passed, in their order.
    pub fn add(&self, arrivals: &[Arrival]) {
        let (mut state, now) = (self.lock(), Instant::now());
        for arrival in arrivals {
            state.ledger.add(arrival.number, arrival.is_handled.then_some(Fate::Taken), now);
        }
        self.0.changed.notify_one();
    }

    /// The ring no longer has these events, so only a reader that is connected can still have them.
    pub fn evicted(&self, numbers: Range<u64>) {
        let mut state = self.lock();
        if state.readers == 0 {
            state.ledger.skip(numbers);
        }
    }

    /// A reader will never be sent these events.
    pub fn skip(&self, numbers: Range<u64>) {
        self.lock().ledger.skip(numbers);
        self.0.changed.notify_one();
    }

    /// Registers a reader. If it is the only one, also returns the first message that has waited for it.
    pub fn claim(&self) -> (Claim, Option<u64>) {
        let mut state = self.lock();
        state.readers += 1;

        let first_waiting = (state.readers == 1).then(|| state.ledger.first_waiting()).flatten();
        (Claim { custody: self.clone(), unconfirmed: VecDeque::new() }, first_waiting)
    }

    /// Tells the senders what has become of their messages, until the future is dropped.
    pub async fn report(self, manager: Arc<Manager>, drain: Drain) {
        loop {
            let patience =
                if drain.is_draining() { PATIENCE_AT_SHUTDOWN } else { manager.settings().resend_for };
            let fates = self.lock().ledger.settle(patience, Instant::now());
            if !fates.is_empty() {
                manager.settle(&fates);
            }

            tokio::time::sleep(REPORT_INTERVAL).await;
            // A timeout is the other reason to look again.
            let _ = tokio::time::timeout(CHECK_INTERVAL, self.0.changed.notified()).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One reader's share of the events. What it has not confirmed when this is dropped counts as lost.
#[derive(Debug)]
pub struct Claim {
    custody: Custody,
    unconfirmed: VecDeque<Range<u64>>,
}

impl Claim {
    /// The reader is being sent these events.
    pub fn hand(&mut self, numbers: Range<u64>) {
        if numbers.is_empty() {
            return;
        }
        self.custody.lock().ledger.hand(numbers.clone());

        match self.unconfirmed.back_mut() {
            Some(last) if last.end == numbers.start => last.end = numbers.end,
            _ => self.unconfirmed.push_back(numbers),
        }
        if self.unconfirmed.len() > MOST_RUNS {
            self.confirm(self.unconfirmed[0].end - self.unconfirmed[0].start);
        }
    }

    /// The reader will never be sent these events.
    pub fn skip(&self, numbers: Range<u64>) {
        self.custody.skip(numbers);
    }

    /// Number of events that were handed, and not confirmed.
    pub fn unconfirmed(&self) -> u64 {
        self.unconfirmed.iter().map(|run| run.end - run.start).sum()
    }

    /// The reader has the oldest `count` of the unconfirmed events.
    pub fn confirm(&mut self, mut count: u64) {
        let (mut state, now) = (self.custody.lock(), Instant::now());

        while count > 0
            && let Some(run) = self.unconfirmed.front_mut()
        {
            let end = run.end.min(run.start.saturating_add(count));
            state.ledger.confirm(run.start..end, now);
            count -= end - run.start;
            run.start = end;
            self.unconfirmed.pop_front_if(|run| run.is_empty());
        }
        self.custody.0.changed.notify_one();
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.custody.lock();
        state.readers -= 1;
        self.unconfirmed.drain(..).for_each(|run| state.ledger.release(run));
        self.custody.0.changed.notify_one();
    }
}
