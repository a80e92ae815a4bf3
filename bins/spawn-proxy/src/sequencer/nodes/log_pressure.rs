//! Frees space in a full log by parking the node that blocks it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use common::node::NodeId;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::Nodes;
use crate::config::WhenFull;
use crate::sequencer::Sequencer;
use crate::upstream::table::NodeEntry;

/// Interval for checking whether there is space again.
const FREE_SPACE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Logs with a smaller limit than this can fill up between two checks.
const SMALL: u64 = 64 << 20;

#[derive(Debug, Clone)]
struct NodeBacklog {
    id: NodeId,
    /// Size of the pending writes.
    bytes: u64,
    /// Age of the oldest one.
    lag: Duration,
    /// Whether the node is healthy, not in maintenance, and accepts writes.
    served: bool,
    /// Whether the node keeps up with the log.
    flows: bool,
    is_out_of_sync: bool,
    /// The target, if this node is the source of a clone. A source gets no writes until the clone ends.
    copied_to: Option<NodeId>,
}

/// A node that accepts writes but blocks the log, with its lag when it was last measured.
#[derive(Debug)]
struct Behind {
    id: NodeId,
    at: Instant,
    lag: Duration,
}

impl Behind {
    /// Whether the node is catching up, after a clone or an outage: its lag is compared every `interval`, and
    /// must fall by at least half of the time that has passed. Pure.
    fn catches_up(&mut self, now: Instant, lag: Duration, interval: Duration) -> bool {
        let passed = now.duration_since(self.at);
        if passed < interval {
            return true;
        }
        let falls = lag.saturating_add(passed / 2) < self.lag;
        (self.at, self.lag) = (now, lag);
        falls
    }
}

/// Finds the node that blocks the log: the lagging node with the largest backlog, provided that another node
/// keeps up and has at most half that backlog. If no node keeps up, a node that lags only because it is the
/// source of a clone. A node that is out of sync goes first, if it has much of the backlog. Pure.
fn find_blocking_node(backlogs: &[NodeBacklog]) -> Option<&NodeBacklog> {
    let mut behind = backlogs.iter().filter(|backlog| !backlog.flows && backlog.bytes > 0);
    let largest = backlogs.iter().map(|backlog| backlog.bytes).max().unwrap_or_default();
    if let Some(useless) =
        behind.clone().find(|backlog| backlog.is_out_of_sync && backlog.bytes > largest / 2)
    {
        return Some(useless);
    }
    match backlogs.iter().filter(|backlog| backlog.flows).map(|backlog| backlog.bytes).min() {
        Some(least) => behind.max_by_key(|backlog| backlog.bytes).filter(|most| least <= most.bytes / 2),
        None => behind.find(|backlog| backlog.served && backlog.copied_to.is_some()),
    }
}

/// Tracks whether the log may be full soon, and lets one request at a time free space.
#[derive(Debug, Default)]
pub struct LogPressure {
    high: AtomicBool,
    /// Locked while space is being freed.
    behind: Mutex<Option<Behind>>,
}

impl LogPressure {
    /// Stores how full the log is.
    pub fn note(&self, pending_bytes: u64, limit: u64) {
        let high = limit <= SMALL || pending_bytes > limit / 2;
        self.high.store(high, Relaxed);
        if !high && let Ok(mut behind) = self.behind.try_lock() {
            // When the log fills up again, the lag is measured afresh.
            *behind = None;
        }
    }

    /// Whether the log may be full soon.
    pub fn is_high(&self) -> bool {
        self.high.load(Relaxed)
    }
}

impl Nodes {
    /// Frees `bytes` of the log, by parking the node that blocks it, or by cancelling the clone that holds
    /// back its writes. Waits for a node that is catching up. False if no node blocks the log, or space is
    /// not free in time.
    pub async fn free_log_space(&self, bytes: u64, limit: u64) -> bool {
        let sequencer = &self.sequencer;
        let config = sequencer.shared.config.load_full();
        let parks = config.writes.when_full == WhenFull::Park;
        // No node is to blame for a write that is larger than the log.
        if bytes > limit {
            return false;
        }
        // One request at a time: the next one may find space already.
        let deadline = Instant::now() + config.timeout;
        let Ok(mut behind) = timeout_at(deadline, self.pressure.behind.lock()).await else { return false };
        let has_space = || sequencer.log.usage().pending_bytes.saturating_add(bytes) <= limit;
        if has_space() {
            return true;
        }
        let backlogs = backlogs(sequencer, config.max_lag);
        let Some(blocking) = find_blocking_node(&backlogs) else { return false };
        let observed = Behind { id: blocking.id.clone(), at: Instant::now(), lag: blocking.lag };
        let catches_up = if let Some(to) = &blocking.copied_to {
            if let Err(error) = self.give_up_clone(to, "the update log was full").await {
                tracing::error!(node = %to, %error, "the log is full because of a clone, and the clone cannot be cancelled");
                return false;
            }
            *behind = Some(observed);
            true
        } else if parks {
            let (now, lag) = (observed.at, observed.lag);
            let known = behind.take().filter(|behind| behind.id == blocking.id).unwrap_or(observed);
            blocking.served && behind.insert(known).catches_up(now, lag, config.timeout)
        } else {
            return false;
        };
        if catches_up {
            let freed = async {
                while !has_space() {
                    tokio::time::sleep(FREE_SPACE_POLL_INTERVAL).await;
                }
            };
            return timeout_at(deadline, freed).await.is_ok();
        }
        match self.park(&blocking.id).await {
            Ok(discarded) => {
                tracing::error!(node = %blocking.id, discarded, bytes = blocking.bytes,
                    "the node's queue filled the log, so the node is parked: it gets neither writes nor \
                     reads until it is synced or its queue is discarded");
                true
            }
            Err(error) => {
                tracing::error!(node = %blocking.id, %error, "the log is full because of the node, and the node cannot be parked");
                false
            }
        }
    }
}

