//! Writes the files of a log from the state of another one. The caller gives results, and this makes up the
//! records that lead to them.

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
use super::recover::{self, FOLDERS};
use super::state::State;
use super::writer::MAX_UNSYNCED_RECORDS;
use super::{OpenError, dead_letters, frame, skip, spool};
use crate::codec::Corrupt;
use crate::disk::{self, Disk, RealDisk};
use crate::format::dead_letter::RetryCounts;
use crate::format::record::{
    CloneSource, CloneTarget, DecodedWrite, KeyDigests, ParkedNode, Record, Slot, Snapshot, SpoolRef,
    SubscribedNode,
};
use crate::format::responses::{self, Rank, SavedResponse};
use crate::format::{WRITE_HEADER, decode, encode};
use crate::{DeadLetter, DeliveryState, Divergence, Evidence, Progress, Unanswered};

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
    /// The progress and last error of each node that it is for.
    pub(crate) nodes: Vec<(Slot, Progress, String)>,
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

fn numbered(mut record: Vec<u8>, sequence: u64) -> Bytes {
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
        let earlier = || subscriptions.iter().filter(|one| one.since < first);
        let snapshot = Snapshot {
            next: first,
            next_slot,
            trim: 0,
            previous: None,
            nodes: earlier()
                .map(|one| SubscribedNode { slot: one.slot, name: one.name.to_string(), since: one.since })
                .collect(),
            parked: earlier()
                .filter_map(|one| {
                    Some(ParkedNode { slot: one.slot, until: one.until.filter(|at| *at < first)? })
                })
                .collect(),
            clones: earlier()
                .filter_map(|one| one.source.map(|source| CloneTarget { slot: one.slot, source }))
                .collect(),
        };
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

    /// Adds clients' keys with their first answers.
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
        let (mut frame, mut forgotten) = (self.begin_frame()?, Vec::new());
        for write in writes {
            self.change_subscriptions(&mut frame)?;
            self.add_write(&mut frame, write, &mut forgotten)?;
        }
        self.log.write(&mut frame, self.now_ms).map_err(io::Error::other)?;
        self.state.take_completed();
        self.write_keys(&forgotten)
    }

    fn add_write(
        &mut self,
        frame: &mut Vec<u8>,
        write: ImportedWrite,
        forgotten: &mut Vec<SavedResponse>,
    ) -> io::Result<()> {
        let sequence = self.expected.next;
        self.expected.next += 1;
        let is_open = write.nodes.iter().any(|(_, progress, _)| progress.state == DeliveryState::Pending);
        if is_open && write.record.is_none() {
            return Err(damaged(sequence, Corrupt("it is pending, but missing")));
        }
        let is_rejected = write.record.is_none() || write.is_rejected && !is_open;
        let record = numbered(write.record.unwrap_or_else(|| skip::stand_in(self.now_ms)), sequence);
        let head = decode(&record, sequence)?.head;
        frame.extend_from_slice(&record);
        if write.unanswered > 0 {
            let since = sequence.saturating_sub(write.unanswered);
            encode::encode_unanswered(frame, &Unanswered::new(std::iter::empty(), since), sequence);
        }
        self.state.append(&head, 0, self.now_ms).map_err(corrupt)?;
        if let Some(KeyDigests { scope, body }) = head.key.filter(|_| !self.expected.keys.contains(&sequence))
        {
            // Its record would bring the key back for another period.
            forgotten.push(SavedResponse {
                scope,
                body,
                sequence,
                at_ms: 0,
                rank: Rank::Interim,
                response: None,
            });
        }
        if let Some(SpoolRef { name, len, .. }) = head.spooled {
            let file = format!("{}/{name}", spool::FOLDER);
            if name.contains('/') {
                return Err(damaged(sequence, Corrupt("its body has an invalid name")));
            }
            // Recovery checks the length, and a file with a hole takes no space.
            self.disk.create(&file)?.set_len(len)?;
            self.bodies.push(Body { file, name, len, is_needed: is_open });
        }
        for (slot, progress, error) in write.nodes {
            let mut place = 0;
            if progress.state == DeliveryState::Pending {
                let pending = self.expected.pending.entry(slot).or_default();
                *pending += 1;
                place = *pending;
            }
            let may_be_in_flight = place <= MAX_UNSYNCED_RECORDS as u64;
            for record in records(slot, sequence, progress, error, may_be_in_flight) {
                self.record(frame, record)?;
            }
        }
        if is_rejected {
            self.record(frame, Record::Rejected { sequence, status: 0 })?;
        }
        Ok(())
    }

    /// Records the subscriptions that end or begin before the next write. A name is free before it is used again.
    fn change_subscriptions(&mut self, frame: &mut Vec<u8>) -> io::Result<()> {
        let at = self.expected.next;
        let ending = || self.subscriptions.iter().filter(|one| one.until == Some(at));
        let removed = ending().filter(|one| one.is_removed);
        let mut records: Vec<_> = removed.map(|one| Record::Unsubscribe { slot: one.slot }).collect();
        for Subscription { slot, name, source, .. } in self.subscriptions.iter().filter(|one| one.since == at)
        {
            records.push(Record::Subscribe { slot: *slot, name: name.to_string() });
            records.extend(source.map(|CloneSource { slot: from, begun_ms: at_ms }| Record::Clone {
                slot: *slot,
                from: Some(from),
                at_ms,
            }));
        }
        records.extend(ending().filter(|one| !one.is_removed).map(|one| Record::Park { slot: one.slot }));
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
            let beginning = |previous| {
                let mut frame = frame::begin();
                encode::encode(&mut frame, &Record::Snapshot(self.state.snapshot(previous)));
                frame
            };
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
        let ImportedLetter { slot, node, sequence, attempts, status, error, since_ms, overtaken, .. } =
            letter;
        let state_at = |slot| self.state.progress(slot, sequence).map(|progress| progress.state);
        if state_at(slot).is_some_and(|state| state != DeliveryState::Dead)
            || self.state.slot(&node).and_then(state_at) == Some(DeliveryState::Pending)
        {
            return Ok(());
        }
        let whole = decode(&numbered(letter.record, sequence), sequence)?;
        if let Some(SpoolRef { name, len, .. }) = whole.head.spooled.clone() {
            self.bodies.push(Body {
                file: dead_letters::body_name(slot, sequence),
                name,
                len,
                is_needed: true,
            });
        }
        self.expected.dead.insert((slot, sequence));
        self.expected.retried += usize::from(letter.retrying.is_some());
        let write = dead_letters::stored_write(&*self.disk, slot, whole);
        let (id, method, target) = (write.id.to_string(), write.method.clone(), write.target.to_string());
        let sequence = write.sequence;
        let dead =
            DeadLetter { node, sequence, id, method, target, attempts, status, error, since_ms, overtaken };
        dead_letters::write(&*self.disk, slot, &dead, &write, letter.retrying)
    }

    /// Adds the list of divergences.
    pub(crate) fn add_divergences(&mut self, list: Vec<Divergence>) -> io::Result<()> {
        disk::replace(&*self.disk, divergences::FILE, &Divergences::of(list).encode())
    }

    /// The number of pending writes of a node, without retried dead letters.
    pub(crate) fn pending(&self, slot: Slot) -> u64 {
        self.expected.pending.get(&slot).copied().unwrap_or_default()
    }

    /// Reads the log back as the engine will, and compares it with what was added. Returns the names of its files,
    /// and the bodies that it needs besides.
    pub(crate) fn finish(self) -> io::Result<(Vec<String>, Vec<Body>)> {
        let Self { disk, expected, bodies, state, .. } = self;
        drop(state);
        let log =
            recover::recover(&disk, u64::MAX).map_err(|error| io::Error::other(OpenError::from(error)))?;
        let pending = log.state.live().map(|(slot, node)| (slot, node.pending));
        let found = Contents {
            next: log.state.next(),
            pending: pending.filter(|(_, pending)| *pending > 0).collect(),
            dead: log.dead.keys().copied().collect(),
            retried: log.retried.len(),
            keys: expected.keys.iter().copied().filter(|sequence| log.keys.of(*sequence).is_some()).collect(),
        };
        if found != expected {
            let what = format!("the copy has {} instead of {}", found.summary(), expected.summary());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let mut files = vec![divergences::FILE.to_owned()];
        for folder in FOLDERS.into_iter().filter(|folder| *folder != spool::FOLDER) {
            files.extend(disk.list(folder)?.iter().map(|file| format!("{folder}/{file}")));
        }
        Ok((files, bodies))
    }
}

