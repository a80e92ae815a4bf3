//! The only writer of a backup's directory: it stores what the primary sends.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use daemon::private;
use mirror::{Change, Tree};
use parking_lot::Mutex;
use rustix::fs::OFlags;
use standby::{Id, Position};

use crate::archive::{Archive, CHANGES, COPIES, LOCK};
use crate::copy::Copy;
use crate::faults::Part;
use crate::log::{Cursor, Depth, Writer};
use crate::mark::Mark;
use crate::next_copy::{NEXT, NextCopy};
use crate::timeline::State;
use crate::{checksums, disk, log, place};

/// Locked for as long as a follower runs.
const RUNNING: &str = "follower.lock";

/// The group that a backup follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Its name.
    pub name: String,
    /// Tells it from an earlier group of that name.
    pub group: Id,
}

/// The end of the history.
#[derive(Default)]
pub(crate) struct Tip {
    /// The last state that can be restored.
    pub(crate) newest: Option<State>,
    /// Changes can be appended to it. Otherwise the next refill begins a new chain, with a copy.
    pub(crate) is_open: bool,
    pub(crate) writer: Option<Writer>,
    /// Changes have been passed to the writer since the last mark.
    pub(crate) has_unmarked: bool,
    /// Those are of a refill, and the next copy has them too. So they must not be dropped without it.
    pub(crate) is_refilling: bool,
    /// The last catch-up has filled the disk.
    pub(crate) lacks_room_for_draft: bool,
    /// It is stored with the next mark.
    pub(crate) description: Option<String>,
}

/// Its methods block. One thread passes it what the primary sends, and another may look after the copies meanwhile.
pub struct Follower {
    pub(crate) archive: Archive,
    /// Taken before `tip`, and held for long.
    pub(crate) next_copy: Mutex<Option<NextCopy>>,
    pub(crate) tip: Mutex<Tip>,
    /// The keys of the contents that the last description names. It is locked while contents are fetched.
    pub(crate) described: Mutex<BTreeSet<String>>,
    running: File,
}

