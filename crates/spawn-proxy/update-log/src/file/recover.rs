//! Recovery: rebuilds the in-memory state by replaying the files.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::Arc;

use super::dead_letters::{self, RetriedDeadLetter, StoredDeadLetter};
use super::files::{ANSWERS, LOG, RecoverError, damaged, file_head, io_error, numbered, read_file};
use super::frame::{self, End, FILE_HEADER, FRAME_HEADER, Frame};
use super::journal::FileNaming;
use super::keys::{Key, Keys, ResponseLocation};
use super::notes::Notes;
use super::pages::Pages;
use super::spool;
use super::state::State;
use crate::codec::{Corrupt, Decoded, Input, put_number};
use crate::disk::{self, Disk, DiskFile};
use crate::format::dead_letter::RetryCounts;
use crate::format::record::{self, FileEnd, KeyDigests, Record, Slot, Snapshot, SpoolRef};
use crate::format::{decode, responses};
use crate::{DeadLetter, DeliveryState, SpooledBody};

/// The result of recovery.
pub(crate) struct Recovered {
    pub(crate) state: State,
    pub(crate) keys: Keys,
    pub(crate) notes: Notes,
    pub(crate) pages: Pages,
    pub(crate) files: HashMap<u64, Arc<dyn DiskFile>>,
    pub(crate) bodies: BTreeMap<u64, SpooledBody>,
    pub(crate) dead: BTreeMap<(Slot, u64), DeadLetter>,
    /// The dead letters that are being retried.
    pub(crate) retried: BTreeMap<(Slot, u64), RetriedDeadLetter>,
    /// Number and valid length of the last segment.
    pub(crate) last: Option<FileEnd>,
    pub(crate) next_answers: u64,
    /// Whether the log was closed cleanly, or never written to.
    pub(crate) clean: bool,
    /// The newest timestamp in the log.
    pub(crate) newest_ms: u64,
    /// Outcomes that recovery inferred and that are still to be written.
    pub(crate) outcomes: Vec<Record>,
}

/// The folders of a log.
pub(crate) const FOLDERS: [&str; 4] = [LOG.folder, ANSWERS.folder, spool::FOLDER, dead_letters::FOLDER];

/// Reads everything on `disk` and removes leftover files.
pub(crate) fn recover(disk: &Arc<dyn Disk>, remember_ms: u64) -> Result<Recovered, RecoverError> {
    for folder in [""].into_iter().chain(FOLDERS) {
        disk.make_folder(folder).map_err(|error| io_error(&**disk, "create", folder, error))?;
    }
    disk.sync_folder("").map_err(|error| io_error(&**disk, "sync", "", error))?;
    let segments = numbered(&**disk, LOG)?;
    let answers = numbered(&**disk, ANSWERS)?;
    let mut dead = dead_letters::load(&**disk)?;
    if segments.is_empty() && (!answers.is_empty() || !dead.is_empty()) {
        return Err(damaged(&**disk, LOG.folder, 0, "all segments are missing"));
    }
    let (pages, notes) = Pages::load(&**disk)?;
    let mut replay = Replay {
        disk: &**disk,
        state: State::empty(),
        keys: Keys::new(remember_ms),
        notes,
        bodies: BTreeMap::new(),
        files: HashMap::new(),
        newest_ms: 0,
        clean: true,
        outcomes: Vec::new(),
    };
    let last = replay.segments(&segments)?;
    let next_answers = replay.answers(&answers)?;
    replay.confirm(last, answers.last().copied())?;
    dead.retain(|(slot, sequence), stored| replay.is_dead(*slot, *sequence, &stored.letter));
    let retried = replay.retried(&dead)?;
    for folder in [LOG.folder, ANSWERS.folder, spool::FOLDER, dead_letters::FOLDER] {
        disk.sync_folder(folder).map_err(|error| io_error(&**disk, "sync", folder, error))?;
    }
    let Replay { state, keys, notes, bodies, files, newest_ms, clean, outcomes, .. } = replay;
    let bodies = bodies.into_iter().map(|(sequence, SpoolRef { name, len, crc })| {
        let body = spool::kept_body(disk, &name, len, crc);
        (sequence, body)
    });
    let recovered = Recovered {
        bodies: bodies.collect(),
        state,
        keys,
        notes,
        pages,
        files,
        dead: dead.into_iter().map(|(key, stored)| (key, stored.letter)).collect(),
        retried,
        last,
        next_answers,
        clean,
        newest_ms,
        outcomes,
    };
    check_bodies(&**disk, &recovered)?;
    recovered.pages.remove_unlisted(&**disk);
    Ok(recovered)
}

