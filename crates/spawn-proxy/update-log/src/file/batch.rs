//! Group commit: a batch of records is built under the lock, written without it, and then acknowledged.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use common::node::NodeId;
use common::queue::Sequence;

use super::core::{Core, clip};
use super::frame::{self, FRAME_HEADER};
use super::inbox::{AppendOutcome, Command, Reply};
use super::keys::{Key, KeyLookup};
use super::shared::Shared;

use crate::format::encode;
use crate::format::record::{Append, KeyDigests, Record, Slot, SpoolRef};
use crate::{
    AppendError, DeliveryState, Digest, FailedAttempt, LogError, NewWrite, Tracker, Unanswered, Write,
    WriteBody,
};

type AppendReply = Reply<Result<AppendOutcome, AppendError>>;
type DoneReply = Reply<Result<(), LogError>>;

struct NewAppend {
    write: Arc<Write>,
    tracker: Arc<Tracker>,
    append: Append,
    /// Where its record begins in the frame.
    at: usize,
    reply: AppendReply,
    /// Requests with the same key in this batch, each with whether its body matches too.
    twins: Vec<(bool, AppendReply)>,
}

/// A frame being built.
pub(crate) struct Batch {
    frame: Vec<u8>,
    outcomes: Vec<Record>,
    new: Vec<NewAppend>,
    failures: Vec<(Slot, u64, FailedAttempt, DoneReply)>,
    flushes: Vec<DoneReply>,
    scopes: HashMap<Digest, usize>,
    /// Writes that no node applied, and that a new write with the same key replaces.
    replaced: Vec<u64>,
    bytes: u64,
    nodes: Option<Arc<[NodeId]>>,
    /// The writes that were unanswered at the first append, and all of this batch.
    unanswered: Option<Unanswered>,
    /// The disk is nearly full: appends are refused.
    short: bool,
}

impl Batch {
    /// A batch that begins with `outcomes`.
    pub(crate) fn new(outcomes: Vec<Record>, short: bool) -> Self {
        let mut frame = frame::begin();
        outcomes.iter().for_each(|outcome| encode::encode(&mut frame, outcome));
        Self {
            frame,
            outcomes,
            new: Vec::new(),
            failures: Vec::new(),
            flushes: Vec::new(),
            scopes: HashMap::new(),
            replaced: Vec::new(),
            bytes: 0,
            nodes: None,
            unanswered: None,
            short,
        }
    }

    /// Whether there is nothing to write.
    pub(crate) fn is_empty(&self) -> bool {
        self.frame.len() == FRAME_HEADER
    }

    /// Whether a caller waits for it to be durable.
    pub(crate) fn is_durable(&self) -> bool {
        !self.new.is_empty() || !self.failures.is_empty() || !self.flushes.is_empty()
    }

    pub(crate) fn frame(&mut self) -> &mut [u8] {
        &mut self.frame
    }