impl Follower {
    /// Fails unless a backup of the group with this name can be kept in this directory. It changes nothing.
    ///
    /// # Errors
    /// If the directory has other files, or the backup of another service.
    pub fn check_directory(directory: &Path, name: &str) -> anyhow::Result<()> {
        let shown = directory.display();
        if Archive::is_at(directory) {
            let copy = Archive::open(directory)?.newest_copy()?;
            if let Some(other) = copy.as_ref().map(Copy::name).filter(|other| *other != name) {
                bail!("{shown} has the backup of {other}: name another directory");
            }
            return Ok(());
        }

        let is_empty = match directory.read_dir() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            entries => {
                let mut entries = entries.with_context(|| format!("cannot use {shown}"))?;
                entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
            }
        };
        ensure!(
            is_empty || directory.join(RUNNING).exists(),
            "{shown} has other files: name a new or empty directory"
        );
        Ok(())
    }

    /// Whether a backup has ever begun here. Otherwise its disk may not be mounted.
    pub fn has_begun(directory: &Path) -> bool {
        directory.join(RUNNING).exists() || Archive::is_at(directory)
    }

    /// Creates the directory if need be, and marks it as that of a backup.
    ///
    /// # Errors
    /// Also if its file system would lose something.
    pub fn begin(directory: &Path) -> anyhow::Result<()> {
        place::check_file_system(directory)?;

        let create = || {
            fs::create_dir_all(directory)?;
            create_lock_file(&directory.join(RUNNING))?;
            Tree::open(directory)?.sync()
        };
        create().with_context(|| format!("cannot write to {}", directory.display()))
    }

    /// Begins a backup if need be, and finds the end of its history.
    ///
    /// # Errors
    /// Also if another follower uses it.
    pub fn open(directory: &Path, name: &str) -> anyhow::Result<Self> {
        Self::check_directory(directory, name)?;
        let shown = directory.display();
        let cannot_write = || format!("cannot write to {shown}");

        if !Self::has_begun(directory) {
            Self::begin(directory)?;
        }
        let running = create_lock_file(&directory.join(RUNNING)).with_context(cannot_write)?;
        match running.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another `standby-runner backup --follow` writes to {shown}: stop it first")
            }
            locked => locked.with_context(cannot_write)?,
        }
        prepare(directory).with_context(cannot_write)?;

        let archive = Archive::at(directory);
        if let Err(error) = begin_records(&archive) {
            tracing::warn!("cannot note what {shown} has: {error:#}");
        }
        let tip = find_tip(&archive)?;
        Ok(Self {
            archive,
            next_copy: Mutex::default(),
            tip: Mutex::new(tip),
            described: Mutex::default(),
            running,
        })
    }

    /// Fails if the directory is no longer the one that was opened, as when its disk was unmounted.
    ///
    /// # Errors
    /// That.
    pub fn check_is_in_place(&self) -> io::Result<()> {
        let identity = |file: fs::Metadata| (file.dev(), file.ino());
        let opened = identity(self.running.metadata()?);

        match self.archive.directory.join(RUNNING).metadata().map(identity) {
            Ok(present) if present == opened => Ok(()),
            _ => Err(io::Error::other("the backup is no longer there")),
        }
    }

    /// The backup that it writes.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// The last state that can be restored.
    pub fn newest(&self) -> Option<Mark> {
        self.tip.lock().newest.as_ref().map(State::mark)
    }

    /// The state of the last plain copy.
    pub fn newest_copy(&self) -> Option<Mark> {
        self.tip.lock().newest.as_ref().map(|newest| newest.copy.mark())
    }

    /// How many bytes its disk can still take.
    pub fn room(&self) -> u64 {
        Tree::open(&self.archive.directory).and_then(|disk| disk.room()).map_or(0, |room| room.bytes)
    }

    /// Whether its disk is too full for a change.
    pub fn is_short_of_room(&self) -> bool {
        Tree::open(&self.archive.directory).is_ok_and(|disk| !disk.has_room())
    }

    /// The position after which it can take the service's changes. Without one, it needs to [catch up](Self::catch_up).
    pub fn resume(&self, origin: &Origin) -> Option<Position> {
        let mut tip = self.tip.lock();
        if tip.is_refilling {
            return None;
        }

        tip.drop_unmarked();
        tip.continuable_for(origin).map(|newest| newest.mark.position)
    }

    /// Stores one of the service's changes. It counts once a mark follows.
    ///
    /// # Errors
    /// Those of the disk. The backup then goes on from its last mark.
    pub fn append(&self, encoded: &[u8]) -> io::Result<()> {
        if Change::decode(encoded)?.alters_nothing() {
            return Ok(());
        }
        self.tip.lock().change(&self.archive, encoded)
    }

    /// Declares that the changes so far lead to this state.
    ///
    /// # Errors
    /// As for [`Self::append`].
    pub fn mark(&self, mark: Mark) -> io::Result<()> {
        self.tip.lock().mark(&self.archive, mark).map(drop)
    }

    /// The newest state is not what it should be. So the next catch-up compares everything, and makes another copy.
    pub(crate) fn give_chain_up(&self, why: impl std::fmt::Display) {
        tracing::error!("{why}; check the disk; the backup goes on with a new copy");
        self.tip.lock().is_open = false;
    }

    /// Whether the changes that arrive are of use. If not, it needs to catch up.
    pub fn is_on_course(&self) -> bool {
        self.tip.lock().is_open
    }
}

impl Tip {
    pub(crate) fn continuable_for(&self, origin: &Origin) -> Option<&State> {
        self.newest.as_ref().filter(|newest| self.is_open && newest.copy.group() == origin.group)
    }

    /// The next primary may lack them.
    pub(crate) fn drop_unmarked(&mut self) {
        self.is_refilling = false;
        if std::mem::take(&mut self.has_unmarked) {
            self.writer = None;
        }
    }

