//! This machine's copy: the state directory with the files and their marks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::state_dir::StateDir;
use mirror::{Change, Journal, Operation, OtherChange, OwnChanges, Trail, Tree};
use parking_lot::Mutex;
use standby::{CopyMarks, Halt, Id, Integrity, Local, Position, Record};

use crate::lookout::{LONGEST_SEARCH, LONGEST_SEARCH_UNDER_SEAL, Lookout, file_time_now};
use crate::marks_file::{MARKS, Stored};
use crate::reached::{self, Reached};
use crate::reserve::{self, Reserve};
use crate::seal::{self, Seal};
use crate::{last_record, privacy};

const FORMAT: u32 = 1;
pub(crate) const DATA: &str = "data";
/// Holds versions of files that a repair has overwritten.
pub(crate) const OUTVOTED: &str = "outvoted";
/// Holds versions of files that no other copy had when a refill replaced them.
pub(crate) const RESCUED: &str = "rescued";
const TRAIL: &str = "trail";
/// Lists the files that the service has used on this machine outside the mirror.
pub(crate) const TOUCHED: &str = "touched.json";
/// Says when the service has last run on this machine, and whether its last start has failed.
pub(crate) const STARTS: &str = "starts.json";
/// The runner's own entries in the state directory. Any other may have data of the service.
pub(crate) const BOOKKEEPING: [&str; 7] =
    [MARKS, TRAIL, TOUCHED, STARTS, last_record::FILE_NAME, reached::FILE_NAME, reserve::FILE_NAME];

/// What a start has to look for: files that were changed while no runner ran.
struct Vetting {
    own_changes: OwnChanges,
    started: SystemTime,
    had_position: bool,
}

/// A file that another program has changed, or why the search for one has failed.
pub(crate) struct ForeignChange {
    description: String,
    is_certain: bool,
}

pub(crate) struct LocalCopy {
    pub(crate) id: Id,
    pub(crate) tree: Tree,
    pub(crate) trail: Arc<Trail>,
    /// Held by a thread that applies another machine's changes, which goes on for a moment after its task ends.
    pub(crate) applying: Arc<tokio::sync::Mutex<()>>,
    /// The last runner on it did not stop in order.
    pub(crate) was_interrupted: bool,
    dir: StateDir,
    stored: Mutex<Stored>,
    /// The file of the marks, and what it holds.
    file: Mutex<(File, Vec<u8>)>,
    /// Its head is the copy's position.
    journal: Mutex<Option<Arc<Journal>>>,
    reached: Reached,
    vetting: Option<Vetting>,
    lookout: Lookout,
    has_seal: bool,
    /// The last epoch that the runner before this one has seen.
    earlier_epoch: u64,
    /// `None` if the disk had no room even for an empty file.
    reserve: Option<Reserve>,
    has_room: AtomicBool,
    /// The last position at which the next change did not fit, and the size of that change.
    stuck: Mutex<Option<(Position, u64)>>,
}

impl LocalCopy {
    /// When this machine got its state directory, in milliseconds since 1970. It blocks.
    pub(crate) fn created(&self) -> io::Result<i64> {
        // That file is written only once.
        let format = self.dir.file("standby-runner.format").metadata()?;
        Ok(format.mtime().saturating_mul(1000) + format.mtime_nsec() / 1_000_000)
    }

    /// Locks the state directory. Until [`Self::close`], a power cut makes the copy doubtful.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let (dir, data) = (StateDir::open(path)?, path.join(DATA));
        dir.check_format("standby-runner", FORMAT)?;
        // A service that found the plain files could change them behind the mirror's back.
        dir.restrict(|name| [DATA, OUTVOTED, RESCUED].contains(&name) || BOOKKEEPING.contains(&name));
        if let Some(exposure) = privacy::exposure_of_state_dir(path) {
            // A machine of a group keeps running, and fails `status` instead.
            let is_in_use = Self::peek(path)?.is_some_and(|marks| marks.group.is_some());
            ensure!(is_in_use, Failure::configuration(exposure));
        }
        fs::create_dir_all(&data).with_context(|| format!("cannot create {}", data.display()))?;
        seal::lift(&data)
            .with_context(|| format!("{0} is still read-only: run `umount {0}`", data.display()))?;

