//! Limits how many reads are compared between nodes at once, and stores the read divergences found.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use common::node::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of comparisons at once. Further ones are skipped.
const MAX_RUNNING: usize = 16;
/// Maximum number of divergences kept.
const MAX_KEPT: usize = 100;

/// The parts of an answer that are compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The status.
    pub status: u16,
    /// The length of the body.
    pub bytes: u64,
    /// SHA-256 of the body, in hex.
    pub sha256: String,
    /// The configured headers that the answer has.
    pub headers: Vec<(String, String)>,
}

/// A read that nodes answered differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadDivergence {
    /// Its method.
    pub method: String,
    /// Its target.
    pub path: String,
    /// Number of times that it was found.
    pub times: u64,
    /// The last time that it was found.
    pub last: SystemTime,
    /// The answers of the nodes at that time.
    pub answers: Vec<(NodeId, Summary)>,
}

/// The state that all comparisons share.
#[derive(Debug)]
pub struct Comparisons {
    running: Arc<Semaphore>,
    found: Mutex<VecDeque<Arc<ReadDivergence>>>,
}

impl Default for Comparisons {
    fn default() -> Self {
        Self { running: Arc::new(Semaphore::new(MAX_RUNNING)), found: Mutex::default() }
    }
}

impl Comparisons {
    /// The permit for a comparison; `None` if too many are running.
    pub fn begin(&self) -> Option<OwnedSemaphorePermit> {
        self.running.clone().try_acquire_owned().ok()
    }

    /// The stored divergences, oldest first.
    pub fn found(&self) -> Vec<Arc<ReadDivergence>> {
        self.lock().iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<ReadDivergence>>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a divergence, replacing an earlier one for the same request. Logs it the first time.
    pub fn add(&self, method: &str, path: &str, answers: Vec<(NodeId, Summary)>) {
        let mut found = self.lock();
        let same = found.iter().position(|known| known.method == method && known.path == path);
        let times = same.and_then(|place| found.remove(place)).map_or(0, |known| known.times);
        if times == 0 {
            let nodes: Vec<&str> = answers.iter().map(|(node, _)| node.as_str()).collect();
            tracing::warn!(
                nodes = nodes.join(" "),
                method,
                target = common::mask_target(path),
                "nodes responded differently to this read"
            );
        }
        while found.len() >= MAX_KEPT {
            found.pop_front();
        }
        let (method, path) = (method.to_owned(), path.to_owned());
        found.push_back(Arc::new(ReadDivergence {
            method,
            path,
            times: times + 1,
            last: SystemTime::now(),
            answers,
        }));
    }

    /// Removes the divergence for a request that all nodes now answer alike.
    pub fn remove(&self, method: &str, path: &str) {
        self.lock().retain(|known| known.method != method || known.path != path);
    }
}