    /// A writer that has failed is dropped, and the next one begins at the last mark.
    fn write<T>(
        &mut self,
        archive: &Archive,
        write: impl FnOnce(&mut Writer) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut writer = match (self.writer.take(), &self.newest) {
            (Some(writer), _) => writer,
            (None, Some(newest)) if self.is_open => Writer::continue_at(&archive.changes(), newest.end)?,
            (None, _) => return Err(io::Error::other("the backup needs a new copy")),
        };

        let written = write(&mut writer)?;
        self.writer = Some(writer);
        Ok(written)
    }

    pub(crate) fn change(&mut self, archive: &Archive, encoded: &[u8]) -> io::Result<()> {
        self.has_unmarked = true;
        self.write(archive, |writer| writer.change(encoded))
    }

    pub(crate) fn mark(&mut self, archive: &Archive, mark: Mark) -> io::Result<Cursor> {
        let news = self.description.clone();
        let (described_at, end) = self.write(archive, |writer| {
            let described_at = news.map(|description| writer.describe(&description)).transpose()?;
            Ok((described_at, writer.mark(mark)?))
        })?;

        self.has_unmarked = false;
        self.is_refilling = false;
        self.description = None;
        if let Some(newest) = &mut self.newest {
            newest.mark = mark;
            newest.end = end;
            newest.described_at = described_at.or(newest.described_at);
        }
        Ok(end)
    }
}

fn prepare(directory: &Path) -> io::Result<()> {
    // The service's files may be readable by all, and rely on the directories above them.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;

    fs::create_dir_all(directory.join(COPIES))?;
    fs::create_dir_all(directory.join(CHANGES))?;
    create_lock_file(&directory.join(LOCK))?;
    disk::remove_tree(&directory.join(NEXT))
}

/// Any user who can read the file can lock it. A private directory is not enough, since a copy may lose that mode.
fn create_lock_file(path: &Path) -> io::Result<File> {
    let no_link = OFlags::NOFOLLOW.bits().cast_signed();
    let file = private::file_options().append(true).create(true).custom_flags(no_link).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    Ok(file)
}

/// A backup that is new, or that a version up to 0.6 has kept, is taken as it is. From then on, a loss is noticed.
fn begin_records(archive: &Archive) -> anyhow::Result<()> {
    if archive.recorded_changes().is_some() {
        return Ok(());
    }

    let may_be_unchecked = |copy: &Copy| !copy.point.promises_checksums && !copy.has_checksums();
    if let Some(copy) = archive.newest_copy()?.filter(may_be_unchecked) {
        checksums::postpone(&copy.path)?;
    }
    Ok(archive.record_changes(archive.kept_changes()?)?)
}

/// The chain would seem to end earlier than it did.
fn lost_last_file(archive: &Archive) -> Option<String> {
    let last = archive.recorded_changes().map(|kept| kept.last).filter(|last| *last > 0)?;
    let path = log::path_of(&archive.changes(), last);
    (!path.exists()).then(|| format!("{} is missing", path.display()))
}

fn find_tip(archive: &Archive) -> anyhow::Result<Tip> {
    let Some(copy) = archive.newest_copy()? else { return Ok(Tip::default()) };

    let ending = archive.walk(&copy, None, Depth::Marks, |_| {});
    let damage = ending.damage.map(|damage| damage.to_string()).or_else(|| lost_last_file(archive));
    if let Some(damage) = &damage {
        tracing::error!("{damage}; check the disk; the backup goes on with a new copy");
        archive.note(Part::Changes(copy.label()), Some(damage.clone()));
    }

    // A copy that an archiver has given back lacks the sockets, and cannot become a link.
    let is_own = copy.path.starts_with(archive.directory.join(COPIES));
    let is_open = ending.is_end_of_log && damage.is_none() && is_own;
    Ok(Tip { is_open, newest: Some(ending.last), ..Tip::default() })
}
