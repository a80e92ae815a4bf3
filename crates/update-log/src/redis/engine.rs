//! Implements [`UpdateLog`] for Redis.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::watch;

use super::claimed_node::ClaimedNode;
use super::op::{Op, number};
use super::{RedisLog, flag, queries, read, spooled_body};
use crate::roles::{Claims, Clones, DeadLetters, Deliveries, Inspection, Intake, Queues};
use crate::{
    AppendError, Appended, DeadLetter, DeliveryOutcome, Divergence, FailedAttempt, LogError, LogFuture,
    LogUsage, NewWrite, NodeQueue, OngoingClone, PendingWrite, RetryResult, RewindError, Spool,
    UnsubscribeError, UpdateLog, Write, WriteFilter, WriteResponse, WriteStatus,
};

impl UpdateLog for RedisLog {
    fn close(&self) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            let claimed: Vec<NodeId> = self.inner.core().claimed_nodes.keys().cloned().collect();
            let mut outcome = Ok(());
            for node in claimed {
                match self.release(&node).await {
                    Ok(()) | Err(LogError::Stale(_) | LogError::Node(_)) => {}
                    Err(error) => outcome = Err(error),
                }
            }
            self.inner.stop.send_replace(true);
            outcome
        })
    }
}

impl Intake for RedisLog {
    fn append(&self, write: NewWrite) -> LogFuture<'_, Result<Appended, AppendError>> {
        Box::pin(self.append_write(write))
    }

    fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>> {
        Box::pin(spooled_body::RedisSpool::begin(self.inner.clone()))
    }
}

impl Deliveries for RedisLog {
    fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingWrite>, LogError>> {
        let node = node.clone();
        Box::pin(self.reading(move |inner| async move { read::pending(&inner, &node, from, max).await }))
    }

    fn tail(&self) -> watch::Receiver<Sequence> {
        self.inner.tail.subscribe()
    }

    fn held_from(&self, node: &NodeId) -> Option<Sequence> {
        self.inner.core().claimed_nodes.get(node)?.held_from().map(Sequence)
    }

    fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool> {
        let node = node.clone();
        Box::pin(async move { self.begin(&node, sequence.0).await })
    }

    fn end_attempt(&self, node: &NodeId, sequence: Sequence) {
        let is_announced = |claimed_node: &ClaimedNode| claimed_node.is_announced(sequence.0);
        let announced = self.inner.core().claimed_nodes.get(node).is_some_and(is_announced);
        if announced && let Some(claim) = self.held_claim(node, sequence.0) {
            let args = claim.args([number(sequence.0), flag(false)]);
            self.inner.record(Op { kind: "try", args, then: claim.record(0) }, false);
        }
        self.inner.core().attempting.remove(&(node.clone(), sequence.0));
    }

    fn failed(
        &self,
        node: &NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move { self.record_failure(&node, sequence.0, failure).await })
    }

    fn record_outcome(&self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome) {
        let sequence = write.sequence.0;
        let report = match finished {
            DeliveryOutcome::Delivered { attempt, answer, digest, caught_up } => {
                self.finish_delivered(node, write, (attempt, answer, digest, caught_up))
            }
            DeliveryOutcome::Dead { attempts, status, error } => {
                self.finish_dead(node, sequence, (attempts, status, error))
            }
        };
        let mut core = self.inner.core();
        core.attempting.remove(&(node.clone(), sequence));
        let tracker = core.tracker(sequence).or_else(|| write.tracker.clone());
        drop(core);
        if let Some(tracker) = tracker {
            tracker.report(report);
        }
    }

    fn reject(&self, sequence: Sequence, answer: Arc<WriteResponse>) -> LogFuture<'_, bool> {
        Box::pin(self.reject_everywhere(sequence.0, answer))
    }
}

impl Claims for RedisLog {
    fn claim(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move { self.claim_node(&node).await })
    }

    fn release(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move {
            self.flush_records(&node).await?;
            // Drop the claim first: no more results may be recorded under it.
            let Some(claim) = self.held_claim(&node, 0) else { return Ok(()) };
            self.inner.core().claimed_nodes.remove(&node);
            self.run_under_claim(claim, "release", Vec::new()).await?;
            Ok(())
        })
    }

    fn claims(&self) -> watch::Receiver<u64> {
        self.inner.claims.subscribe()
    }

    fn is_claimed(&self, node: &NodeId) -> bool {
        let token = self.inner.lease.token(node);
        self.inner.core().claimed(node, token).is_some()
    }
}