struct Replay<'a> {
    disk: &'a dyn Disk,
    state: State,
    keys: Keys,
    notes: Notes,
    bodies: BTreeMap<u64, SpoolRef>,
    files: HashMap<u64, Arc<dyn DiskFile>>,
    newest_ms: u64,
    clean: bool,
    outcomes: Vec<Record>,
}

impl Replay<'_> {
    /// Replays the segments; returns the number and valid length of the last one.
    fn segments(&mut self, numbers: &[u64]) -> Result<Option<FileEnd>, RecoverError> {
        // A crash may undo the deletion of any trimmed segments, so only the last consecutive run is used.
        // Its trim shows whether an earlier segment is missing.
        let breaks = numbers.windows(2).rposition(|pair| pair[1] != pair[0] + 1);
        let (before, needed) = numbers.split_at(breaks.map_or(0, |at| at + 1));
        let Some((last, first)) = needed.last().zip(needed.first()) else { return Ok(None) };
        let mut end = 0;
        for (index, number) in needed.iter().enumerate() {
            let next = needed.get(index + 1);
            let next = next.map(|next| Ok((*next, self.head(*next)?.previous))).transpose()?;
            let known = match next {
                None => End::Open,
                Some((_, Some(FileEnd { number: previous, len: end }))) if previous == *number => {
                    End::Exactly(end)
                }
                Some((next, _)) => {
                    return Err(damaged(
                        self.disk,
                        &LOG.name(next),
                        0,
                        "the segment does not continue the previous one",
                    ));
                }
            };
            end = self.segment(*number, known, index == 0)?;
        }
        if *first > self.state.trimmed().max(1) {
            return Err(damaged(self.disk, &LOG.name(first - 1), 0, "the file is missing"));
        }
        before.iter().for_each(|number| self.remove(*number));
        for segment in self.state.forget() {
            self.files.remove(&segment.number);
            self.remove(segment.number);
        }
        self.bodies = self.bodies.split_off(&self.state.first());
        self.state.take_completed();
        Ok(Some(FileEnd { number: *last, len: end }))
    }

    fn remove(&self, number: u64) {
        // A failed removal is retried at the next open.
        let _ = self.disk.remove(&LOG.name(number));
    }

    /// The snapshot that a segment begins with.
    fn head(&self, number: u64) -> Result<Snapshot, RecoverError> {
        self.first_frame(LOG, number, |payload| match decode::decode(&mut Input(payload))? {
            Record::Snapshot(found) => Ok(found),
            _ => Err(Corrupt("the file does not begin with a snapshot")),
        })
    }

    /// The previous answers file's number and length, as recorded in this one.
    fn answers_before(&self, number: u64) -> Result<Option<FileEnd>, RecoverError> {
        self.first_frame(ANSWERS, number, |payload| {
            let mut input = Input(payload);
            if input.is_empty() {
                Ok(None)
            } else {
                Ok(Some(FileEnd { number: input.number()?, len: input.number()? }))
            }
        })
    }

    fn first_frame<T>(
        &self,
        naming: FileNaming,
        number: u64,
        mut decode: impl FnMut(&[u8]) -> Decoded<T>,
    ) -> Result<T, RecoverError> {
        let name = naming.name(number);
        let file = self.disk.open(&name).map_err(|error| io_error(self.disk, "open", &name, error))?;
        let begin = FILE_HEADER + FRAME_HEADER;
        let failed = |error| io_error(self.disk, "read", &name, error);
        let mut bytes = disk::read(&*file, 0, begin).map_err(failed)?;
        let head = file_head(self.disk, naming, number, &bytes)?;
        let len = bytes.get(FILE_HEADER + 4..FILE_HEADER + 8).and_then(|len| len.try_into().ok());
        let len = len.map_or(0, u32::from_le_bytes).min(MAX_SNAPSHOT);
        bytes.extend(disk::read(&*file, begin as u64, len as usize).map_err(failed)?);
        let mut found = None;
        frame::scan(&bytes, head.salt, End::Exactly(bytes.len() as u64), |frame| {
            found = Some(decode(frame.payload)?);
            Ok(())
        })
        .map_err(|damage| damaged(self.disk, &name, damage.offset, damage.what))?;
        found.ok_or_else(|| damaged(self.disk, &name, 0, "the file is empty"))
    }

    fn segment(&mut self, number: u64, known: End, first: bool) -> Result<u64, RecoverError> {
        let name = LOG.name(number);
        let failed = |doing, error| io_error(self.disk, doing, &name, error);
        let file = self.disk.open(&name).map_err(|error| failed("open", error))?;
        let len = file.len().map_err(|error| failed("read", error))?;
        let bytes = disk::read(&*file, 0, len as usize).map_err(|error| failed("read", error))?;
        let head = file_head(self.disk, LOG, number, &bytes)?;
        let mut begins = true;
        let end = frame::scan(&bytes, head.salt, known, |frame| {
            let fresh = std::mem::take(&mut begins).then_some(first);
            self.frame(number, fresh, frame)
        })
        .map_err(|damage| damaged(self.disk, &name, damage.offset, damage.what))?;
        if known == End::Open && end < len {
            file.set_len(end).map_err(|error| io_error(self.disk, "truncate", &name, error))?;
        }
        self.state.set_last_segment_len(end);
        self.files.insert(number, file);
        Ok(end)
    }

    /// Replays one frame. For a segment's first frame, `begins` says whether that segment is the log's first.
    fn frame(&mut self, number: u64, begins: Option<bool>, frame: Frame<'_>) -> Decoded<()> {
        self.newest_ms = self.newest_ms.max(frame.at_ms);
        self.clean = false;
        let mut input = Input(frame.payload);
        if let Some(first) = begins {
            let Record::Snapshot(snapshot) = decode::decode(&mut input)? else {
                return Err(Corrupt("the file does not begin with a snapshot"));
            };
            if first {
                self.state = State::new(&snapshot)?;
            } else if self.state.snapshot(snapshot.previous) != snapshot {
                return Err(Corrupt("the segment does not continue the previous one"));
            }
            self.state.begin_segment(number);
        }
        self.state.now_ms = frame.at_ms;
        while !input.is_empty() {
            let at = frame.payload_at + (frame.payload.len() - input.0.len()) as u64;
            let record = decode::decode(&mut input)?;
            self.clean = record == Record::Closed;
            match record {
                Record::Append(append) => {
                    let offset = u32::try_from(at).map_err(|_| Corrupt("the file is too long"))?;
                    self.state.append(&append, offset, frame.at_ms)?;
                    self.remember(append, frame.at_ms);
                }
                Record::Note { version, slot, change } => self.notes.replay(version, slot, change)?,
                other => self.state.apply(other)?,
            }
        }
        Ok(())
    }

    fn remember(&mut self, append: record::Append, at_ms: u64) {
        let sequence = append.sequence;
        if let Some(KeyDigests { scope, body }) = append.key {
            self.keys.insert(scope, Key::new(sequence, body, at_ms));
        }
        if let Some(spooled) = append.spooled {
            self.bodies.insert(sequence, spooled);
        }
    }

    /// Makes the recovered data durable by rewriting it: a killed process may have left it only in the page
    /// cache, and after a failed sync even marked as clean.
    fn confirm(&self, log: Option<FileEnd>, answers: Option<u64>) -> Result<(), RecoverError> {
        if self.clean {
            return Ok(());
        }
        let log = log.map(|FileEnd { number, len: end }| (LOG.name(number), end as usize));
        let answers = answers.map(|number| (ANSWERS.name(number), usize::MAX));
        for (name, end) in log.into_iter().chain(answers) {
            let bytes = read_file(self.disk, &name)?;
            let known = &bytes[..end.min(bytes.len())];
            let write = || {
                let file = self.disk.open(&name)?;
                disk::write_all(&*file, known, 0)?;
                file.sync()
            };
            write().map_err(|error| io_error(self.disk, "write", &name, error))?;
        }
        Ok(())
    }

    /// Whether a dead letter is still valid. If a crash lost its outcome record, the file finishes the write.
    /// If the write has since been delivered, the file is removed.
    fn is_dead(&mut self, slot: Slot, sequence: u64, letter: &DeadLetter) -> bool {
        let name = self.state.node(slot).map_or(&letter.node, |node| &node.name);
        let now = self.state.slot(name).filter(|now| *now != slot);
        let again = now.and_then(|now| self.state.progress(now, sequence));
        // Copied for an unfinished clone, or dead-lettered under an earlier subscription and rewound under
        // this one.
        if self.state.node(slot).is_some_and(|node| node.source.is_some())
            || again.is_some_and(|again| again.state == DeliveryState::Pending)
        {
            let _ = dead_letters::remove(self.disk, &[(slot, sequence)]);
            return false;
        }
        match self.state.progress(slot, sequence).map(|progress| progress.state) {
            None | Some(DeliveryState::Dead) => true,
            // Dead-lettered, then rewound.
            Some(DeliveryState::Pending) if self.state.is_rewound(slot, sequence) => {
                let _ = dead_letters::remove(self.disk, &[(slot, sequence)]);
                false
            }
            Some(DeliveryState::Pending) => {
                let (attempts, status, error) = (letter.attempts, letter.status, letter.error.clone());
                let state = DeliveryState::Dead;
                let outcome = Record::Finished { slot, sequence, state, attempts, status, digest: 0, error };
                // Must be written before any other record for this write.
                self.outcomes.push(outcome.clone());
                self.state.apply(outcome).is_ok()
            }
            Some(_) => {
                let _ = dead_letters::remove(self.disk, &[(slot, sequence)]);
                false
            }
        }
    }

    /// The dead letters that were being retried. An exit without [`Record::Closed`] counts as one more
    /// attempt.
    fn retried(
        &self,
        dead: &BTreeMap<(Slot, u64), StoredDeadLetter>,
    ) -> Result<BTreeMap<(Slot, u64), RetriedDeadLetter>, RecoverError> {
        let mut found = BTreeMap::new();
        for (key @ (slot, sequence), stored) in dead {
            let name = self.state.node(*slot).map_or(&stored.letter.node, |node| &node.name);
            let Some(RetryCounts { mut attempts, failures }) =
                stored.state.retrying.filter(|_| self.state.slot(name).is_some())
            else {
                continue;
            };
            if !self.clean {
                attempts += 1;
                dead_letters::write(
                    self.disk,
                    *slot,
                    &stored.letter,
                    &stored.write,
                    Some(RetryCounts { attempts, failures }),
                )
                .map_err(|error| {
                    io_error(self.disk, "write", &dead_letters::name(*slot, *sequence), error)
                })?;
            }
            found.insert(*key, RetriedDeadLetter::new(stored, RetryCounts { attempts, failures }));
        }
        Ok(found)
    }

    /// Reads the answers files; returns the number for the next one.
    fn answers(&mut self, numbers: &[u64]) -> Result<u64, RecoverError> {
        for (index, number) in numbers.iter().enumerate() {
            let name = ANSWERS.name(*number);
            let bytes = read_file(self.disk, &name)?;
            let head = file_head(self.disk, ANSWERS, *number, &bytes)?;
            let end =
                match numbers.get(index + 1).map(|next| self.answers_before(*next)).transpose()?.flatten() {
                    Some(FileEnd { number: previous, len: end }) if previous == *number => End::Exactly(end),
                    _ => End::Open,
                };
            let (keys, newest) = (&mut self.keys, &mut self.newest_ms);
            keys.add_file(*number as u32, bytes.len() as u64);
            let mut begins = true;
            frame::scan(&bytes, head.salt, end, |frame| {
                if std::mem::take(&mut begins) {
                    return Ok(());
                }
                *newest = (*newest).max(frame.at_ms);
                let mut input = Input(frame.payload);
                while !input.is_empty() {
                    let before = input.0.len();
                    let offset = frame.payload_at + (frame.payload.len() - before) as u64;
                    let entry = responses::decode(&mut input)?;
                    let len = (before - input.0.len()) as u32;
                    let place = ResponseLocation { file: *number as u32, offset: offset as u32, len };
                    let responses::SavedResponse { scope, body, sequence, at_ms, rank, response } = entry;
                    let answered = response.is_some();
                    keys.insert(scope, Key { sequence, body, at_ms, place: Some(place), answered, rank });
                }
                Ok(())
            })
            .map_err(|damage| damaged(self.disk, &name, damage.offset, damage.what))?;
        }
        Ok(numbers.last().map_or(1, |last| last + 1))
    }
}

