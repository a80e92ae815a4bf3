//! Recovery: rebuilds the in-memory state by replaying the files.
//!
//! **Damage is reported, not repaired.** Recovery removes only what a crash can have left: a tail that was never
//! acknowledged, unfinished files, and files whose removal was under way. What it keeps, it makes durable, so that
//! the new process does not build on data that a power cut could still take away.

mod answers;
mod bodies;
mod dead_letter_files;
mod segments;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::dead_letters::{self, RetriedDeadLetter};
use super::files::{ANSWERS, LOG, RecoverError, damaged, io_error, numbered, read_file};
use super::keys::Keys;
use super::notes::Notes;
use super::pages::Pages;
use super::spool;
use super::state::State;
use crate::disk::{self, Disk, DiskFile};
use crate::format::record::{DeliveryKey, FileEnd, Record, SpoolRef};
use crate::{DeadLetter, SpooledBody};

pub(crate) use answers::answers_beginning;

/// The folders of a log.
pub(crate) const FOLDERS: [&str; 4] = [LOG.folder, ANSWERS.folder, spool::FOLDER, dead_letters::FOLDER];

/// The folders whose newest file is appended to.
pub(crate) const JOURNAL_FOLDERS: [&str; 2] = [LOG.folder, ANSWERS.folder];

/// The result of recovery.
pub(crate) struct Recovered {
    pub(crate) state: State,
    pub(crate) keys: Keys,
    pub(crate) notes: Notes,
    pub(crate) pages: Pages,
    /// The files of the segments, by number.
    pub(crate) files: HashMap<u64, Arc<dyn DiskFile>>,
    /// The spooled bodies, by sequence.
    pub(crate) bodies: BTreeMap<u64, SpooledBody>,
    pub(crate) dead_letters: BTreeMap<DeliveryKey, DeadLetter>,
    /// The dead letters that are being retried.
    pub(crate) retried: BTreeMap<DeliveryKey, RetriedDeadLetter>,
    pub(crate) last_segment: Option<FileEnd>,
    /// The number for the next answers file.
    pub(crate) next_answers: u64,
    /// Whether the log was closed cleanly, or never written to.
    pub(crate) clean: bool,
    /// The newest timestamp in the log.
    pub(crate) newest_ms: u64,
    /// Outcomes that recovery inferred and that are still to be written.
    pub(crate) inferred_records: Vec<Record>,
}

/// A recovery in progress. The fields are those of [`Recovered`].
struct Replay<'a> {
    disk: &'a dyn Disk,
    state: State,
    keys: Keys,
    notes: Notes,
    bodies: BTreeMap<u64, SpoolRef>,
    files: HashMap<u64, Arc<dyn DiskFile>>,
    newest_ms: u64,
    clean: bool,
    inferred_records: Vec<Record>,
}

/// Reads everything on a disk and removes leftover files.
pub(crate) fn recover(shared_disk: &Arc<dyn Disk>, remember_ms: u64) -> Result<Recovered, RecoverError> {
    let disk = &**shared_disk;
    make_folders(disk)?;

    let segments = numbered(disk, LOG)?;
    let answers_files = numbered(disk, ANSWERS)?;
    let mut stored_letters = dead_letters::load(disk)?;
    // The last segment is never deleted. Starting afresh would use the sequences in these files again.
    if segments.is_empty() && (!answers_files.is_empty() || !stored_letters.is_empty()) {
        return Err(damaged(disk, LOG.folder, 0, "all segments are missing"));
    }

    let (pages, notes) = Pages::load(disk)?;
    let mut replay = Replay::new(disk, notes, remember_ms);
    let last_segment = replay.read_segments(&segments)?;
    let next_answers = replay.read_answers_files(&answers_files)?;
    if !replay.clean {
        rewrite_last_files(disk, last_segment, answers_files.last().copied())?;
    }

    stored_letters.retain(|key, stored| replay.reconcile_dead_letter(*key, &stored.letter));
    let retried = replay.resume_retries(&stored_letters)?;

    // A killed process may have left names that are not durable either.
    for folder in FOLDERS {
        sync_folder(disk, folder)?;
    }

    let bodies = bodies::keep_all(shared_disk, replay.bodies);
    bodies::check_and_remove_orphans(disk, &bodies, &replay.state)?;
    pages.remove_unlisted(disk);

    Ok(Recovered {
        state: replay.state,
        keys: replay.keys,
        notes: replay.notes,
        pages,
        files: replay.files,
        bodies,
        dead_letters: stored_letters.into_iter().map(|(key, stored)| (key, stored.letter)).collect(),
        retried,
        last_segment,
        next_answers,
        clean: replay.clean,
        newest_ms: replay.newest_ms,
        inferred_records: replay.inferred_records,
    })
}

impl<'a> Replay<'a> {
    /// Starts from the notes that were saved at the last trim.
    fn new(disk: &'a dyn Disk, notes: Notes, remember_ms: u64) -> Self {
        Self {
            disk,
            state: State::empty(),
            keys: Keys::new(remember_ms),
            notes,
            bodies: BTreeMap::new(),
            files: HashMap::new(),
            newest_ms: 0,
            clean: true,
            inferred_records: Vec::new(),
        }
    }
}

fn make_folders(disk: &dyn Disk) -> Result<(), RecoverError> {
    for folder in [""].into_iter().chain(FOLDERS) {
        disk.make_folder(folder).map_err(|error| io_error(disk, "create", folder, error))?;
    }
    sync_folder(disk, "")
}

fn sync_folder(disk: &dyn Disk, folder: &str) -> Result<(), RecoverError> {
    disk.sync_folder(folder).map_err(|error| io_error(disk, "sync", folder, error))
}

/// Makes the files durable that the last process had open. It may have left their data only in the page cache, and
/// after a failed sync even marked as clean. So a sync alone would not do.
fn rewrite_last_files(
    disk: &dyn Disk,
    segment: Option<FileEnd>,
    answers_file: Option<u64>,
) -> Result<(), RecoverError> {
    if let Some(segment) = segment {
        rewrite(disk, &LOG.name(segment.number), segment.len as usize)?;
    }
    if let Some(number) = answers_file {
        rewrite(disk, &ANSWERS.name(number), usize::MAX)?;
    }
    Ok(())
}

/// Writes up to `max_len` bytes of a file over themselves, and syncs them.
fn rewrite(disk: &dyn Disk, name: &str, max_len: usize) -> Result<(), RecoverError> {
    let bytes = read_file(disk, name)?;
    let failed = |error| io_error(disk, "write", name, error);

    let file = disk.open(name).map_err(failed)?;
    disk::write_all(&*file, &bytes[..max_len.min(bytes.len())], 0).map_err(failed)?;
    file.sync().map_err(failed)
}
