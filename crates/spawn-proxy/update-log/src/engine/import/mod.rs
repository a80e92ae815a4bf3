//! Writes the files of a log from the state of another one. The caller gives results, and this makes up the
//! records that lead to them.
//!
//! **The new log is recovered once, and must then contain what was added.** Its directory is only a scratch copy,
//! so nothing here has to survive a crash.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;

use super::divergences::{self, Divergences};
use super::files::{ANSWERS, LOG};
use super::journal::Journal;
use super::recover::{self, FOLDERS, Recovered};
use super::state::State;
use super::{OpenError, dead_letters, frame, skip, spool};
use crate::codec::Corrupt;
use crate::disk::{self, Disk, RealDisk};
use crate::format::dead_letter::RetryCounts;
use crate::format::record::{CloneSource, DecodedWrite, KeyDigests, Record, Slot, SpoolRef};
use crate::format::responses::{self, Rank, SavedResponse};
use crate::format::{WRITE_HEADER, decode, encode};
use crate::{DeadLetter, DeliveryState, Divergence, Progress, Unanswered};

/// A file ends when it has grown to this.
const FILE_BYTES: u64 = 4 << 20;

/// A node that is or was subscribed.
#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    pub(crate) slot: Slot,
    pub(crate) name: NodeId,
    /// The first write that it gets.
    pub(crate) since: u64,
    /// The first write that it does not get, if it is parked or was removed.
    pub(crate) until: Option<u64>,
    pub(crate) is_removed: bool,
    /// If it is a clone target: where its data comes from.
    pub(crate) source: Option<CloneSource>,
}

/// A write, and what became of it.
pub(crate) struct ImportedWrite {
    /// Its record without the sequence; `None` if the write was lost.
    pub(crate) record: Option<Vec<u8>>,
    /// How many of the writes just before it were unanswered when it came.
    pub(crate) unanswered: u64,
    /// No node is to get it again.
    pub(crate) is_rejected: bool,
    /// One for each node that it is for.
    pub(crate) deliveries: Vec<ImportedDelivery>,
}

/// How far one node is with a write.
pub(crate) struct ImportedDelivery {
    pub(crate) slot: Slot,
    pub(crate) progress: Progress,
    /// The last error; empty if there was none.
    pub(crate) error: String,
}

/// A dead letter, without what its record says.
pub(crate) struct ImportedLetter {
    pub(crate) slot: Slot,
    pub(crate) node: NodeId,
    pub(crate) sequence: u64,
    /// The write's record without the sequence.
    pub(crate) record: Vec<u8>,
    pub(crate) attempts: u32,
    pub(crate) status: u16,
    pub(crate) error: String,
    pub(crate) since_ms: u64,
    pub(crate) overtaken: Option<Sequence>,
    /// Set if it is being retried.
    pub(crate) retrying: Option<RetryCounts>,
}

/// A file with a large body, which the caller has to supply.
#[derive(Debug)]
pub(crate) struct Body {
    pub(crate) file: String,
    /// The name in the write's record.
    pub(crate) name: String,
    pub(crate) len: u64,
    /// False if the write is only retained.
    pub(crate) is_needed: bool,
}

/// The log that an import has made.
pub(crate) struct ImportedFiles {
    /// The names of the files in its directory, without the bodies.
    pub(crate) files: Vec<String>,
    pub(crate) bodies: Vec<Body>,
}

/// What a log must contain, or does.
#[derive(Debug, Default, PartialEq, Eq)]
struct Contents {
    next: u64,
    pending: BTreeMap<Slot, u64>,
    dead: BTreeSet<(Slot, u64)>,
    retried: usize,
    /// The writes whose keys are remembered.
    keys: BTreeSet<u64>,
}