/// The first frame of an answers file: number and valid length of the previous file.
pub(crate) fn answers_beginning(previous: Option<FileEnd>) -> Vec<u8> {
    let mut frame = frame::begin();
    if let Some(FileEnd { number, len: end }) = previous {
        put_number(&mut frame, number);
        put_number(&mut frame, end);
    }
    frame
}

/// Upper bound for a snapshot, which only lists the nodes.
const MAX_SNAPSHOT: u32 = 64 << 20;

/// Checks that every spooled body that a node still needs exists, and removes orphaned ones.
fn check_bodies(disk: &dyn Disk, recovered: &Recovered) -> Result<(), RecoverError> {
    let mut known = HashSet::new();
    for (sequence, body) in &recovered.bodies {
        let Some(name) = body.guard.as_ref().map(|guard| guard.name()) else { continue };
        known.insert(name.to_owned());
        if !recovered.state.is_open(*sequence) {
            continue;
        }
        let len = match disk.open(name).and_then(|file| file.len()) {
            Ok(len) => len,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged(disk, name, 0, "the body of an undelivered write is missing"));
            }
            Err(error) => return Err(io_error(disk, "open", name, error)),
        };
        if len != body.len {
            return Err(damaged(disk, name, len.min(body.len), "the body has the wrong length"));
        }
    }
    let files = disk.list(spool::FOLDER).map_err(|error| io_error(disk, "read", spool::FOLDER, error))?;
    for file in files.iter().map(|file| format!("{}/{file}", spool::FOLDER)) {
        if !known.contains(&file) {
            let _ = disk.remove(&file);
        }
    }
    Ok(())
}
