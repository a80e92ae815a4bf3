//! The writes that a node kept refusing.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;

use crate::engine::{UpdateLog, dead_letters, redelivery};
use crate::format::record::DeliveryKey;
use crate::{DeadLetter, LogError, LogFuture, RetryResult, Write};

impl UpdateLog {
    /// The dead letters, by node and sequence, except those being retried.
    pub fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>> {
        let core = self.shared.core();
        let with_current_name = |((slot, _), letter): (&DeliveryKey, &DeadLetter)| DeadLetter {
            node: core.dead_letter_node(*slot, letter).clone(),
            ..letter.clone()
        };

        let not_retried = core.dead_letters.iter().filter(|(key, _)| !core.retried.contains_key(*key));
        let mut letters: Vec<_> = not_retried.map(with_current_name).collect();
        letters.retain(|letter| node.is_none_or(|node| letter.node == *node));
        letters.sort_by(|a, b| (&a.node, a.sequence).cmp(&(&b.node, b.sequence)));
        Box::pin(std::future::ready(Ok(letters)))
    }

    /// The write of one dead letter, with its body; `None` if there is no such dead letter.
    pub fn dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<Option<Arc<Write>>, LogError>> {
        let slot = self.shared.core().dead_letter_slot(node, sequence.0);
        Box::pin(async move {
            let Some(slot) = slot else { return Ok(None) };
            let disk = self.shared.disk.clone();
            let read = threads::blocking(move || dead_letters::read(&*disk, slot, sequence.0)).await;
            read.map(|stored| Some(stored.write)).map_err(dead_letters::log_error)
        })
    }

    /// Makes a dead letter pending again at its old position: [`read`](Self::read) returns it before later
    /// writes, and its attempt numbers continue. It reverts to a dead letter if the retry fails or its queue
    /// is discarded. Refused if a later write overtook it, unless `reorder` is set. Durable when it resolves.
    /// This process must have nothing in flight to the node.
    ///
    /// # Errors
    /// [`LogError::Node`] when the node is not subscribed; [`LogError::Copied`].
    pub fn retry_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> LogFuture<'_, Result<RetryResult, LogError>> {
        Box::pin(redelivery::retry(self.shared.clone(), node.clone(), sequence.0, reorder))
    }

    /// Records that the later, conflicting write `by` is overtaking these dead letters of `node`, which need
    /// not be durable yet. Durable when it resolves.
    pub fn overtake_dead_letters(
        &self,
        node: &NodeId,
        letters: &[Sequence],
        by: Sequence,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let letters = letters.iter().map(|letter| letter.0).collect();
        Box::pin(redelivery::overtake(self.shared.clone(), node.clone(), letters, by))
    }

    /// Deletes a dead letter, including a spooled body; false if there is none.
    pub fn drop_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<bool, LogError>> {
        let slot = self.shared.core().dead_letter_slot(node, sequence.0);
        Box::pin(async move {
            let Some(slot) = slot else { return Ok(false) };
            let shared = self.shared.clone();
            threads::blocking(move || redelivery::drop_dead_letters(&shared, &[(slot, sequence.0)])).await
        })
    }
}
