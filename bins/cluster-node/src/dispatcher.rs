//! Dispatches the cluster's events: keeps them for replay, acts on calls, passes them on to applications.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use cluster::{ApiCall, Event, Events, Manager};
use daemon::drain::Drain;
use daemon::readiness::ConditionHandle;
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use crate::custody::Arrival;
use crate::query::asker::Asker;
use crate::query::responder::Responder;
use crate::query::wire::{Query, Reply};
use crate::ring::{Batch, Ring};
use crate::status::quorum_detail;

/// Maximum number of events handled at once.
const PORTION: usize = 512;
/// Interval for refreshing readiness: peers and settings can change without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Passes the cluster's events on.
pub struct EventDispatcher {
    /// The cluster.
    pub manager: Arc<Manager>,
    /// Keeps recent events for replay.
    pub ring: Ring,
    /// Queue to the application server; `None` without `--app`.
    pub apps: Option<mpsc::Sender<Arc<Batch>>>,
    /// How many events the applications can take at once.
    pub portion: Arc<AtomicUsize>,
    /// The quorum condition in `/readyz`.
    pub quorum: ConditionHandle,
    /// Takes the replies to this node's queries.
    pub asker: Arc<Asker>,
    /// Takes the queries.
    pub responder: Responder,
    /// Started by the `shutdown` action.
    pub drain: Drain,
}

impl EventDispatcher {
    /// Runs until the cluster's event stream ends, then ends the streams of all readers.
    pub async fn run(self, mut events: Events, mut own: mpsc::Receiver<Event>) {
        let mut taken = Vec::with_capacity(PORTION);
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (mut changed, mut is_from_cluster) = (false, true);
            let portion = self.portion.load(Relaxed).clamp(1, PORTION);
            tokio::select! {
                count = events.next_many(&mut taken, portion) => if count == 0 { return self.ring.close() },
                Some(event) = own.recv() => {
                    is_from_cluster = false;
                    taken.push(event);
                }
                _ = checks.tick() => changed = true,
            }
            let at = SystemTime::now();
            let arrivals = self.handle_calls(&mut taken);
            if is_from_cluster && !arrivals.is_empty() {
                self.ring.custody().add(&arrivals);
            }
            changed |= taken
                .iter()
                .any(|event| matches!(event, Event::Join(_) | Event::Leave(_) | Event::Quorum(_)));
            if changed {
                self.quorum.set(self.manager.quorum(), quorum_detail(&self.manager));
            }
            if taken.is_empty() {
                continue;
            }
            let batch = self.ring.add(taken.drain(..), events.leave_reason(), at);
            if let Some(apps) = &self.apps {
                // A full queue blocks events, and eventually their senders, as long as an application makes
                // progress. An error means that the server has stopped, and everything else is stopping too.
                let _ = apps.send(batch).await;
            }
        }
    }

    /// Removes the calls that this node handles itself. Returns what has become of each message and call.
    fn handle_calls(&self, events: &mut Vec<Event>) -> Vec<Arrival> {
        let mut arrivals = Vec::with_capacity(events.len());
        let mut number = self.ring.next_number();

        events.retain(|event| {
            let is_handled = matches!(event, Event::Api(call) if self.handle(call));
            if matches!(event, Event::Message(_) | Event::Api(_)) {
                arrivals.push(Arrival { number, is_handled });
            }
            number += u64::from(!is_handled);
            !is_handled
        });
        arrivals
    }

    /// Returns false for a call that is left to the applications.
    fn handle(&self, call: &ApiCall) -> bool {
        if let Some(reply) = Reply::in_call(call) {
            self.asker.receive(&call.from, reply);
            return true;
        }

        match Query::in_call(call) {
            Some(query) => self.responder.respond(&call.from, query),
            None => run_process_action(&call.from, &call.action, &self.drain),
        }
    }
}

/// Executes `shutdown` or `reload`. Returns false for any other action.
pub fn run_process_action(from: &str, action: &str, drain: &Drain) -> bool {
    match action {
        "shutdown" => {
            tracing::info!(by = from, "shutdown requested");
            drain.begin();
            true
        }
        "reload" => {
            tracing::info!(by = from, "reload requested");
            if let Err(error) = kill_process(getpid(), Signal::HUP) {
                tracing::error!(%error, "cannot signal this process to reload");
            }
            true
        }
        _ => false,
    }
}
