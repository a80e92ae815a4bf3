//! The requests that share one frame: which of them are admitted, their records, and their replies.
//!
//! A batch is built under the core's lock, written without it, and then committed or refused as a whole. **Its
//! writes enter the state only in [`Batch::commit`].** So a refused write is in no queue, and the next one gets its
//! sequence. Until then the batch itself has to count its writes, bytes and keys.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use common::node::NodeId;
use common::queue::Sequence;

use super::core::{Core, RepeatResult, clip};
use super::frame::{self, FRAME_HEADER};
use super::inbox::{AppendOutcome, Command, Reply};
use super::keys::{Key, KeyLookup};
use super::shared::Shared;
use crate::format::encode;
use crate::format::record::{Append, KeyDigests, Record, Slot, SpoolRef};
use crate::{AppendError, Digest, FailedAttempt, LogError, NewWrite, Tracker, Unanswered, Write, WriteBody};

type AppendReply = Reply<Result<AppendOutcome, AppendError>>;
type DoneReply = Reply<Result<(), LogError>>;

/// Where and when a frame was written.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FramePosition {
    /// Where its payload begins in the segment.
    pub(crate) payload_at: u64,
    pub(crate) at_ms: u64,
}

/// A write that was admitted to the batch.
struct NewAppend {
    write: Arc<Write>,
    tracker: Arc<Tracker>,
    append: Append,
    /// Where its record begins in the frame.
    offset_in_frame: usize,
    reply: AppendReply,
    duplicates: Vec<Duplicate>,
}

/// A request with the key of an earlier write in the same batch. It can be told only once that write is durable.
struct Duplicate {
    has_same_body: bool,
    reply: AppendReply,
}

/// A failed attempt whose deliverer waits until it is durable.
struct NewFailure {
    slot: Slot,
    sequence: u64,
    failure: FailedAttempt,
    reply: DoneReply,
}

/// A frame being built.
pub(crate) struct Batch {
    frame: Vec<u8>,
    /// The records at the start of the frame, which the core has applied already.
    applied_records: Vec<Record>,
    appends: Vec<NewAppend>,
    failures: Vec<NewFailure>,
    flushes: Vec<DoneReply>,

    /// The index in `appends` of each write with a key, by the key's scope.
    by_scope: HashMap<Digest, usize>,
    /// Writes that no node applied, and that a new write with the same key replaces.
    replaced: Vec<u64>,
    /// The size of `appends`.
    bytes: u64,
    /// The nodes whose responses clients wait for. They cannot change within a batch.
    responding_nodes: Option<Arc<[NodeId]>>,
    /// The writes that were unanswered at the first append, and all of this batch.
    unanswered: Option<Unanswered>,
    /// The disk is nearly full: appends are refused.
    is_disk_short: bool,
}

impl Batch {
    /// A batch that begins with records that the core has applied already.
    pub(crate) fn new(applied_records: Vec<Record>, is_disk_short: bool) -> Self {
        Self {
            frame: frame::of(&applied_records),
            applied_records,
            appends: Vec::new(),
            failures: Vec::new(),
            flushes: Vec::new(),
            by_scope: HashMap::new(),
            replaced: Vec::new(),
            bytes: 0,
            responding_nodes: None,
            unanswered: None,
            is_disk_short,
        }
    }

    /// Whether there is nothing to write.
    pub(crate) fn is_empty(&self) -> bool {
        self.frame.len() == FRAME_HEADER
    }

    /// Whether a caller waits for it to be durable.
    pub(crate) fn needs_sync(&self) -> bool {
        !self.appends.is_empty() || !self.failures.is_empty() || !self.flushes.is_empty()
    }

    pub(crate) fn frame(&mut self) -> &mut [u8] {
        &mut self.frame
    }

