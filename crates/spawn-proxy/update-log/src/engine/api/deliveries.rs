//! What a node's deliverer needs: the pending writes, and a record of each attempt.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::watch;

use crate::engine::inbox::Command;
use crate::engine::{UpdateLog, read, redelivery};
use crate::{DeliveryOutcome, FailedAttempt, LogError, LogFuture, PendingWrite, Write, WriteResponse};

impl UpdateLog {
    /// Up to `max` pending writes of `node` from `from` on, in order, each with its progress there. A dead
    /// letter that is being retried shows as [`Dead`](crate::DeliveryState::Dead). If the result is empty, wait for
    /// [`tail`](Self::tail).
    pub fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingWrite>, LogError>> {
        let node = node.clone();
        Box::pin(async move { read::pending(self.shared.clone(), &node, from, max).await })
    }

    /// The sequence that the next append will get; changes whenever readers can see more.
    pub fn tail(&self) -> watch::Receiver<Sequence> {
        self.shared.tail.subscribe()
    }

    /// The first write that [`read`](Self::read) holds back from `node`, because its data is being copied.
    pub fn held_from(&self, node: &NodeId) -> Option<Sequence> {
        let core = self.shared.core();
        core.state.slot(node).and_then(|slot| core.state.held_from(slot)).map(Sequence)
    }

    /// Starts an attempt. False if none is needed: the write was rejected or discarded.
    /// While the attempt is in flight, [`reject`](Self::reject) refuses. Resolves once every
    /// dead letter of the node is durable: no write may overtake one that a crash would make pending again.
    pub fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool> {
        if !self.shared.core().has_unwritten_dead_letter(node) {
            let begun = self.shared.core().begin_attempt(node, sequence.0);
            return Box::pin(std::future::ready(begun));
        }
        let node = node.clone();
        Box::pin(async move {
            redelivery::wait_for_dead_letters(&self.shared, &node).await;
            self.shared.core().begin_attempt(&node, sequence.0)
        })
    }

    /// Ends an attempt that was never sent because no connection could be made. One that was sent is ended by
    /// [`failed`](Self::failed) or [`record_outcome`](Self::record_outcome).
    pub fn end_attempt(&self, node: &NodeId, sequence: Sequence) {
        self.shared.core().end_attempt(node, sequence.0);
    }

    /// Records a failed attempt. Durable when it resolves: an attempt number is never used twice.
    pub fn failed(
        &self,
        node: &NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        let retried = self.shared.core().retried_slot(&node, sequence.0);
        Box::pin(async move {
            match retried {
                Some(slot) => {
                    redelivery::failed(self.shared.clone(), node, (slot, sequence.0), failure).await
                }
                None => self.request(|reply| Command::Failed { node, sequence, failure, reply }).await?,
            }
        })
    }

    /// Records that `node` has finished a write, and reports it to the write's [`Tracker`](crate::Tracker).
    pub fn record_outcome(&self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome) {
        let is_dead_letter = matches!(finished, DeliveryOutcome::Dead { .. });

        let mut core = self.shared.core();
        // A caller that announces its attempts writes their records itself. And if a record is waiting already, it
        // has woken the writer, which will take the later ones along.
        let is_announced = core
            .state
            .slot(node)
            .is_some_and(|slot| core.state.announced.contains(&(slot, write.sequence.0)));
        let will_be_written = is_announced || !core.unwritten_records.is_empty();

        core.record_outcome(node, write, finished);
        let has_file_work = is_dead_letter || !core.obsolete_dead_letters.is_empty();
        drop(core);

        if has_file_work || !will_be_written {
            self.shared.inbox.wake();
        }
    }

    /// Marks a write as rejected on every node that has not finished it. Returns false and changes nothing if
    /// it was delivered to a node or an attempt is in flight.
    pub fn reject(&self, sequence: Sequence, answer: Arc<WriteResponse>) -> LogFuture<'_, bool> {
        self.reject_despite(sequence, answer, Vec::new())
    }
}