        let cannot_write = || format!("cannot write to {}", path.display());
        let boot = present_boot()?;
        let mut stored = Stored::of(&dir, &data, is_empty(&data)?)?;
        let (trail, own_changes) =
            Trail::open(&dir.file(TRAIL), &data, stored.ending(&boot)).with_context(cannot_write)?;
        stored.keeps_trail = true;

        // A clean stop writes the marks last.
        let had_position = stored.marks.position.is_some();
        let stopped = dir.file(MARKS).metadata()?.modified()?;
        let own_changes = if had_position { Some(OwnChanges::until(stopped)) } else { own_changes };
        let vetting =
            own_changes.map(|own_changes| Vetting { own_changes, started: file_time_now(), had_position });

        let was_interrupted = stored.marks.boot.is_some();
        let position = stored.marks.start(&boot);
        position.map_or(Ok(()), |position| trail.begin(position)).with_context(cannot_write)?;

        let reached = dir.file(reached::FILE_NAME);
        let reached = Reached::open(&reached).with_context(|| {
            format!("cannot use {}: check the disk and the permissions", reached.display())
        })?;

        // Without a trail or a clean stop, nothing shows that the files are those that the last runner has left.
        let earlier_epoch = stored.marks.epoch.max(reached.get().map_or(0, |reached| reached.epoch));
        if vetting.is_none() && stored.marks.group.is_some() {
            stored.suspect_after = Some(earlier_epoch);
        }