impl Contents {
    fn summary(&self) -> String {
        let Self { next, pending, dead, retried, keys } = self;
        let (dead, keys) = (dead.len(), keys.len());
        format!(
            "next write {next}, pending by slot {pending:?}, {dead} dead letters ({retried} retried), {keys} keys"
        )
    }
}

/// The records that take a write on a node from untouched to `progress`.
fn records(
    slot: Slot,
    sequence: u64,
    progress: Progress,
    error: String,
    may_be_in_flight: bool,
) -> Vec<Record> {
    let Progress { state, attempts, failures, first_status, status, digest, .. } = progress;
    let failed =
        |attempts, status, error| Record::Failed { slot, sequence, attempts, failures, status, error };
    let mut records = Vec::new();
    if state != DeliveryState::Pending {
        if attempts > 1 && first_status != 0 {
            records.push(failed(1, first_status, String::new()));
        }
        records.push(Record::Finished { slot, sequence, state, attempts, status, digest, error });
    } else if attempts > 0 {
        // Only a record of attempt 1 sets the first status, and one without a status puts the write in doubt.
        records.push(failed(1, first_status, String::new()));
        records.push(failed(if attempts > 1 { attempts } else { 0 }, status, error));
        if !may_be_in_flight {
            records.push(Record::Evidence { slot, sequence, evidence: Evidence::default() });
        }
    }
    records
}