fn backlogs(sequencer: &Sequencer, max_lag: Duration) -> Vec<NodeBacklog> {
    let (table, clones) = (sequencer.shared.table.load(), sequencer.log.clones());
    let active = table.entries().iter().filter(|entry| entry.node.active && !entry.node_state.is_parked());
    let backlog = |entry: &NodeEntry| {
        let node_state = &entry.node_state;
        let clone = clones.iter().find(|clone| clone.from.as_ref() == Some(&entry.node.id));
        let copied_to = clone.map(|clone| clone.to.clone());
        let is_out_of_sync = node_state.role.is_out_of_sync();
        let served =
            !entry.node.maintenance && node_state.is_usable() && !node_state.is_waiting() && !is_out_of_sync;
        let lag = node_state.lag();
        let flows = served && copied_to.is_none() && lag <= max_lag;
        let bytes = sequencer.log.queue(&entry.node.id)?.bytes;
        Some(NodeBacklog { id: entry.node.id.clone(), bytes, lag, served, flows, is_out_of_sync, copied_to })
    };
    active.filter_map(backlog).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blamed_of(backlogs: &[(u64, bool)], copied: Option<u16>) -> Option<u16> {
        let id = |port| NodeId::new("h", port).unwrap();
        let backlog = |(port, &(bytes, flows)): (u16, &(u64, bool))| NodeBacklog {
            is_out_of_sync: false,
            id: id(port),
            bytes,
            lag: Duration::ZERO,
            served: true,
            flows,
            copied_to: copied.filter(|copied| *copied == port).map(|_| id(9)),
        };
        let backlogs: Vec<NodeBacklog> = (1..).zip(backlogs).map(backlog).collect();
        find_blocking_node(&backlogs).map(|backlog| backlog.id.port())
    }

    fn blamed(backlogs: &[(u64, bool)]) -> Option<u16> {
        blamed_of(backlogs, None)
    }

    #[tokio::test]
    async fn a_node_that_catches_up_is_given_time_and_a_slow_one_is_not() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let behind = || Behind { id: NodeId::new("h", 1).unwrap(), at: start, lag: 100 * second };
        let mut quick = behind();
        for (after, lag) in [(5, 100), (10, 80), (20, 60), (30, 40)] {
            assert!(quick.catches_up(start + after * second, lag * second, 10 * second), "after {after} s");
        }
        assert!(!quick.catches_up(start + 40 * second, 38 * second, 10 * second));
        let mut slow = behind();
        assert!(slow.catches_up(start + 9 * second, 109 * second, 10 * second), "it had no time yet");
        assert!(!slow.catches_up(start + 10 * second, 100 * second, 10 * second));
        let mut unknown = Behind { lag: Duration::MAX, ..behind() };
        assert!(!unknown.catches_up(start + 10 * second, Duration::MAX, 10 * second));
    }

    #[test]
    fn only_a_node_that_lags_while_another_keeps_up_is_parked() {
        assert_eq!(blamed(&[(0, true), (100, false), (90, false)]), Some(2));
        assert_eq!(blamed(&[(60, true), (100, false)]), None, "the one that flows has as much to get");
        assert_eq!(blamed(&[(100, true), (100, true)]), None, "a burst");
        assert_eq!(blamed(&[(100, false), (100, false)]), None, "nobody flows");
        assert_eq!(blamed(&[(0, true), (0, false)]), None);
        assert_eq!(blamed(&[]), None);
    }

    #[test]
    fn clone_is_blamed_when_no_queue_flows() {
        assert_eq!(blamed_of(&[(100, false)], Some(1)), Some(1), "the only node");
        assert_eq!(blamed_of(&[(100, false), (90, false)], Some(2)), Some(2));
        assert_eq!(blamed_of(&[(100, true), (10, false)], Some(2)), None, "a burst");
    }
}