        let copy = Self {
            id: stored.marks.copy,
            tree: Tree::open(&data)?,
            trail: Arc::new(trail),
            applying: Arc::default(),
            was_interrupted,
            stored: Mutex::new(stored),
            file: Mutex::new((File::options().write(true).open(dir.file(MARKS))?, Vec::new())),
            journal: Mutex::new(position.map(Journal::new)),
            reached,
            vetting,
            lookout: Lookout::default(),
            has_seal: false,
            earlier_epoch,
            reserve: Reserve::open(&dir.file(reserve::FILE_NAME)).ok(),
            has_room: AtomicBool::new(true),
            stuck: Mutex::default(),
            dir,
        };
        // A full disk must not keep the runner from starting. A copy that has noted too little only leads less.
        let _ = copy.note_position();
        copy.mark(|_| {})?;
        Ok(copy)
    }

    /// A copy that was emptied or restored in place would otherwise lead, or be trusted where its trail says nothing.
    pub(crate) fn find_foreign_change(&self) -> Option<ForeignChange> {
        let Vetting { own_changes, started, had_position } = self.vetting.as_ref()?;
        let data = self.dir.file(DATA);

        let (description, is_certain) = match own_changes.find_other(&self.tree, *started, LONGEST_SEARCH) {
            Ok(other) => {
                let OtherChange { path, is_certain } = other?;
                (format!("{path} in {} was changed while no runner ran", data.display()), is_certain)
            }
            Err(error) => (format!("cannot read {error} in {}", data.display()), false),
        };
        // After a clean stop, no change is the runner's own.
        Some(ForeignChange { description, is_certain: is_certain || *had_position })
    }

    /// Keeps other programs from changing the copy. [`Self::find_recent_change`] notices those that still do.
    pub(crate) fn seal(&mut self) -> io::Result<Seal> {
        Seal::apply(&self.dir.file(DATA)).inspect(|_| self.has_seal = true)
    }

    /// A change that another program has made since the last call.
    pub(crate) fn find_recent_change(&self) -> Option<ForeignChange> {
        self.find_change_within(LONGEST_SEARCH)
    }

    /// The same while clients wait. A seal makes such a change so rare that they do not wait for all of a large tree.
    pub(crate) fn find_change_before_takeover(&self) -> Option<ForeignChange> {
        self.find_change_within(if self.has_seal { LONGEST_SEARCH_UNDER_SEAL } else { LONGEST_SEARCH })
    }

    fn find_change_within(&self, limit: Duration) -> Option<ForeignChange> {
        // The probes report a disk that fails.
        let path = self.lookout.look(&self.tree, &self.trail, limit).ok()??;
        let description = format!("another program has changed {path} in {}", self.dir.file(DATA).display());
        Some(ForeignChange { description, is_certain: true })
    }

    /// If the finding may be wrong, the copy is only compared, and may still lead.
    pub(crate) fn distrust(&self, finding: &ForeignChange) {
        self.stored.lock().suspect_after = Some(self.earlier_epoch);
        if finding.is_certain {
            tracing::warn!("{}: this copy is no longer intact", finding.description);
            self.doubt();
        } else {
            tracing::warn!("{}: all files will be compared", finding.description);
            // If the disk refuses, the next write of the marks has it.
            let _ = self.mark(|_| {});
            self.forget_history();
        }
    }

    /// See [`Stored::suspect_after`].
    pub(crate) fn suspect_after(&self) -> Option<u64> {
        self.stored.lock().suspect_after
    }

    /// A refill undoes whatever has happened to the files.
    pub(crate) fn end_suspicion(&self) {
        self.stored.lock().suspect_after = None;
    }

    /// The marks of a directory that a runner may be using.
    pub(crate) fn peek(path: &Path) -> anyhow::Result<Option<CopyMarks>> {
        Ok(Stored::read(path)?.map(|stored| stored.marks))
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn marks(&self) -> CopyMarks {
        self.stored.lock().marks.clone()
    }

    pub(crate) fn journal(&self) -> Option<Arc<Journal>> {
        self.journal.lock().clone()
    }

    pub(crate) fn local(&self) -> Local {
        let position = self.journal().map(|journal| journal.head());
        Local {
            integrity: self.stored.lock().marks.integrity,
            position,
            reached: self.reached.get(),
            has_room: self.has_room.load(Ordering::Relaxed),
        }
    }

    /// Measures the free space, and fails if the directory has been taken away.
    pub(crate) fn inspect(&self) -> anyhow::Result<()> {
        let has_room = self.tree.has_room() && !self.is_stuck();
        if self.has_room.swap(has_room, Ordering::Relaxed) && !has_room {
            tracing::error!("the disk of {} is full: make room on it", self.path().display());
        }
        if let Some(reserve) = &self.reserve {
            // A file system that cannot allocate in advance does without.
            let _ = reserve.restore(&self.tree);
        }

        let data = self.dir.file(DATA);
        if !data.metadata().is_ok_and(|found| found.ino() == self.stored.lock().directory.0) {
            self.doubt();
            bail!(
                "{} has gone while the runner ran: start it again, and this machine is refilled",
                data.display()
            );
        }
        Ok(())
    }

    /// Frees space for a change that the primary has already accepted. Returns whether it could.
    pub(crate) fn make_room(&self, change: &Change<'_>) -> bool {
        self.reserve.as_ref().is_some_and(|reserve| reserve.give(change.most_bytes()))
    }

    /// The disk counts as full until this change would fit, or the copy has got past it.
    pub(crate) fn has_no_room_for(&self, change: &Change<'_>) {
        *self.stuck.lock() = self.journal().map(|journal| (journal.head(), change.most_bytes()));
    }

    fn is_stuck(&self) -> bool {
        let Some((position, bytes)) = *self.stuck.lock() else { return false };
        self.local().position == Some(position) && self.tree.room().is_ok_and(|room| room.bytes < bytes)
    }

    /// Checks what the store has. The next write of the marks remembers it.
    pub(crate) fn check(&self, record: Option<&Record>) -> Option<Halt> {
        let marks = &mut self.stored.lock().marks;
        let objection = marks.objection(record);
        if let Some(record) = record.filter(|_| objection.is_none() && marks.group.is_some()) {
            marks.accept(record);
        }
        objection
    }

    /// Changes the marks, and waits for the disk.
    pub(crate) fn mark(&self, change: impl FnOnce(&mut CopyMarks)) -> io::Result<()> {
        change(&mut self.stored.lock().marks);
        let (file, written) = &mut *self.file.lock();
        // A directory that cannot be read is not empty, and the marks may have to say that it has failed.
        if let Ok(is_empty) = is_empty(&self.dir.file(DATA)) {
            self.stored.lock().has_files = !is_empty;
        }
        let sector = self.stored.lock().sector()?;
        if sector != std::mem::take(written) {
            file.write_all_at(&sector, 0)
                .and_then(|()| file.sync_data())
                .map_err(|error| self.blame(&error))?;
        }
        *written = sector;
        Ok(())
    }

    /// Whatever this copy has is part of the group's history, or has been rescued.
    pub(crate) fn note_nothing_to_rescue(&self) -> io::Result<()> {
        if self.marks().may_have_more { self.mark(|marks| marks.may_have_more = false) } else { Ok(()) }
    }

    /// Writes the marks again, and waits for the disk.
    pub(crate) fn probe(&self) -> io::Result<()> {
        self.file.lock().1.clear();
        self.mark(|_| {})
    }

    /// Notes how far this copy has come. That must happen before the record's floor can be raised so far, or a copy
    /// whose runner was killed would look like one that was rolled back.
    pub(crate) fn note_position(&self) -> io::Result<()> {
        let Some(journal) = self.journal() else { return Ok(()) };
        self.reached.note(journal.head()).map_err(|error| self.blame(&error))
    }

    /// Like [`Self::note_position`], and waits for the disk.
    pub(crate) fn secure_position(&self) -> io::Result<()> {
        self.note_position()?;
        self.reached.sync().map_err(|error| self.blame(&error))
    }

    pub(crate) fn secured_position(&self) -> Option<Position> {
        self.reached.synced()
    }

    pub(crate) fn forget_position(&self) {
        *self.journal.lock() = None;
    }

    /// Lets the trail say that the copy has come to its present position, if it has one.
    pub(crate) fn mark_trail(&self) -> io::Result<()> {
        self.journal().map_or(Ok(()), |journal| self.trail.mark(journal.head()))
    }

    /// Any file may be wrong, so the next refill compares them all.
    pub(crate) fn forget_history(&self) {
        self.forget_position();
        if let Err(error) = self.trail.forget() {
            tracing::error!("{error}: delete it before the runner starts again");
        }
    }

    /// Changes may have been lost, so this copy must not lead.
    pub(crate) fn doubt(&self) {
        self.forget_history();
        if let Err(error) = self.mark(CopyMarks::doubt) {
            tracing::error!(
                %error,
                "cannot record that this copy is damaged: empty it before the runner starts again"
            );
        }
    }

    /// A change from another machine has failed. If only space was lacking, all earlier ones are still there.
    pub(crate) fn failed(&self, change: &Change<'_>, error: &io::Error) {
        let is_sync = matches!(change.operation, Operation::Sync { .. });
        if mirror::is_full(error) && !is_sync { self.forget_position() } else { self.doubt() }
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.tree.sync().inspect_err(|_| self.doubt()).map_err(|error| self.blame(&error))
    }

    /// Declares the files to be those of this position.
    pub(crate) fn complete(&self, position: Position) -> io::Result<Arc<Journal>> {
        self.sync()?;
        let _no_look = self.lookout.restart();
        self.trail.begin(position)?;
        self.trail.settle()?;
        self.reached.note(position).map_err(|error| self.blame(&error))?;
        self.mark(|marks| marks.integrity = Integrity::Intact)?;
        Ok(self.journal.lock().insert(Journal::new(position)).clone())
    }

    /// A clean stop: the copy stays intact through a reboot, and keeps its position.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.mark_trail()?;
        self.sync()?;
        self.trail.settle()?;
        let position = self.local().position;
        self.mark(|marks| marks.stop(position))
    }

    fn blame(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("cannot write to {}: {error}", self.path().display()))
    }
}