    /// The records that it began with, which the writer keeps until they are durable.
    pub(crate) fn take_applied_records(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.applied_records)
    }

    pub(crate) fn spooled_bodies(&self) -> Vec<WriteBody> {
        let bodies = self.appends.iter().map(|new| &new.write.body);
        bodies.filter(|body| matches!(body, WriteBody::Spooled(_))).cloned().collect()
    }

    /// Adds a request's records to the batch, or replies at once.
    pub(crate) fn add(&mut self, core: &mut Core, shared: &Shared, command: Command, now_ms: u64) {
        match command {
            Command::Append { write, encoded, reply } => {
                // A repeated request needs no space, so it gets its reply even if the log is full.
                let Some(reply) = self.handle_known_key(core, &write, now_ms, reply) else { return };
                match self.admit(core, shared, &write, &encoded, now_ms) {
                    Ok(nodes) => self.add_write(core, nodes, write, encoded, reply),
                    Err(error) => {
                        core.refused += 1;
                        let _ = reply.send(Err(error));
                    }
                }
            }
            Command::Failed { node, sequence, failure, reply } => {
                self.add_failure(core, &node, sequence.0, failure, reply);
            }
            Command::Flush { reply } => self.flushes.push(reply),
            // These run alone, and never get here.
            Command::Subscribe { .. }
            | Command::Unsubscribe { .. }
            | Command::Rename { .. }
            | Command::Forget { .. }
            | Command::StopAwaiting { .. }
            | Command::Discard { .. }
            | Command::Rewind { .. }
            | Command::Park { .. }
            | Command::BeginClone { .. }
            | Command::FinishClone { .. }
            | Command::Close { .. } => {}
        }
    }

    /// Takes care of a request whose key is known to the log or to this batch. Otherwise gives the reply channel back.
    fn handle_known_key(
        &mut self,
        core: &mut Core,
        write: &NewWrite,
        now_ms: u64,
        reply: AppendReply,
    ) -> Option<AppendReply> {
        let Some(key) = &write.key else { return Some(reply) };

        if let Some(original) = self.by_scope.get(&key.scope).and_then(|index| self.appends.get_mut(*index)) {
            let has_same_body = original.write.key.is_some_and(|first| first.body == key.body);
            original.duplicates.push(Duplicate { has_same_body, reply });
            return None;
        }

        let outcome = match core.keys.find(key, now_ms, |sequence| core.state.is_open(sequence)) {
            KeyLookup::Nothing => return Some(reply),
            KeyLookup::Other(sequence) => AppendOutcome::KeyReused { sequence: Sequence(sequence) },
            KeyLookup::Same(sequence) => {
                let RepeatResult { response, tracker } = core.result_for_repeat(sequence);
                AppendOutcome::Known { sequence: Sequence(sequence), response, tracker }
            }
        };
        let _ = reply.send(Ok(outcome));
        None
    }

    /// Checks a new write against every limit. Returns the nodes whose responses its client waits for.
    fn admit(
        &mut self,
        core: &mut Core,
        shared: &Shared,
        write: &NewWrite,
        encoded: &[u8],
        now_ms: u64,
    ) -> Result<Arc<[NodeId]>, AppendError> {
        let nodes = self.responding_nodes.get_or_insert_with(|| responding_nodes(core)).clone();
        if nodes.is_empty() {
            return Err(AppendError::NoNodes);
        }
        if self.is_disk_short {
            return Err(shared.disk_full_error());
        }

        let spooled_len = if let WriteBody::Spooled(spooled) = &write.body { spooled.len } else { 0 };
        let pending_bytes = core.state.pending_bytes() + self.bytes;
        let with_this_write = pending_bytes.saturating_add(spooled_len).saturating_add(encoded.len() as u64);
        if with_this_write > shared.max_pending_bytes {
            return Err(AppendError::Full { pending_bytes, limit: shared.max_pending_bytes });
        }

        if write.key.is_some() && self.has_reached_key_limit(core, shared) {
            // Keys may have expired since the last maintenance.
            core.keys.expire(now_ms, |sequence| core.state.is_open(sequence));
            if self.has_reached_key_limit(core, shared) {
                return Err(AppendError::TooManyKeys { limit: shared.max_keys });
            }
        }
        Ok(nodes)
    }

    fn has_reached_key_limit(&self, core: &Core, shared: &Shared) -> bool {
        core.keys.len() + self.by_scope.len() as u64 >= shared.max_keys
    }

    /// Gives an admitted write its sequence, and adds its record.
    fn add_write(
        &mut self,
        core: &mut Core,
        nodes: Arc<[NodeId]>,
        write: NewWrite,
        mut encoded: Vec<u8>,
        reply: AppendReply,
    ) {
        self.reject_replaced_write(core, &write);

        let sequence = core.state.next() + self.appends.len() as u64;
        let offset_in_frame = self.frame.len();
        encode::set_sequence(&mut encoded, sequence);
        self.frame.extend_from_slice(&encoded);

        let unanswered = self.unanswered.get_or_insert_with(|| core.unanswered.snapshot(sequence)).clone();
        if !unanswered.is_empty_before(sequence) {
            encode::encode_unanswered(&mut self.frame, &unanswered, sequence);
        }

        let append = append_of(&write, sequence, (self.frame.len() - offset_in_frame) as u32);
        self.bytes += append.size();
        if let Some(key) = &write.key {
            self.by_scope.insert(key.scope, self.appends.len());
        }

        let tracker = Arc::new(Tracker::new(nodes));
        let write = Arc::new(Write {
            sequence: Sequence(sequence),
            id: write.id,
            key: write.key,
            received_ms: write.received_ms,
            method: write.method,
            target: write.target,
            headers: write.headers,
            body: write.body,
            unanswered,
            appended: Some(Instant::now()),
            tracker: Some(tracker.clone()),
        });
        self.appends.push(NewAppend {
            write,
            tracker,
            append,
            offset_in_frame,
            reply,
            duplicates: Vec::new(),
        });
    }

    /// A key makes a new write if no node applied its earlier one. That one is rejected in the same frame, or a
    /// rewind would send it again, and both would be applied.
    fn reject_replaced_write(&mut self, core: &Core, write: &NewWrite) {
        if let Some(replaced) = write.key.as_ref().and_then(|key| core.keys.void(&key.scope)) {
            encode::encode(&mut self.frame, &Record::Rejected { sequence: replaced, status: 0 });
            self.replaced.push(replaced);
        }
    }

    fn add_failure(
        &mut self,
        core: &Core,
        node: &NodeId,
        sequence: u64,
        mut failure: FailedAttempt,
        reply: DoneReply,
    ) {
        let Some(slot) = core.state.slot(node) else {
            let _ = reply.send(Err(LogError::Node(node.clone())));
            return;
        };
        failure.error = clip(failure.error);

        // The write may have been discarded or rejected during the attempt.
        if core.state.is_pending(slot, sequence) {
            let FailedAttempt { attempt, failures, status, error, .. } = failure.clone();
            let record = Record::Failed { slot, sequence, attempts: attempt, failures, status, error };
            encode::encode(&mut self.frame, &record);
        }
        self.failures.push(NewFailure { slot, sequence, failure, reply });
    }

    /// Called once the batch is written, and synced if it needs that. Applies it to memory, then wakes the readers,
    /// then replies. So a caller that has its reply finds its write in the log.
    pub(crate) fn commit(self, shared: &Shared, position: FramePosition, segment_len: Option<u64>) {
        let mut core = shared.core();
        self.apply(&mut core, position);
        if let Some(len) = segment_len {
            core.state.set_last_segment_len(len);
        }
        let tail = Sequence(core.state.next());
        drop(core);

        if !self.appends.is_empty() {
            shared.tail.send_replace(tail);
        }

        for new in self.appends {
            new.acknowledge();
        }
        for reply in self.failures.into_iter().map(|failed| failed.reply).chain(self.flushes) {
            let _ = reply.send(Ok(()));
        }
    }

    fn apply(&self, core: &mut Core, position: FramePosition) {
        for replaced in &self.replaced {
            core.state.reject(*replaced, 0);
        }

        for new in &self.appends {
            new.apply(core, position);
        }
        core.appends += self.appends.len() as u64;

        for failed in &self.failures {
            core.failed(failed.slot, failed.sequence, failed.failure.clone());
        }
    }

    /// The write or the sync failed: refuses every request in the batch.
    pub(crate) fn refuse(self, shared: &Shared, error: &LogError) {
        let mut core = shared.core();
        core.refused += self.appends.len() as u64;
        // These attempts are over, although their failures are not recorded.
        for failed in &self.failures {
            core.in_flight.remove(&(failed.slot, failed.sequence));
        }
        drop(core);

        for NewAppend { reply, duplicates, .. } in self.appends {
            for reply in duplicates.into_iter().map(|duplicate| duplicate.reply).chain([reply]) {
                let _ = reply.send(Err(AppendError::Log(error.clone())));
            }
        }
        for reply in self.failures.into_iter().map(|failed| failed.reply).chain(self.flushes) {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

impl NewAppend {
    /// Puts the durable write into the queues and indexes.
    fn apply(&self, core: &mut Core, position: FramePosition) {
        let sequence = self.append.sequence;
        let offset = position.payload_at as usize + self.offset_in_frame - FRAME_HEADER;
        if let Err(error) = core.state.append(&self.append, offset as u32, position.at_ms) {
            tracing::error!(error = error.0, "cannot apply a write that was just appended: this is a bug");
        }

        if let Some(KeyDigests { scope, body }) = self.append.key {
            core.keys.insert(scope, Key::new(sequence, body, position.at_ms));
        }
        if let WriteBody::Spooled(spooled) = &self.write.body {
            // Until here, the file would have been removed with the request.
            if let Some(guard) = &spooled.guard {
                guard.keep(true);
            }
            core.bodies.insert(sequence, spooled.clone());
        }

        core.follow(sequence, &self.tracker);
        core.unanswered.push(sequence, self.tracker.clone());
        core.cache.push(self.write.clone(), self.append.len.into());
    }

    fn acknowledge(self) {
        let sequence = Sequence(self.append.sequence);

        for Duplicate { has_same_body, reply } in self.duplicates {
            let outcome = if has_same_body {
                AppendOutcome::Known { sequence, response: None, tracker: Some(self.tracker.clone()) }
            } else {
                AppendOutcome::KeyReused { sequence }
            };
            let _ = reply.send(Ok(outcome));
        }
        let _ = self.reply.send(Ok(AppendOutcome::New { sequence, tracker: self.tracker }));
    }
}

/// The live nodes without the clone targets, for which no client waits.
fn responding_nodes(core: &Core) -> Arc<[NodeId]> {
    let responding = core.state.live().filter(|(_, node)| node.source.is_none());
    responding.map(|(_, node)| node.name.clone()).collect()
}

/// What the state needs of a write whose record has `len` bytes.
fn append_of(write: &NewWrite, sequence: u64, len: u32) -> Append {
    let spooled = match &write.body {
        WriteBody::Memory(_) => None,
        // Only recovery needs the name. Here the write has the file itself.
        WriteBody::Spooled(body) => Some(SpoolRef { name: String::new(), len: body.len, crc: body.crc }),
    };

    Append {
        sequence,
        received_ms: write.received_ms,
        key: write.key.map(|key| KeyDigests { scope: key.scope, body: key.body }),
        spooled,
        delete: write.method == http::Method::DELETE,
        len,
    }
}
