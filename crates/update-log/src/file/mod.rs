//! The engine: a write-ahead log in files, which are in a local directory or in Redis.

mod batch;
mod clone;
mod core;
mod dead_letters;
mod divergences;
pub(crate) mod files;
mod frame;
pub(crate) mod import;
mod inbox;
pub(crate) mod journal;
mod judging;
mod keys;
mod maintenance;
mod members;
mod notes;
mod open;
mod query;
mod read;
pub(crate) mod recover;
mod redelivery;
mod rewind;
mod segment;
pub(crate) mod shared;
mod skip;
pub(crate) mod spool;
mod state;
mod unanswered_writes;
mod writer;

#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use common::node::NodeId;
use common::queue::Sequence;
use daemon::state_dir::StateDir;
use tokio::sync::{oneshot, watch};

pub use open::{FileLogOptions, OpenError};

use self::inbox::{AppendOutcome, Command, Reply, StoredAnswer};
use self::shared::{Shared, disk_error};
use self::writer::{LogClock, Writer};
use crate::format::encode::{self, Parts};
use crate::format::record;
use crate::roles::{Clones, DeadLetters, Deliveries, Inspection, Intake, Judging, Queues};
use crate::{
    AppendError, Appended, DeadLetter, DeliveryOutcome, DeliveryState, Divergence, FailedAttempt, LogError,
    LogFuture, LogUsage, NewWrite, NodeQueue, OngoingClone, PendingWrite, RetryResult, RewindError, Spool,
    UnsubscribeError, UpdateLog, Write, WriteFilter, WriteResponse, WriteStatus,
};

/// An [`UpdateLog`] in files, which one process at a time has open.
pub struct FileLog {
    shared: Arc<Shared>,
    clock: LogClock,
    writer: Arc<Mutex<Writer>>,
    thread: Option<JoinHandle<()>>,
    /// Locked as long as the log is open.
    _dir: Option<StateDir>,
}

impl fmt::Debug for FileLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileLog").field("dir", &self.shared.disk.path("")).finish_non_exhaustive()
    }
}

impl Drop for FileLog {
    fn drop(&mut self) {
        self.shared.inbox.stop();
        if let Some(thread) = self.thread.take() {
            // A panic of the writer has already been reported.
            let _ = thread.join();
        }
    }
}

impl FileLog {
    async fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, LogError> {
        let (reply, answer) = oneshot::channel();
        if !self.shared.inbox.push(command(reply)).await {
            return Err(LogError::Closed);
        }
        answer.await.map_err(|_| LogError::Closed)
    }

    async fn append_write(&self, write: NewWrite) -> Result<Appended, AppendError> {
        let encoded = encode::encode_append(&Parts::from(&write)).ok_or_else(|| {
            let error = io::Error::new(io::ErrorKind::FileTooLarge, "the write is too large for a record");
            AppendError::Log(disk_error(&*self.shared.disk, "write", "log", error))
        })?;
        let outcome = self.ask(|reply| Command::Append { write, encoded, reply }).await??;
        Ok(match outcome {
            AppendOutcome::New { sequence, tracker } => Appended::New { sequence, tracker },
            AppendOutcome::KeyReused { sequence } => Appended::KeyReused { sequence },
            AppendOutcome::Known { sequence, answer, tracker } => {
                let answer = match answer {
                    Some(stored) => self.stored_answer(stored, sequence).await,
                    None => None,
                };
                Appended::Known { sequence, answer, tracker }
            }
        })
    }

    /// Finds the write with this id among those from `since` on, with a tracker if no node has answered it yet.
    ///
    /// # Errors
    /// If the log cannot be read, or no longer has all of those writes.
    pub async fn find(&self, id: &str, since: Sequence) -> Result<Option<Appended>, RewindError> {
        let Some(sequence) = read::find(&self.shared, id, since.0).await? else {
            let first = Sequence(self.shared.core().state.first());
            return if since.max(Sequence::FIRST) < first { Err(RewindError::Gone(first)) } else { Ok(None) };
        };
        let mut core = self.shared.core();
        // The answer that counts is gone then. A later one may be that of a node which applied the write twice.
        let is_answered =
            core.state.nodes_of(sequence.0).any(|(_, own)| own.state == DeliveryState::Delivered);
        let tracker = if is_answered { None } else { core.known(sequence.0).1 };
        Ok(Some(Appended::Known { sequence, answer: None, tracker }))
    }

    async fn stored_answer(&self, stored: StoredAnswer, sequence: Sequence) -> Option<Arc<WriteResponse>> {
        match stored {
            StoredAnswer::Here(answer) => Some(answer),
            StoredAnswer::At(place) => {
                let shared = self.shared.clone();
                let entry = threads::blocking(move || maintenance::read_answer(&shared, place)).await?;
                entry.answer.filter(|_| entry.sequence == sequence.0)
            }
        }
    }
}

impl UpdateLog for FileLog {
    fn close(&self) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(async move { self.ask(|reply| Command::Close { reply }).await? })
    }
}

impl Intake for FileLog {
    fn append(&self, write: NewWrite) -> LogFuture<'_, Result<Appended, AppendError>> {
        Box::pin(self.append_write(write))
    }

    fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>> {
        Box::pin(spool::SpoolFile::begin(self.shared.clone()))
    }
}

impl Deliveries for FileLog {
    fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingWrite>, LogError>> {
        let node = node.clone();
        Box::pin(async move { read::pending(self.shared.clone(), &node, from, max).await })
    }

    fn tail(&self) -> watch::Receiver<Sequence> {
        self.shared.tail.subscribe()
    }

    fn held_from(&self, node: &NodeId) -> Option<Sequence> {
        let core = self.shared.core();
        core.state.slot(node).and_then(|slot| core.state.held_from(slot)).map(Sequence)
    }

    fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool> {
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

    fn end_attempt(&self, node: &NodeId, sequence: Sequence) {
        self.shared.core().end_attempt(node, sequence.0);
    }

    fn failed(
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
                None => self.ask(|reply| Command::Failed { node, sequence, failure, reply }).await?,
            }
        })
    }

    fn record_outcome(&self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome) {
        let dead = matches!(finished, DeliveryOutcome::Dead { .. });
        let mut core = self.shared.core();
        // The first record woke the writer, which will flush the later ones in time. A caller that announces
        // its attempts writes their records itself.
        let announced =
            core.state.slot(node).is_some_and(|slot| core.state.sent.contains(&(slot, write.sequence.0)));
        let woken = announced || !core.outcomes.is_empty();
        core.record_outcome(node, write, finished);
        let gone = !core.gone.is_empty();
        drop(core);
        if dead || gone || !woken {
            self.shared.inbox.wake();
        }
    }

    fn reject(&self, sequence: Sequence, answer: Arc<WriteResponse>) -> LogFuture<'_, bool> {
        self.reject_despite(sequence, answer, Vec::new())
    }
}

impl Queues for FileLog {
    fn subscribe(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Subscribe { node, reply }).await? })
    }

    fn unsubscribe(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Unsubscribe { node, discard, reply }).await? })
    }

    fn rename(&self, old: &NodeId, new: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let (old, new) = (old.clone(), new.clone());
        Box::pin(async move { self.ask(|reply| Command::Rename { old, new, reply }).await? })
    }

    fn discard(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Discard { node, reply }).await? })
    }

    fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Rewind { node, from, reply }).await? })
    }

    fn park(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Park { node, reply }).await? })
    }

    fn is_parked(&self, node: &NodeId) -> bool {
        let core = self.shared.core();
        core.state.slot(node).and_then(|slot| core.state.node(slot)).is_some_and(|node| node.parked)
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.shared.core().state.subscribed()
    }

    fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        self.shared.core().queue(node)
    }

    fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool {
        let core = self.shared.core();
        core.queue(node).is_some_and(|queue| queue.cursor.is_finished(sequence))
            && core.dead_letter_slot(node, sequence.0).is_none()
    }
}

impl Clones for FileLog {
    fn begin_clone(&self, from: &NodeId, to: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let (from, to) = (from.clone(), to.clone());
        Box::pin(async move { self.ask(|reply| Command::BeginClone { from, to, reply }).await? })
    }

    fn finish_clone(&self, to: &NodeId) -> LogFuture<'_, Result<bool, LogError>> {
        let to = to.clone();
        Box::pin(async move {
            let letters = clone::copy_dead_letters(self.shared.clone(), to.clone()).await?;
            self.ask(|reply| Command::FinishClone { to, letters, reply }).await?
        })
    }

    fn clones(&self) -> Vec<OngoingClone> {
        self.shared.core().clones(self.clock.now_ms())
    }
}

impl DeadLetters for FileLog {
    fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>> {
        let core = self.shared.core();
        let named = |((slot, _), letter): (&(record::Slot, u64), &DeadLetter)| DeadLetter {
            node: core.dead_letter_node(*slot, letter).clone(),
            ..letter.clone()
        };
        let idle = core.dead.iter().filter(|(key, _)| !core.retried.contains_key(*key));
        let mut letters: Vec<_> = idle.map(named).collect();
        letters.retain(|letter| node.is_none_or(|node| letter.node == *node));
        letters.sort_by(|a, b| (&a.node, a.sequence).cmp(&(&b.node, b.sequence)));
        Box::pin(std::future::ready(Ok(letters)))
    }

    fn dead_letter(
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

    fn retry_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> LogFuture<'_, Result<RetryResult, LogError>> {
        Box::pin(redelivery::retry(self.shared.clone(), node.clone(), sequence.0, reorder))
    }

    fn overtake_dead_letters(
        &self,
        node: &NodeId,
        letters: &[Sequence],
        by: Sequence,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let letters = letters.iter().map(|letter| letter.0).collect();
        Box::pin(redelivery::overtake(self.shared.clone(), node.clone(), letters, by))
    }

    fn drop_dead_letter(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, Result<bool, LogError>> {
        let slot = self.shared.core().dead_letter_slot(node, sequence.0);
        Box::pin(async move {
            let Some(slot) = slot else { return Ok(false) };
            let shared = self.shared.clone();
            threads::blocking(move || redelivery::drop_dead_letters(&shared, &[(slot, sequence.0)])).await
        })
    }
}

impl Inspection for FileLog {
    fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<WriteStatus>, LogError>> {
        Box::pin(async move { Ok(read::statuses(self.shared.clone(), vec![sequence.0]).await?.pop()) })
    }

    fn list(&self, filter: WriteFilter) -> LogFuture<'_, Result<Vec<WriteStatus>, LogError>> {
        Box::pin(read::list(self.shared.clone(), filter))
    }

    fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>> {
        let found = self.shared.core().diverged.list();
        Box::pin(std::future::ready(Ok(found)))
    }

    fn usage(&self) -> LogUsage {
        let core = self.shared.core();
        let segments = core.state.segments();
        let log: u64 = segments.iter().map(|segment| segment.len + segment.spooled).sum();
        LogUsage {
            pending_bytes: core.state.pending_bytes(),
            disk_bytes: log + core.keys.bytes(),
            segments: segments.len() as u64,
            commits: core.commits,
            appends: core.appends,
            keys: core.keys.len(),
            dead_letters: (core.dead.len() - core.retried.len()) as u64,
            refused: core.refused,

            divergences: core.diverged.count,
        }
    }
}
