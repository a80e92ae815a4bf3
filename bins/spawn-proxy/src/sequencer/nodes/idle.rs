//! Waits until no write is in flight to a node.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use tokio::sync::oneshot;

use super::{IdleError, Nodes};

/// Maximum number of attempts to run a job whose deliverer ended before it began.
const MAX_JOB_ATTEMPTS: usize = 10;
/// Pause between these attempts.
const JOB_RETRY_DELAY: Duration = Duration::from_millis(50);

impl Nodes {
    /// Runs `work` while no delivery to a node is in flight; its queue is read again afterwards. Waits for
    /// the deliveries in flight, at most ten times `updates.timeout`. Retries if its deliverer is replaced
    /// meanwhile.
    ///
    /// # Errors
    /// [`IdleError`].
    pub async fn run_while_idle<T: Send + 'static>(
        &self,
        id: &NodeId,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, IdleError> {
        // The job that runs takes the work out. If a job is dropped before it runs, the next one finds the
        // work here.
        let work = Arc::new(std::sync::Mutex::new(Some(work)));
        let take = |work: &std::sync::Mutex<Option<_>>| work.lock().ok().and_then(|mut work| work.take());
        for _ in 0..MAX_JOB_ATTEMPTS {
            let Some(jobs) = self.editor.lock().await.tasks.jobs(id) else {
                return Err(IdleError::Inactive);
            };
            let (reply, done) = oneshot::channel();
            let own = work.clone();
            let job = Box::pin(async move {
                if let Some(work) = take(&own) {
                    let _ = reply.send(work.await);
                }
            });
            if jobs.send(job).await.is_ok()
                && let Ok(done) = done.await
            {
                self.publish_queues();
                return Ok(done);
            }
            if work.lock().is_ok_and(|work| work.is_none()) {
                return Err(IdleError::Interrupted);
            }
            tokio::time::sleep(JOB_RETRY_DELAY).await;
        }
        Err(IdleError::Interrupted)
    }

    /// Resolves when a node in maintenance has stopped working on writes, including those that timed out.
    pub async fn quiet(&self, id: &NodeId) {
        if self.run_while_idle(id, async {}).await.is_ok() {
            while self
                .shared
                .table
                .load()
                .get(id)
                .is_some_and(|entry| Arc::strong_count(&entry.node_state.overdue) > 1)
            {
                tokio::time::sleep(JOB_RETRY_DELAY).await;
            }
        }
    }
}
