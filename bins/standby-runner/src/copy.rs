//! This machine's copy: the state directory with the files and their marks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::state_dir::StateDir;
use mirror::{Change, Journal, Operation, RelativePath, Time, Tree};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use standby::{Halt, Id, Integrity, Local, Marks, Position, Record};

use crate::reached::{self, Reached};
use crate::reserve::{self, Reserve};

const FORMAT: u32 = 1;
pub(crate) const DATA: &str = "data";
/// Holds versions of files that a repair has overwritten.
pub(crate) const OUTVOTED: &str = "outvoted";
const MARKS: &str = "copy.json";
/// The marks fill one sector and are overwritten in place, which works on a full disk too.
const SECTOR: usize = 512;
/// How long a start looks for files that were changed after the last stop.
const LONGEST_CHECK: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    marks: Marks,
    /// The inode and the birth time of the data directory that the marks are about.
    directory: (u64, Option<Time>),
    has_files: bool,
}

impl Stored {
    fn read(state_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = state_dir.join(MARKS);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let damaged = |error| {
            format!(
                "{} is damaged ({error}): move the state directory away, and this machine is refilled",
                path.display()
            )
        };
        Ok(Some(serde_json::from_slice(&bytes).map_err(|error| Failure::configuration(damaged(error)))?))
    }

    fn sector(&self) -> io::Result<Vec<u8>> {
        Ok(format!("{:1$}\n", serde_json::to_string(self)?, SECTOR - 1).into_bytes())
    }
}

pub(crate) struct LocalCopy {
    pub(crate) id: Id,
    pub(crate) tree: Tree,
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
    /// `None` if the disk had no room even for an empty file.
    reserve: Option<Reserve>,
    has_room: AtomicBool,
    /// The last position at which the next change did not fit, and the size of that change.
    stuck: Mutex<Option<(Position, u64)>>,
}

impl LocalCopy {
    /// Locks the state directory. Until [`Self::close`], a power cut makes the copy doubtful.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let (dir, data) = (StateDir::open(path)?, path.join(DATA));
        dir.check_format("standby-runner", FORMAT)?;
        // A service that found the plain files could change them behind the mirror's back.
        dir.restrict(|name| [DATA, MARKS, OUTVOTED, reached::FILE_NAME, reserve::FILE_NAME].contains(&name));
        fs::create_dir_all(&data).with_context(|| format!("cannot create {}", data.display()))?;
        let (found, is_empty) = (data.metadata()?, is_empty(&data)?);
        let directory = (found.ino(), found.created().ok().map(Time::from));
        let new = Marks::new(Id::of(rand::random()));
        let mut stored = match Stored::read(path)? {
            Some(stored) if stored.directory == directory && stored.marks.group.is_some() => stored,
            Some(Stored { mut marks, .. }) if !is_empty && marks.group.is_some() => {
                tracing::warn!("{} was moved or restored: it counts as a new copy", data.display());
                marks.doubt();
                Stored { marks: Marks { copy: new.copy, ..marks }, directory, has_files: true }
            }
            _ => {
                let why = "has files that belong to no group, and they would be overwritten: delete them if an \
                           interrupted init left them; else move them away, and name them in `init --from`";
                ensure!(is_empty, Failure::configuration(format!("{} {why}", data.display())));
                let stored = Stored { marks: new, directory, has_files: false };
                dir.write_atomic(MARKS, &stored.sector()?)
                    .with_context(|| format!("cannot write to {}", path.display()))?;
                stored
            }
        };
        let tree = Tree::open(&data)?;
        // A copy that was emptied or restored in place would otherwise lead, and overwrite the good ones.
        let changed = match stored.marks.position {
            Some(_) => tree.changed_after(dir.file(MARKS).metadata()?.modified()?, LONGEST_CHECK)?,
            None => (stored.has_files && is_empty).then(RelativePath::root),
        };
        if let Some(path) = changed.filter(|_| stored.marks.integrity == Integrity::Intact) {
            tracing::warn!(
                "{path} in {} was changed while no runner ran: this copy is no longer intact",
                data.display()
            );
            stored.marks.doubt();
        }
        let was_interrupted = stored.marks.boot.is_some();
        let position = stored.marks.start(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim());
        let reached = Reached::open(&dir.file(reached::FILE_NAME))
            .with_context(|| format!("cannot write to {}", path.display()))?;
        let copy = Self {
            id: stored.marks.copy,
            tree,
            applying: Arc::default(),
            was_interrupted,
            stored: Mutex::new(stored),
            file: Mutex::new((File::options().write(true).open(dir.file(MARKS))?, Vec::new())),
            journal: Mutex::new(position.map(Journal::new)),
            reached,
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

    /// The marks of a directory that a runner may be using.
    pub(crate) fn peek(path: &Path) -> anyhow::Result<Option<Marks>> {
        Ok(Stored::read(path)?.map(|stored| stored.marks))
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn marks(&self) -> Marks {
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
    pub(crate) fn mark(&self, change: impl FnOnce(&mut Marks)) -> io::Result<()> {
        change(&mut self.stored.lock().marks);
        let (file, written) = &mut *self.file.lock();
        let has_files = is_empty(&self.dir.file(DATA)).is_ok_and(|is_empty| !is_empty);
        self.stored.lock().has_files = has_files;
        let sector = self.stored.lock().sector()?;
        if sector != std::mem::take(written) {
            file.write_all_at(&sector, 0)
                .and_then(|()| file.sync_data())
                .map_err(|error| self.blame(&error))?;
        }
        *written = sector;
        Ok(())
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

    pub(crate) fn forget_position(&self) {
        *self.journal.lock() = None;
    }

    /// Changes may have been lost, so this copy must not lead.
    pub(crate) fn doubt(&self) {
        self.forget_position();
        if let Err(error) = self.mark(Marks::doubt) {
            tracing::error!(%error, "cannot note that this copy is damaged: empty it before the runner starts again");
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
        self.reached.note(position).map_err(|error| self.blame(&error))?;
        self.mark(|marks| marks.integrity = Integrity::Intact)?;
        Ok(self.journal.lock().insert(Journal::new(position)).clone())
    }

    /// A clean stop: the copy stays intact through a reboot, and keeps its position.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.sync()?;
        let position = self.local().position;
        self.mark(|marks| marks.stop(position))
    }

    fn blame(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("cannot write to {}: {error}", self.path().display()))
    }
}

/// Makes a path absolute, and resolves symbolic links in the part that exists.
pub(crate) fn real_path(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(_), Some((parent, name))) => Ok(real_path(parent)?.join(name)),
        (found, _) => found,
    }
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
}
