//! Keeps the writes of two nodes back while one's data is copied to the other.

use common::node::NodeId;

use crate::engine::inbox::Command;
use crate::engine::{UpdateLog, clone};
use crate::{LogError, LogFuture, OngoingClone};

impl UpdateLog {
    /// Subscribes `to` as a clone of `from`, whose data the caller then copies. `to` gets all later writes.
    /// These are held back from `from` until [`finish_clone`](Self::finish_clone), or until
    /// [`unsubscribe`](Self::unsubscribe) of `to` cancels the clone. Durable when it resolves. This process
    /// must have nothing in flight to `from`.
    ///
    /// # Errors
    /// [`LogError::Node`] when `from` is not subscribed, parked or part of another clone, or `to` is
    /// subscribed already.
    pub fn begin_clone(&self, from: &NodeId, to: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let from = from.clone();
        let to = to.clone();
        Box::pin(async move { self.request(|reply| Command::BeginClone { from, to, reply }).await? })
    }

    /// Ends a clone once the data is copied: both nodes resume, and the dead letters of `from` replace those
    /// of `to`. Durable when it resolves. Returns false and changes nothing if `from` lacks writes that the
    /// copy should include, or got later ones.
    ///
    /// # Errors
    /// [`LogError::Node`] when `to` is not being cloned.
    pub fn finish_clone(&self, to: &NodeId) -> LogFuture<'_, Result<bool, LogError>> {
        let to = to.clone();
        Box::pin(async move {
            let letters = clone::copy_dead_letters(self.shared.clone(), to.clone()).await?;
            self.request(|reply| Command::FinishClone { to, letters, reply }).await?
        })
    }

    /// The clones in progress.
    pub fn clones(&self) -> Vec<OngoingClone> {
        self.shared.core().clones(self.clock.now_ms())
    }
}
