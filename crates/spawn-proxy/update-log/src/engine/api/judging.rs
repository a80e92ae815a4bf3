//! What the proxy needs to judge nodes: attempts in doubt, evidence, references and notes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use translate::{Pairs, note};

use crate::engine::UpdateLog;
use crate::engine::inbox::Command;
use crate::engine::notes::NodeNotes;
use crate::format::record::{NoteChange, Record};
use crate::{DeliveryState, Evidence, LogError, LogFuture, NodeOutcome, WriteResponse};

impl UpdateLog {
    /// Writes the queued records on the caller's thread, because going through the writer's would make every
    /// delivery wait for the sync of other writes. False if it has to be the writer after all.
    fn write_on_this_thread(&self) -> bool {
        !self.shared.writer_is_busy.load(Relaxed)
            && self.writer.lock().is_ok_and(|mut writer| writer.write_without_sync())
    }
}

/// Records take effect at once, are stored in the order in which they were made, and survive a kill of the
/// process once [`write_records`](Self::write_records) has resolved.
impl UpdateLog {
    /// Records that an attempt is about to be sent. If its result is never recorded, the write is
    /// [in doubt](Evidence::in_doubt) there. Call [`write_records`](Self::write_records) before sending it, and
    /// after recording its result.
    pub fn announce_attempt(&self, node: &NodeId, sequence: Sequence) {
        let mut core = self.shared.core();
        if let Some(slot) = core.state.slot(node) {
            core.queue_record(Record::Sending { slot, sequence: sequence.0, sent: true });
        }
    }

    /// Writes all records so far, as a rule without a sync and without waiting.
    pub fn write_records(&self) -> LogFuture<'_, Result<(), LogError>> {
        if self.write_on_this_thread() {
            // On a disk they now survive a kill. In Redis that takes a commit, which is asked for here.
            let committed = self.shared.disk.outlives_process();
            return Box::pin(async move {
                if let Some(committed) = committed {
                    committed.await;
                }
                Ok(())
            });
        }

