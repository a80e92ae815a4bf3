//! What the API and the metrics show.

use common::queue::Sequence;

use crate::engine::state::Segment;
use crate::engine::{UpdateLog, read};
use crate::{Divergence, LogError, LogFuture, LogUsage, WriteFilter, WriteStatus};

impl UpdateLog {
    /// A write's status on each node; `None` if it is not (or no longer) in the log.
    pub fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<WriteStatus>, LogError>> {
        Box::pin(async move { Ok(read::statuses(self.shared.clone(), vec![sequence.0]).await?.pop()) })
    }

    /// The newest writes that match, newest first.
    pub fn list(&self, filter: WriteFilter) -> LogFuture<'_, Result<Vec<WriteStatus>, LogError>> {
        Box::pin(read::list(self.shared.clone(), filter))
    }

    /// The newest writes to which nodes responded differently, by sequence; they outlive their writes.
    pub fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>> {
        let found = self.shared.core().divergences.list();
        Box::pin(std::future::ready(Ok(found)))
    }

    /// Sizes and counters for metrics.
    pub fn usage(&self) -> LogUsage {
        let core = self.shared.core();
        let segments = core.state.segments();
        let segment_bytes: u64 = segments.iter().map(Segment::disk_bytes).sum();

        LogUsage {
            pending_bytes: core.state.pending_bytes(),
            disk_bytes: segment_bytes + core.keys.bytes(),
            segments: segments.len() as u64,
            commits: core.commits,
            appends: core.appends,
            keys: core.keys.len(),
            dead_letters: (core.dead_letters.len() - core.retried.len()) as u64,
            refused: core.refused,
            divergences: core.divergences.count,
        }
    }
}