/// A log being written: first the keys, then the writes in order, then the dead letters.
pub(crate) struct Import {
    disk: Arc<dyn Disk>,
    log: Journal,
    answers: Journal,
    /// Gives the snapshots with which segments begin.
    state: State,
    subscriptions: Vec<Subscription>,
    now_ms: u64,
    bodies: Vec<Body>,
    expected: Contents,
}

fn corrupt(error: Corrupt) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.0)
}

fn damaged(sequence: u64, error: Corrupt) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("write {sequence}: {}", error.0))
}

fn with_sequence(mut record: Vec<u8>, sequence: u64) -> Bytes {
    // One that is too short fails when it is decoded.
    if record.len() > WRITE_HEADER {
        encode::set_sequence(&mut record, sequence);
    }
    record.into()
}

fn decode(record: &Bytes, sequence: u64) -> io::Result<DecodedWrite> {
    decode::decode_write(record, Sequence(sequence)).map_err(|error| damaged(sequence, error))
}

impl Import {
    /// Begins a log in the empty directory `dir`, with `first` as its first write. Subscriptions of one name must
    /// not overlap, and removed ones must end after `first`.
    pub(crate) fn begin(
        dir: &Path,
        first: u64,
        next_slot: Slot,
        subscriptions: Vec<Subscription>,
        now_ms: u64,
    ) -> io::Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(dir));
        [""].into_iter().chain(FOLDERS).try_for_each(|folder| disk.make_folder(folder))?;
        let snapshot = history::first_snapshot(first, next_slot, &subscriptions);

        Ok(Self {
            log: Journal::new(disk.clone(), LOG, 1, None),
            answers: Journal::new(disk.clone(), ANSWERS, 1, None),
            state: State::new(&snapshot).map_err(corrupt)?,
            disk,
            subscriptions,
            now_ms,
            bodies: Vec::new(),
            expected: Contents { next: first, ..Contents::default() },
        })
    }

    /// Adds clients' keys with their first responses.
    pub(crate) fn add_keys(&mut self, keys: &[SavedResponse]) -> io::Result<()> {
        self.expected.keys.extend(keys.iter().map(|key| key.sequence));
        self.write_keys(keys)
    }

    fn write_keys(&mut self, keys: &[SavedResponse]) -> io::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }

        if self.answers.current().is_none_or(|file| file.len >= FILE_BYTES) {
            self.answers.sync().map_err(io::Error::other)?;
            self.answers.begin_after(recover::answers_beginning, self.now_ms).map_err(io::Error::other)?;
        }

        let mut frame = frame::begin();
        keys.iter().for_each(|key| responses::encode(&mut frame, key));
        self.answers.write(&mut frame, self.now_ms).map(drop).map_err(io::Error::other)
    }

    /// Adds the next writes.
    pub(crate) fn add_writes(&mut self, writes: Vec<ImportedWrite>) -> io::Result<()> {
        let mut frame = self.begin_frame()?;
        let mut expired_keys = Vec::new();
        for write in writes {
            self.change_subscriptions(&mut frame)?;
            expired_keys.extend(self.add_write(&mut frame, write)?);
        }

        self.log.write(&mut frame, self.now_ms).map_err(io::Error::other)?;
        self.state.take_completed();
        self.write_keys(&expired_keys)
    }

    /// Adds the records of one write. Returns an entry for its key, if the old log has forgotten that.
    fn add_write(&mut self, frame: &mut Vec<u8>, write: ImportedWrite) -> io::Result<Option<SavedResponse>> {
        let sequence = self.expected.next;
        self.expected.next += 1;

        let is_open =
            write.deliveries.iter().any(|delivery| delivery.progress.state == DeliveryState::Pending);
        let is_lost = write.record.is_none();
        if is_open && is_lost {
            return Err(damaged(sequence, Corrupt("it is pending, but missing")));
        }

        let record = with_sequence(write.record.unwrap_or_else(|| skip::stand_in(self.now_ms)), sequence);
        let head = decode(&record, sequence)?.head;
        frame.extend_from_slice(&record);
        if write.unanswered > 0 {
            let since = sequence.saturating_sub(write.unanswered);
            encode::encode_unanswered(frame, &Unanswered::new(std::iter::empty(), since), sequence);
        }
        // No write is read through this state, so its offset does not matter.
        self.state.append(&head, 0, self.now_ms).map_err(corrupt)?;

        if let Some(spooled) = head.spooled {
            self.add_placeholder(sequence, spooled, is_open)?;
        }
        for delivery in write.deliveries {
            self.add_delivery(frame, sequence, delivery)?;
        }
        if is_lost || (write.is_rejected && !is_open) {
            self.record(frame, Record::Rejected { sequence, status: 0 })?;
        }

        let forgotten_key = head.key.filter(|_| !self.expected.keys.contains(&sequence));
        Ok(forgotten_key.map(|key| expired_entry(key, sequence)))
    }

    /// Creates a file in place of a spooled body. Recovery checks its length, and a file with a hole takes no space.
    fn add_placeholder(
        &mut self,
        sequence: u64,
        SpoolRef { name, len, .. }: SpoolRef,
        is_needed: bool,
    ) -> io::Result<()> {
        if name.contains('/') {
            return Err(damaged(sequence, Corrupt("its body has an invalid name")));
        }

        let file = format!("{}/{name}", spool::FOLDER);
        self.disk.create(&file)?.set_len(len)?;
        self.bodies.push(Body { file, name, len, is_needed });
        Ok(())
    }

    fn add_delivery(
        &mut self,
        frame: &mut Vec<u8>,
        sequence: u64,
        delivery: ImportedDelivery,
    ) -> io::Result<()> {
        let records = if delivery.progress.state == DeliveryState::Pending {
            let queue_len = self.expected.pending.entry(delivery.slot).or_default();
            *queue_len += 1;
            history::of_pending(sequence, delivery, *queue_len)
        } else {
            history::of_finished(sequence, delivery)
        };
        records.into_iter().try_for_each(|record| self.record(frame, record))
    }

    /// Records the subscriptions that end or begin before the next write.
    fn change_subscriptions(&mut self, frame: &mut Vec<u8>) -> io::Result<()> {
        let records = history::of_subscriptions(&self.subscriptions, self.expected.next);
        records.into_iter().try_for_each(|record| self.record(frame, record))
    }

    fn record(&mut self, frame: &mut Vec<u8>, record: Record) -> io::Result<()> {
        encode::encode(frame, &record);
        self.state.apply(record).map_err(corrupt)
    }

    /// An empty frame, for a new segment if the last one is full.
    fn begin_frame(&mut self) -> io::Result<Vec<u8>> {
        if self.log.current().is_none_or(|file| file.len >= FILE_BYTES) {
            self.log.sync().map_err(io::Error::other)?;
            let beginning = |previous| frame::of([&Record::Snapshot(self.state.snapshot(previous))]);
            let (number, _) = self.log.begin_after(beginning, self.now_ms).map_err(io::Error::other)?;
            self.state.begin_segment(number);
        }
        Ok(frame::begin())
    }

    /// Ends the writes. The log counts as closed, since the caller has counted the attempts that were in flight.
    pub(crate) fn end_writes(&mut self, boot: &str) -> io::Result<()> {
        let mut frame = self.begin_frame()?;
        self.change_subscriptions(&mut frame)?;
        self.record(&mut frame, Record::Boot(boot.to_owned()))?;
        self.record(&mut frame, Record::Closed)?;
        self.log.write(&mut frame, self.now_ms).map(drop).map_err(io::Error::other)
    }

    /// Adds a dead letter, unless a sync has made its write pending again.
    pub(crate) fn add_dead_letter(&mut self, letter: ImportedLetter) -> io::Result<()> {
        if self.is_obsolete(&letter) {
            return Ok(());
        }
        let ImportedLetter { slot, sequence, retrying, .. } = letter;

        let decoded = decode(&with_sequence(letter.record, sequence), sequence)?;
        if let Some(SpoolRef { name, len, .. }) = decoded.head.spooled.clone() {
            let file = dead_letters::body_name(slot, sequence);
            self.bodies.push(Body { file, name, len, is_needed: true });
        }
        self.expected.dead.insert((slot, sequence));
        self.expected.retried += usize::from(retrying.is_some());

        let write = dead_letters::stored_write(&*self.disk, slot, decoded);
        let dead_letter = DeadLetter {
            node: letter.node,
            sequence: write.sequence,
            id: write.id.to_string(),
            method: write.method.clone(),
            target: write.target.to_string(),
            attempts: letter.attempts,
            status: letter.status,
            error: letter.error,
            since_ms: letter.since_ms,
            overtaken: letter.overtaken,
        };
        dead_letters::write(&*self.disk, slot, &dead_letter, &write, retrying)
    }

    /// Whether the records contradict a dead letter, under its own slot or under the present one of its node.
    fn is_obsolete(&self, letter: &ImportedLetter) -> bool {
        let own_progress = self.state.progress(letter.slot, letter.sequence);
        let is_pending_again =
            self.state.slot(&letter.node).is_some_and(|slot| self.state.is_pending(slot, letter.sequence));

        own_progress.is_some_and(|progress| progress.state != DeliveryState::Dead) || is_pending_again
    }

    /// Adds the list of divergences.
    pub(crate) fn add_divergences(&mut self, list: Vec<Divergence>) -> io::Result<()> {
        disk::replace(&*self.disk, divergences::FILE, &Divergences::of(list).encode())
    }

    /// The number of pending writes of a node, without retried dead letters.
    pub(crate) fn pending(&self, slot: Slot) -> u64 {
        self.expected.pending.get(&slot).copied().unwrap_or_default()
    }

    /// Reads the log back as the engine will, and compares it with what was added.
    pub(crate) fn finish(self) -> io::Result<ImportedFiles> {
        let Self { disk, expected, bodies, state, .. } = self;
        // Recovery builds another one, which is as large.
        drop(state);

        let recovered =
            recover::recover(&disk, u64::MAX).map_err(|error| io::Error::other(OpenError::from(error)))?;
        let found = Contents::of(&recovered, &expected.keys);
        if found != expected {
            let what = format!("the copy has {} instead of {}", found.summary(), expected.summary());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }

        let mut files = vec![divergences::FILE.to_owned()];
        for folder in FOLDERS.into_iter().filter(|folder| *folder != spool::FOLDER) {
            files.extend(disk.list(folder)?.iter().map(|file| format!("{folder}/{file}")));
        }
        Ok(ImportedFiles { files, bodies })
    }
}

impl Contents {
    /// What a log contains. Of its keys, only those of these writes are looked for.
    fn of(log: &Recovered, keyed_writes: &BTreeSet<u64>) -> Self {
        let pending = log.state.live().map(|(slot, node)| (slot, node.pending));
        Self {
            next: log.state.next(),
            pending: pending.filter(|(_, count)| *count > 0).collect(),
            dead: log.dead_letters.keys().copied().collect(),
            retried: log.retried.len(),
            keys: keyed_writes.iter().copied().filter(|sequence| log.keys.of(*sequence).is_some()).collect(),
        }
    }

    fn summary(&self) -> String {
        let Self { next, pending, dead, retried, keys } = self;
        format!(
            "next write {next}, pending by slot {pending:?}, {} dead letters ({retried} retried), {} keys",
            dead.len(),
            keys.len()
        )
    }
}

/// An entry that has expired already. Without it, the write's record would bring the key back for another period.
fn expired_entry(KeyDigests { scope, body }: KeyDigests, sequence: u64) -> SavedResponse {
    SavedResponse { scope, body, sequence, at_ms: 0, rank: Rank::Interim, response: None }
}