        // The caller need not wait, and the writer still gets to them.
        self.shared.inbox.wake();
        self.sync_records()
    }

    /// Makes all records so far durable.
    pub fn sync_records(&self) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            let flushed = self.request(|reply| Command::Flush { reply }).await;

            // Also after an error, which callers take for a full disk and go on: a deposed leader must not.
            if let Some(committed) = self.shared.disk.outlives_process() {
                committed.await;
            }
            flushed?
        })
    }

    /// Calls `each` for every subscribed node that a write is for. It must not call the log.
    pub fn outcomes(&self, sequence: Sequence, each: &mut dyn FnMut(NodeOutcome<'_>)) {
        let core = self.shared.core();
        for (slot, mut progress) in core.state.nodes_of(sequence.0) {
            // A name may have had earlier subscriptions.
            let Some(node) = core.state.node(slot).filter(|node| node.is_subscribed()) else {
                continue;
            };

            if core.pending_dead_letters.contains_key(&(slot, sequence.0)) {
                progress.state = DeliveryState::Dead;
            }
            let in_flight = core.in_flight.contains(&(slot, sequence.0));
            each(NodeOutcome { node: &node.name, progress, in_flight });
        }
    }

    /// Replaces the evidence of a write on a node.
    pub fn set_evidence(&self, node: &NodeId, sequence: Sequence, evidence: Evidence) {
        let mut core = self.shared.core();
        if let Some(slot) = core.state.slot(node) {
            core.queue_record(Record::Evidence { slot, sequence: sequence.0, evidence });
        }
    }

    /// The writes of a node that are pending and in doubt, or [open](Evidence::open), in order.
    pub fn unjudged(&self, node: &NodeId) -> Vec<Sequence> {
        let core = self.shared.core();
        core.state.slot(node).map(|slot| core.state.unjudged(slot)).unwrap_or_default()
    }

    /// Takes a node's pending writes before `end` for delivered, because the store has lost the records of that.
    /// Returns their number. Only while no attempt is in flight.
    pub fn assume_delivered(&self, node: &NodeId, end: Sequence) -> usize {
        let mut core = self.shared.core();
        let Some(slot) = core.state.slot(node) else { return 0 };
        let mut pending = core.state.all_pending(slot);
        pending.retain(|sequence| *sequence < end.0);

        for &sequence in &pending {
            // Ends any doubt about it.
            core.queue_record(Record::Evidence { slot, sequence, evidence: Evidence::default() });
            core.queue_record(Record::Finished {
                slot,
                sequence,
                state: DeliveryState::Delivered,
                attempts: 1,
                status: 0,
                digest: 0,
                error: String::new(),
            });
        }

        core.clean_up_completed();
        pending.len()
    }

    /// As [`reject`](Self::reject), whatever these nodes have done or are doing with the write.
    pub fn reject_despite(
        &self,
        sequence: Sequence,
        answer: Arc<WriteResponse>,
        nodes: Vec<NodeId>,
    ) -> LogFuture<'_, bool> {
        Box::pin(async move {
            let Some(rejection) = self.shared.core().reject(sequence.0, answer.status.as_u16(), &nodes)
            else {
                return false;
            };

            // Report it only once it is durable: a crash would make the write pending again. If the disk
            // fails, it is written as soon as possible and a waiting client gets 202.
            if self.sync_records().await.is_ok() {
                self.shared.core().rejected(rejection, &answer);
            }
            true
        })
    }

    /// Keeps what other nodes need of the response to a write, as long as the log keeps the write.
    pub fn set_reference(&self, sequence: Sequence, bytes: Bytes) {
        self.shared.core().queue_record(Record::Reference { sequence: sequence.0, bytes });
    }

    /// What [`set_reference`](Self::set_reference) kept.
    pub fn reference(&self, sequence: Sequence) -> Option<Bytes> {
        self.shared.core().state.references.get(&sequence.0).cloned()
    }

    /// Sets or removes a note of a node. Notes follow a rename, and are replaced by those of the source when a clone
    /// finishes. They outlast the queue: see [`absent_nodes`](Self::absent_nodes).
    pub fn set_note(&self, node: &NodeId, key: Bytes, value: Option<Bytes>) {
        let mut core = self.shared.core();
        let Some(slot) = core.state.slot(node) else { return };
        core.change_notes(slot, NoteChange::of(key, value));
    }

    /// One note of a node, other than the pair of an id.
    pub fn note(&self, node: &NodeId, key: &[u8]) -> Option<Bytes> {
        let core = self.shared.core();
        core.notes.get(core.notes_slot(node)?, key).map(Bytes::copy_from_slice)
    }

    /// The pairs among a node's notes: its translation table.
    pub fn pairs(&self, node: &NodeId) -> Pairs {
        let NodeNotes { ids, others, .. } = self.copy_of_notes(node);
        Pairs { ids, others: others.iter().filter_map(|(key, value)| note::decode(key, value)).collect() }
    }

    /// The number of a node's pairs.
    pub fn count_pairs(&self, node: &NodeId) -> usize {
        let notes = self.copy_of_notes(node);
        notes.ids.len() as usize + notes.others.iter().filter(is_pair).count()
    }

    /// Whether a node has any pair.
    pub fn has_pairs(&self, node: &NodeId) -> bool {
        let core = self.shared.core();
        let notes = core.notes_slot(node).and_then(|slot| core.notes.of(slot));
        notes.is_some_and(|notes| !notes.ids.is_empty() || notes.others.iter().any(|note| is_pair(&note)))
    }

    /// A cheap copy, so that millions of notes can be read without the lock.
    pub(in crate::engine) fn copy_of_notes(&self, node: &NodeId) -> NodeNotes {
        let core = self.shared.core();
        core.notes_slot(node).and_then(|slot| core.notes.of(slot)).cloned().unwrap_or_default()
    }
}

fn is_pair((key, _): &(&[u8], &[u8])) -> bool {
    key.starts_with(note::KEY_PREFIX)
}
