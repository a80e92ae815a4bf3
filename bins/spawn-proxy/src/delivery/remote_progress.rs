//! Tracks, through the shared log, the progress of a node that another proxy delivers to.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use update_log::roles::Inspection;

use crate::shared_log::SharedLog;
use crate::upstream::state::NodeState;
use crate::worker::Worker;

/// Interval between two reads of the last error of a queue.
const FETCH_ERROR_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes the node's position and last error, for read routing and the API.
#[derive(Debug)]
pub(super) struct RemoteProgress {
    last_fetch: Instant,
}

impl RemoteProgress {
    pub(super) fn new() -> Self {
        Self { last_fetch: Instant::now() }
    }

    /// Publishes the node's position. Reads nothing from Redis.
    pub(super) fn publish(&self, shared_log: &SharedLog, worker: &Worker, live: &NodeState) {
        let Some(position) = shared_log.log.position(&live.id) else { return };
        let max_lag = worker.shared.config.load().max_lag;
        // The age of writes from before this process started comes from the wall clock, which is not trusted
        // to show that the node is caught up.
        let since = || {
            let wall = position.received_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms));
            let age = wall.and_then(|wall| SystemTime::now().duration_since(wall).ok()).unwrap_or_default();
            let now = Instant::now();
            now.checked_sub(age.max(max_lag + Duration::from_secs(1))).unwrap_or(now)
        };
        let oldest = (!position.caught_up).then(|| position.known_since.unwrap_or_else(since));
        live.set_position(oldest, position.low.0);
        if position.caught_up {
            live.set_queue_error(None);
            live.set_waiting(false);
        }
    }

    /// Reads the last error of the oldest undelivered write, at most once per interval.
    pub(super) async fn fetch_error(&mut self, shared_log: &SharedLog, live: &NodeState) {
        if self.last_fetch.elapsed() < FETCH_ERROR_INTERVAL {
            return;
        }
        self.last_fetch = Instant::now();
        let Some(position) = shared_log.log.position(&live.id).filter(|position| !position.caught_up) else {
            return;
        };
        let check = live.checks().borrow().error.clone();
        let error = match check {
            Some(error) => Some(error),
            None => {
                let Ok(Some(status)) = shared_log.log.status(position.low).await else { return };
                let own = status.nodes.into_iter().find(|(node, ..)| *node == live.id);
                own.and_then(|(_, _, error)| error)
            }
        };
        live.set_waiting(error.is_some());
        live.set_queue_error(error);
    }
}