    /// The outcomes in it, to be kept until they are durable.
    pub(crate) fn take_outcomes(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.outcomes)
    }

    /// Adds a request's records to the batch, or replies at once.
    pub(crate) fn add(&mut self, core: &mut Core, shared: &Shared, command: Command, now_ms: u64) {
        match command {
            Command::Append { write, encoded, reply } => {
                let Some(reply) = self.repeated(core, &write, now_ms, reply) else { return };
                match self.admit(core, shared, &write, &encoded, now_ms) {
                    Ok(nodes) => self.append(core, nodes, write, encoded, reply),
                    Err(error) => {
                        core.refused += 1;
                        let _ = reply.send(Err(error));
                    }
                }
            }
            Command::Failed { node, sequence, failure, reply } => {
                self.fail(core, &node, sequence.0, failure, reply);
            }
            Command::Flush { reply } => self.flushes.push(reply),
            // Written alone.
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

    /// Replies to a request whose key is known; otherwise returns the reply channel.
    fn repeated(
        &mut self,
        core: &mut Core,
        write: &NewWrite,
        now_ms: u64,
        reply: AppendReply,
    ) -> Option<AppendReply> {
        let Some(key) = &write.key else { return Some(reply) };
        if let Some(twin) = self.scopes.get(&key.scope).and_then(|index| self.new.get_mut(*index)) {
            let same = twin.write.key.is_some_and(|first| first.body == key.body);
            twin.twins.push((same, reply));
            return None;
        }
        let outcome = match core.keys.find(key, now_ms, |open| core.state.is_open(open)) {
            KeyLookup::Nothing => return Some(reply),
            KeyLookup::Other(sequence) => AppendOutcome::KeyReused { sequence: Sequence(sequence) },
            KeyLookup::Same(sequence) => {
                let (answer, tracker) = core.result_for_repeat(sequence);
                AppendOutcome::Known { sequence: Sequence(sequence), answer, tracker }
            }
        };
        let _ = reply.send(Ok(outcome));
        None
    }

    fn admit(
        &mut self,
        core: &mut Core,
        shared: &Shared,
        write: &NewWrite,
        encoded: &[u8],
        now_ms: u64,
    ) -> Result<Arc<[NodeId]>, AppendError> {
        // No client waits for a clone target.
        let answering = || core.state.live().filter(|(_, node)| node.source.is_none());
        let nodes = || answering().map(|(_, node)| node.name.clone()).collect();
        let nodes = self.nodes.get_or_insert_with(nodes).clone();
        if nodes.is_empty() {
            return Err(AppendError::NoNodes);
        }
        if self.short {
            return Err(shared.disk_full_error());
        }
        let body = if let WriteBody::Spooled(spooled) = &write.body { spooled.len } else { 0 };
        let pending_bytes = core.state.pending_bytes() + self.bytes;
        if pending_bytes.saturating_add(body).saturating_add(encoded.len() as u64) > shared.max_pending_bytes
        {
            return Err(AppendError::Full { pending_bytes, limit: shared.max_pending_bytes });
        }
        let full = |core: &Core| core.keys.len() + self.scopes.len() as u64 >= shared.max_keys;
        if write.key.is_some() && full(core) {
            core.keys.expire(now_ms, |sequence| core.state.is_open(sequence));
            if full(core) {
                return Err(AppendError::TooManyKeys { limit: shared.max_keys });
            }
        }
        Ok(nodes)
    }

    fn append(
        &mut self,
        core: &mut Core,
        nodes: Arc<[NodeId]>,
        write: NewWrite,
        mut encoded: Vec<u8>,
        reply: AppendReply,
    ) {
        // Otherwise a rewind would resend the old write, and both would be applied.
        if let Some(old) = write.key.as_ref().and_then(|key| core.keys.void(&key.scope)) {
            encode::encode(&mut self.frame, &Record::Rejected { sequence: old, status: 0 });
            self.replaced.push(old);
        }
        let sequence = core.state.next() + self.new.len() as u64;
        encode::set_sequence(&mut encoded, sequence);
        let at = self.frame.len();
        self.frame.extend_from_slice(&encoded);
        let unanswered = self.unanswered.get_or_insert_with(|| core.unanswered.snapshot(sequence)).clone();
        if !unanswered.is_empty_before(sequence) {
            encode::encode_unanswered(&mut self.frame, &unanswered, sequence);
        }
        let NewWrite { id, key, received_ms, method, target, headers, body } = write;
        let spooled = match &body {
            WriteBody::Memory(_) => None,
            WriteBody::Spooled(spooled) => {
                Some(SpoolRef { name: String::new(), len: spooled.len, crc: spooled.crc })
            }
        };
        let key_parts = key.map(|key| KeyDigests { scope: key.scope, body: key.body });
        let (delete, len) = (method == http::Method::DELETE, (self.frame.len() - at) as u32);
        let append = Append { sequence, received_ms, key: key_parts, spooled, delete, len };
        self.bytes += append.size();
        if let Some(key) = &key {
            self.scopes.insert(key.scope, self.new.len());
        }
        let tracker = Arc::new(Tracker::new(nodes));
        let followed = Some(tracker.clone());
        let sequence = Sequence(sequence);
        let write = Arc::new(Write {
            sequence,
            id,
            key,
            received_ms,
            method,
            target,
            headers,
            body,
            unanswered,
            appended: Some(Instant::now()),
            tracker: followed,
        });
        self.new.push(NewAppend { write, tracker, append, at, reply, twins: Vec::new() });
    }

    fn fail(
        &mut self,
        core: &mut Core,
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
        if core.state.progress(slot, sequence).is_some_and(|p| p.state == DeliveryState::Pending) {
            let FailedAttempt { attempt, failures, status, error, .. } = failure.clone();
            let record = Record::Failed { slot, sequence, attempts: attempt, failures, status, error };
            encode::encode(&mut self.frame, &record);
        }
        self.failures.push((slot, sequence, failure, reply));
    }

    /// Called once the batch is written: applies it to memory, publishes it to readers and replies to
    /// callers.
    pub(crate) fn commit(self, shared: &Shared, payload_at: u64, at_ms: u64, len: Option<u64>) {
        let mut core = shared.core();
        for old in &self.replaced {
            core.state.reject(*old, 0);
        }
        for new in &self.new {
            let offset = payload_at as usize + new.at - FRAME_HEADER;
            if let Err(error) = core.state.append(&new.append, offset as u32, at_ms) {
                tracing::error!(
                    error = error.0,
                    "cannot apply a write that was just appended: this is a bug"
                );
            }
            let sequence = new.append.sequence;
            if let Some(KeyDigests { scope, body }) = new.append.key {
                core.keys.insert(scope, Key::new(sequence, body, at_ms));
            }
            if let WriteBody::Spooled(spooled) = &new.write.body {
                spooled.guard.iter().for_each(|guard| guard.keep(true));
                core.bodies.insert(sequence, spooled.clone());
            }
            core.follow(sequence, &new.tracker);
            core.unanswered.push(sequence, new.tracker.clone());
            core.cache.push(new.write.clone(), new.append.len.into());
        }
        core.appends += self.new.len() as u64;
        for (slot, sequence, failure, _) in &self.failures {
            core.failed(*slot, *sequence, failure.clone());
        }
        if let (Some(segment), Some(len)) = (core.state.last_segment(), len) {
            segment.len = len;
        }
        let tail = Sequence(core.state.next());
        drop(core);
        if !self.new.is_empty() {
            shared.tail.send_replace(tail);
        }
        for NewAppend { tracker, append, reply, twins, .. } in self.new {
            let sequence = Sequence(append.sequence);
            for (same, twin) in twins {
                let tracker = Some(tracker.clone());
                let outcome = match same {
                    true => AppendOutcome::Known { sequence, answer: None, tracker },
                    false => AppendOutcome::KeyReused { sequence },
                };
                let _ = twin.send(Ok(outcome));
            }
            let _ = reply.send(Ok(AppendOutcome::New { sequence, tracker }));
        }
        let failed = self.failures.into_iter().map(|(.., reply)| reply);
        for reply in failed.chain(self.flushes) {
            let _ = reply.send(Ok(()));
        }
    }

    /// The batch's spooled bodies.
    pub(crate) fn bodies(&self) -> Vec<WriteBody> {
        let bodies = self.new.iter().map(|new| &new.write.body);
        bodies.filter(|body| matches!(body, WriteBody::Spooled(_))).cloned().collect()
    }

    /// The write failed: refuses every request in the batch.
    pub(crate) fn refuse(self, shared: &Shared, error: &LogError) {
        let mut core = shared.core();
        core.refused += self.new.len() as u64;
        for (slot, sequence, ..) in &self.failures {
            core.in_flight.remove(&(*slot, *sequence));
        }
        drop(core);
        for NewAppend { reply, twins, .. } in self.new {
            for reply in twins.into_iter().map(|(_, reply)| reply).chain([reply]) {
                let _ = reply.send(Err(AppendError::Log(error.clone())));
            }
        }
        let failed = self.failures.into_iter().map(|(.., reply)| reply);
        for reply in failed.chain(self.flushes) {
            let _ = reply.send(Err(error.clone()));
        }
    }
}