impl Queues for RedisLog {
    fn subscribe(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move {
            self.done(&node, "subscribe", vec![node.as_str().into()]).await?;
            self.inner.core().nodes.entry(node).or_default();
            Ok(())
        })
    }

    fn unsubscribe(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>> {
        let node = node.clone();
        Box::pin(async move {
            let args = vec![node.as_str().into(), flag(discard)];
            let fields = self.done(&node, "unsubscribe", args).await?;
            let count = fields.get(1).and_then(|text| text.parse().ok()).unwrap_or(0);
            if fields[0] == "pending" {
                return Err(UnsubscribeError::Pending(count));
            }
            let mut core = self.inner.core();
            core.nodes.remove(&node);
            core.claimed_nodes.remove(&node);
            Ok(count)
        })
    }

    fn rename(&self, old: &NodeId, new: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let (old, new) = (old.clone(), new.clone());
        Box::pin(async move {
            self.done(&old, "rename", vec![old.as_str().into(), new.as_str().into()]).await?;
            let mut core = self.inner.core();
            core.claimed_nodes.remove(&old);
            if let Some(row) = core.nodes.remove(&old) {
                core.nodes.insert(new, row);
            }
            Ok(())
        })
    }

    fn discard(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move {
            let (mut discarded, mut before) = (0, 0u64);
            loop {
                let fields = self.done(&node, "discard", vec![node.as_str().into(), number(before)]).await?;
                let number = |index: usize| fields.get(index).and_then(|text| text.parse::<u64>().ok());
                discarded += number(1).unwrap_or(0);
                before = number(2).unwrap_or(0);
                if before == 0 {
                    break;
                }
            }
            if let Some(row) = self.inner.core().nodes.get_mut(&node) {
                row.parked = false;
            }
            self.reload_claim(&node).await;
            Ok(discarded)
        })
    }

    fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>> {
        let node = node.clone();
        Box::pin(async move { self.rewind_to(&node, from).await })
    }

    fn park(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move {
            let (mut dropped, mut begun) = (0, false);
            loop {
                let args = vec![node.as_str().into(), flag(begun)];
                let fields = self.done(&node, "park", args).await?;
                dropped += fields.get(1).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
                if fields.get(2).is_none_or(|more| more != "1") {
                    break;
                }
                begun = true;
            }
            if let Some(row) = self.inner.core().nodes.get_mut(&node) {
                row.parked = true;
            }
            self.reload_claim(&node).await;
            // The caller wants to know how much space that has freed.
            self.refresh().await;
            Ok(dropped)
        })
    }

    fn is_parked(&self, node: &NodeId) -> bool {
        self.inner.core().nodes.get(node).is_some_and(|row| row.parked)
    }

    fn nodes(&self) -> Vec<NodeId> {
        let core = self.inner.core();
        core.nodes.iter().filter(|(_, row)| row.cloning.is_none()).map(|(node, _)| node.clone()).collect()
    }

    fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        let token = self.inner.lease.token(node);
        self.inner.core().queue(node, token)
    }

    fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool {
        let token = self.inner.lease.token(node);
        self.inner.core().has_applied(node, token, sequence)
    }
}

impl Clones for RedisLog {
    fn begin_clone(&self, from: &NodeId, to: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let (from, to) = (from.clone(), to.clone());
        Box::pin(async move { self.begin_clone_of(&from, &to).await })
    }

    fn finish_clone(&self, to: &NodeId) -> LogFuture<'_, Result<bool, LogError>> {
        let to = to.clone();
        Box::pin(async move {
            let fields = self.done(&to, "cloned", vec![to.as_str().into()]).await?;
            self.refresh().await;
            Ok(fields[0] == "ok")
        })
    }

    fn clones(&self) -> Vec<OngoingClone> {
        let core = self.inner.core();
        let clones = core.nodes.values().filter_map(|row| row.cloning.clone());
        clones
            .map(|(one, read_at)| OngoingClone { elapsed: one.elapsed + read_at.elapsed(), ..one })
            .collect()
    }
}

impl DeadLetters for RedisLog {
    fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>> {
        let node = node.cloned();
        Box::pin(self.reading(move |inner| async move {
            let letters = queries::letters(&inner, node.as_ref()).await?;
            Ok(letters.into_iter().map(|(_, letter)| letter).collect())
        }))
    }

    fn dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<Option<Arc<Write>>, LogError>> {
        let node = node.clone();
        Box::pin(self.reading(move |inner| async move { queries::letter(&inner, &node, sequence).await }))
    }

    fn retry_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> LogFuture<'_, Result<RetryResult, LogError>> {
        let node = node.clone();
        Box::pin(async move { self.request_dead_letter_retry(&node, sequence, reorder).await })
    }

    fn overtake_dead_letters(
        &self,
        node: &NodeId,
        letters: &[Sequence],
        by: Sequence,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let (node, by) = (node.clone(), number(by.0));
        let letters: Vec<String> = letters.iter().map(ToString::to_string).collect();
        Box::pin(async move {
            self.wait_for_dead_letters(&node).await;
            let Some(claim) = self.held_claim(&node, 0) else { return Err(LogError::Stale(node)) };
            self.run_under_claim(claim, "overtake", vec![by, letters.join(",").into_bytes()]).await?;
            Ok(())
        })
    }

    fn drop_dead_letter(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, Result<bool, LogError>> {
        let node = node.clone();
        Box::pin(async move {
            let named = node.clone();
            let letters =
                self.reading(move |inner| async move { queries::letters(&inner, Some(&named)).await });
            let found = letters.await?.into_iter().find(|(_, letter)| letter.sequence == sequence);
            let Some((field, _)) = found else { return Ok(false) };
            let args = vec![field.into_bytes(), node.as_str().into()];
            Ok(self.done(&node, "drop_letter", args).await?[0] == "ok")
        })
    }
}

impl Inspection for RedisLog {
    fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<WriteStatus>, LogError>> {
        Box::pin(self.reading(move |inner| async move { queries::status(&inner, sequence).await }))
    }

    fn list(&self, filter: WriteFilter) -> LogFuture<'_, Result<Vec<WriteStatus>, LogError>> {
        Box::pin(self.reading(move |inner| async move { queries::list(&inner, &filter).await }))
    }

    fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>> {
        Box::pin(self.reading(move |inner| async move { queries::divergences(&inner).await }))
    }

    fn usage(&self) -> LogUsage {
        self.inner.core().usage
    }
}