pub(crate) fn present_boot() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

pub(crate) fn is_empty(directory: &Path) -> anyhow::Result<bool> {
    let mut entries = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_restored_directory_is_a_new_doubtful_copy() {
        let dir = testkit::TempDir::new();
        fs::create_dir(dir.join(DATA)).unwrap();
        dir.write("data/note", "kept");
        let sample = r#"{"copy":5,"group":7,"epoch":12,"counter":3,"integrity":"intact","boot":null,
            "position":{"epoch":12,"number":40},"directory":[2,[1700000000,5]],"has_files":true}"#;
        dir.write(MARKS, sample);
        let copy = LocalCopy::open(&dir).unwrap();
        assert_ne!(copy.id, Id(5));
        assert_eq!((copy.marks().group, copy.marks().epoch), (Some(Id(7)), 12));
        assert_eq!((copy.local().integrity, copy.local().position), (Integrity::Doubtful, None));
    }

    #[test]
    fn a_directory_that_cannot_be_read_is_not_noted_as_empty() {
        let dir = testkit::TempDir::new();
        let copy = LocalCopy::open(&dir).unwrap();
        dir.write("data/note", "kept");
        copy.probe().unwrap();

        fs::rename(dir.join(DATA), dir.join("away")).unwrap();
        copy.probe().unwrap();
        assert!(Stored::read(&dir).unwrap().unwrap().has_files);
    }
}
