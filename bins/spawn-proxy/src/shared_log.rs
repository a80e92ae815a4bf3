//! Delivery leases: decides which of the proxies that share a log delivers to which node.
//!
//! Each active node has a lease, in the Redis that keeps the log. Every proxy contends for all leases. The
//! holder of a lease delivers to that node; the other proxies read the node's position from the log.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use common::node::NodeId;
use gone::keeper::Turn;
use gone::lease::Timing;
use gone::lock::{Lock, RedisLock, RedisUrl};
use gone::{Handle, Keeper, KeeperError, Options};
use sha2::{Digest, Sha256};
use tokio::runtime;
use update_log::{Lease, RedisLog};

/// Maximum length of the name of a lease.
const LONGEST_NAME: usize = 200;

/// A log that several proxies share, and the leases on its nodes.
pub struct SharedLog {
    /// The log, for the functions that only the log in Redis has.
    pub log: Arc<RedisLog>,
    pub(crate) leases: Arc<Leases>,
    lock: Arc<dyn Lock>,
    timing: Timing,
    /// The log's name.
    name: String,
    /// The runtime that renews leases. Busy workers must not delay that.
    control: runtime::Handle,
}

impl SharedLog {
    /// For a log in the Redis at `url`. Must be called within the runtime that renews the leases.
    ///
    /// # Errors
    /// If a certificate that `url` names cannot be used.
    pub fn new(
        log: Arc<RedisLog>,
        leases: Arc<Leases>,
        url: RedisUrl,
        name: String,
        takeover: Duration,
    ) -> anyhow::Result<Self> {
        let lock = Arc::new(RedisLock::new(url).context("cannot set up the leases of the update log")?);
        let control = runtime::Handle::current();
        Ok(Self { log, leases, lock, timing: timing(takeover), name, control })
    }

    /// Whether this proxy may deliver to a node now.
    pub fn delivers(&self, node: &NodeId) -> bool {
        self.leases.token(node).is_some()
    }

    /// Starts contending for a node's lease.
    ///
    /// # Errors
    /// If there is no file descriptor left for a timer.
    pub(crate) fn contend(&self, node: &NodeId) -> Result<Handle, KeeperError> {
        // A lease that is missing in Redis had no holder: leases are lost only together with the log.
        let options = Options { timing: self.timing, fresh: true, ..Options::default() };
        let renewer = Keeper::new(self.lock.clone(), &lease_name(&self.name, node), options)?;
        let _inside = self.control.enter();
        renewer.start()
    }
}

/// The timing of the leases: after a proxy has died, another one takes its leases within `takeover`.
fn timing(takeover: Duration) -> Timing {
    let millis = u64::try_from(takeover.as_millis()).unwrap_or(u64::MAX);
    // The last fifth is for noticing the loss, claiming the node, and reading its queue.
    Timing::of(Duration::from_millis((millis / 5).saturating_mul(4)))
}

fn lease_name(log: &str, node: &NodeId) -> String {
    let name = format!("{log}/{node}");
    if name.len() <= LONGEST_NAME {
        return name;
    }
    let digest = Sha256::digest(node.as_str().as_bytes());
    let hex: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{log}/{hex}")
}

/// The leases that this proxy holds.
#[derive(Debug, Default)]
pub struct Leases(Mutex<HashMap<NodeId, Turn>>);

impl Leases {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, Turn>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lease for Leases {
    fn token(&self, node: &NodeId) -> Option<u64> {
        self.lock().get(node).filter(|session| session.is_held()).map(|session| session.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_a_lease_are_safe_and_within_the_takeover() {
        for seconds in [2, 3, 5, 60, 3600] {
            let timing = timing(Duration::from_secs(seconds));
            assert_eq!(timing.problems(), [], "{seconds}s");
            assert!(timing.expiry < Duration::from_secs(seconds));
        }
    }

    #[test]
    fn every_node_has_a_lease_of_its_own_however_long_its_name() {
        let node = |host: &str| NodeId::new(host, 80).unwrap();
        assert_eq!(lease_name("spawn", &node("h")), "spawn/h:80");
        let label = "a".repeat(60);
        let long = format!("{label}.{label}.{label}");
        let (one, other) =
            (lease_name("spawn", &node(&format!("{long}.b"))), lease_name(&"n".repeat(100), &node(&long)));
        assert!(one.len() <= LONGEST_NAME && other.len() <= LONGEST_NAME && one != other);
    }
}
