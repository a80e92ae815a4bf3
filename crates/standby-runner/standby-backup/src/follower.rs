//! The only writer of a backup's directory: it stores what the primary sends.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use daemon::private;
use mirror::{Change, Tree};
use parking_lot::{Mutex, MutexGuard};
use standby::{Id, Position};

use crate::archive::{Archive, CHANGES, COPIES, Copy, FILES, FORMAT, LOCK, POINT, Point};
use crate::draft::Draft;
use crate::log::{self, Cursor, Depth, Writer};
use crate::mark::{Mark, milliseconds};
use crate::restore::ReplayError;
use crate::timeline::State;
use crate::{disk, moment};

/// Locked for as long as a follower runs.
const RUNNING: &str = "follower.lock";
/// The first copy, until it is complete. It shares nothing, so the next run can go on with it.
const FIRST: &str = "first-copy.partial";
/// A later copy. Only the run that has made it knows which of its files are shared.
const NEXT: &str = "next-copy.partial";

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
    writer: Option<Writer>,
    /// Changes have been passed to the writer since the last mark.
    has_unmarked: bool,
    /// It is stored with the next mark.
    description: Option<String>,
}

pub(crate) struct NextCopy {
    path: PathBuf,
    draft: Draft,
    pub(crate) course: Course,
}

/// How the next copy relates to the files of changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Course {
    /// It has the changes up to this mark.
    At(Cursor),
    /// It has all of them, also those of a refill that has no mark yet.
    Refilling,
    /// It will begin a new chain.
    Apart,
}

/// Its methods block. One thread passes it what the primary sends, and another may look after the copies meanwhile.
pub struct Follower {
    pub(crate) archive: Archive,
    /// Taken before `tip`, and held for long.
    pub(crate) next_copy: Mutex<Option<NextCopy>>,
    pub(crate) tip: Mutex<Tip>,
    _running: File,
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

    /// Creates the directory if need be, and finds the end of its history.
    ///
    /// # Errors
    /// Also if another follower uses it.
    pub fn open(directory: &Path, name: &str) -> anyhow::Result<Self> {
        Self::check_directory(directory, name)?;
        let shown = directory.display();
        let cannot_write = || format!("cannot write to {shown}");

        fs::create_dir_all(directory).with_context(cannot_write)?;
        let running = create_lock_file(&directory.join(RUNNING)).with_context(cannot_write)?;
        match running.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another `standby-runner backup --follow` writes to {shown}: stop it first")
            }
            locked => locked.with_context(cannot_write)?,
        }
        prepare(directory).with_context(cannot_write)?;

        let archive = Archive { directory: directory.to_owned() };
        let tip = find_tip(&archive)?;
        Ok(Self { archive, next_copy: Mutex::default(), tip: Mutex::new(tip), _running: running })
    }

    /// The last state that can be restored.
    pub fn newest(&self) -> Option<Mark> {
        self.tip.lock().newest.as_ref().map(State::mark)
    }

    /// The state of the last plain copy.
    pub fn newest_copy(&self) -> Option<Mark> {
        self.tip.lock().newest.as_ref().map(|newest| newest.copy.mark())
    }

    /// Whether its disk is too full for a change.
    pub fn is_short_of_room(&self) -> bool {
        Tree::open(&self.archive.directory).is_ok_and(|disk| !disk.has_room())
    }

    /// Notes what a machine needs to run the service from now on.
    pub fn describe(&self, description: String) {
        self.tip.lock().description = Some(description);
    }

    /// The position after which it can take the service's changes. Without one, it needs to [catch up](Self::catch_up).
    pub fn resume(&self, origin: &Origin) -> Option<Position> {
        // Whoever holds it for long is making a copy of a marked state.
        let next_copy = self.next_copy.try_lock();
        if next_copy.as_deref().and_then(Option::as_ref).is_some_and(|next| next.course == Course::Refilling)
        {
            return None;
        }

        let mut tip = self.tip.lock();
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
    pub fn give_chain_up(&self, why: impl std::fmt::Display) {
        tracing::error!("{why}; check the disk; the backup goes on with a new copy");
        self.tip.lock().is_open = false;
    }

    /// Whether the changes that arrive are of use. If not, it needs to catch up.
    pub fn is_on_course(&self) -> bool {
        self.tip.lock().is_open
    }

    /// Brings the next copy up to the end of the history, so that a refill can compare it. That may take long.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn catch_up(&self, origin: &Origin) -> io::Result<CatchUp<'_>> {
        let mut next_copy = self.next_copy.lock();
        let course = next_copy.as_ref().map(|next| next.course);

        let mut tip = self.tip.lock();
        let newest = tip.continuable_for(origin).cloned();
        tip.is_open = newest.is_some();
        if course != Some(Course::Refilling) {
            tip.drop_unmarked();
        }
        drop(tip);

        let is_continued = match &newest {
            Some(_) if course == Some(Course::Refilling) => true,
            Some(newest) => self.advance(&mut next_copy, newest)?,
            None => false,
        };
        if !is_continued && next_copy.as_ref().is_none_or(|next| next.course != Course::Apart) {
            *next_copy = None;
            *next_copy = Some(self.begin_apart()?);
        }
        Ok(CatchUp { follower: self, origin: origin.clone(), next_copy })
    }

    /// Makes the next copy equal to this state. Returns false if the backup is too damaged for that.
    pub(crate) fn advance(&self, next_copy: &mut Option<NextCopy>, state: &State) -> io::Result<bool> {
        let advanced = self.replay_into(next_copy.take(), state);
        if advanced.is_err() {
            disk::remove_tree(&self.archive.directory.join(NEXT))?;
        }

        let why = match advanced {
            Ok(advanced) => {
                *next_copy = Some(advanced);
                return Ok(true);
            }
            Err(ReplayError::Disk(error)) if mirror::is_full(&error) => return Err(error),
            Err(ReplayError::Disk(error)) => format!("the changes do not fit the newest copy ({error})"),
            Err(ReplayError::Damage(what, _)) => what,
        };
        self.give_chain_up(why);
        Ok(false)
    }

    fn replay_into(&self, earlier: Option<NextCopy>, state: &State) -> Result<NextCopy, ReplayError> {
        let (mut next, from) = match earlier {
            Some(next @ NextCopy { course: Course::At(cursor), .. }) if cursor <= state.end => (next, cursor),
            _ => (self.link_to(&state.copy).map_err(ReplayError::Disk)?, state.copy.point.next_change),
        };

        self.archive.replay(from, state.end, |change| next.draft.replay(change))?;
        next.draft.set_position(state.mark.position);
        next.course = Course::At(state.end);
        Ok(next)
    }

    fn link_to(&self, copy: &Copy) -> io::Result<NextCopy> {
        let path = self.archive.directory.join(NEXT);
        disk::remove_tree(&path)?;
        fs::create_dir_all(path.join(FILES))?;

        let draft = Draft::sharing(&Tree::open(&copy.files())?, Tree::open(&path.join(FILES))?)?;
        Ok(NextCopy { path, draft, course: Course::Apart })
    }

    /// A copy that is compared in full. The newest one spares it fetching what is equal, if that can be read.
    fn begin_apart(&self) -> io::Result<NextCopy> {
        let path = self.archive.directory.join(FIRST);
        let newest = self.tip.lock().newest.clone().filter(|_| !path.exists());

        match newest.map(|newest| self.link_to(&newest.copy)) {
            Some(Err(error)) if !mirror::is_full(&error) => {
                tracing::warn!(%error, "cannot use the newest copy: all files are fetched")
            }
            Some(linked) => return linked,
            None => {}
        }

        fs::create_dir_all(path.join(FILES))?;
        let draft = Draft::of_its_own(Tree::open(&path.join(FILES))?);
        Ok(NextCopy { path, draft, course: Course::Apart })
    }

    /// Gives the next copy its name, once it is on the disk.
    pub(crate) fn publish(&self, next: &NextCopy, mut point: Point) -> io::Result<Copy> {
        point.made = milliseconds(SystemTime::now());
        point.sockets = mirror::sockets(&next.draft.tree)?.into_iter().map(Vec::from).collect();
        fs::write(next.path.join(POINT), serde_json::to_vec(&point)?)?;
        next.draft.tree.sync()?;

        // A clock that was set back can give two copies the same time.
        let mut path = self.archive.directory.join(COPIES).join(moment::name_of(point.mark.second()));
        while path.exists() {
            path.as_mut_os_string().push("+");
        }
        disk::rename(&next.path, &path)?;
        Ok(Copy { path, point: Point { description: None, ..point } })
    }
}

impl Tip {
    fn continuable_for(&self, origin: &Origin) -> Option<&State> {
        self.newest.as_ref().filter(|newest| self.is_open && newest.copy.group() == origin.group)
    }

    /// The next primary may lack them.
    fn drop_unmarked(&mut self) {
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

    fn change(&mut self, archive: &Archive, encoded: &[u8]) -> io::Result<()> {
        self.has_unmarked = true;
        self.write(archive, |writer| writer.change(encoded))
    }

    fn mark(&mut self, archive: &Archive, mark: Mark) -> io::Result<Cursor> {
        let news = self.description.clone();
        let (described_at, end) = self.write(archive, |writer| {
            let described_at = news.map(|description| writer.describe(&description)).transpose()?;
            Ok((described_at, writer.mark(mark)?))
        })?;

        self.has_unmarked = false;
        self.description = None;
        if let Some(newest) = &mut self.newest {
            newest.mark = mark;
            newest.end = end;
            newest.described_at = described_at.or(newest.described_at);
        }
        Ok(end)
    }
}

/// A refill of the next copy. If it is dropped unfinished, the next one goes on with what it has got.
pub struct CatchUp<'a> {
    follower: &'a Follower,
    origin: Origin,
    /// `None` after an error.
    next_copy: MutexGuard<'a, Option<NextCopy>>,
}

impl CatchUp<'_> {
    fn next_copy(&mut self) -> io::Result<&mut NextCopy> {
        self.next_copy.as_mut().ok_or_else(|| io::Error::other("the next copy has failed"))
    }

    /// What the refill compares.
    ///
    /// # Errors
    /// If an earlier call has failed.
    pub fn draft(&mut self) -> io::Result<&mut Draft> {
        Ok(&mut self.next_copy()?.draft)
    }

    /// Applies a change of the refill, and stores it if the chain goes on.
    ///
    /// # Errors
    /// Those of the disk. The refill then has to begin again.
    pub fn apply(&mut self, encoded: &[u8]) -> io::Result<()> {
        let follower = self.follower;
        let next = self.next_copy()?;

        let mut apply = || {
            if next.course != Course::Apart {
                next.course = Course::Refilling;
                follower.tip.lock().change(&follower.archive, encoded)?;
            }

            let change = Change::decode(encoded)?;
            if change.data_length() > 0 && !next.draft.tree.has_room() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            next.draft.refill(&change)
        };
        apply().inspect_err(|_| self.abandon())
    }

    /// A shared copy is of no use without what this run knows of it, and may take much room.
    fn abandon(&mut self) {
        *self.next_copy = None;
        let _ = disk::remove_tree(&self.follower.archive.directory.join(NEXT));
    }

    /// The refill has brought the files to this state. The service's changes follow.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn finish(mut self, mark: Mark) -> io::Result<()> {
        let finished = match self.next_copy()?.course {
            Course::Apart => self.begin_chain(mark),
            Course::At(_) | Course::Refilling => self.continue_chain(mark),
        };
        finished.inspect_err(|_| self.abandon())
    }

    fn continue_chain(&mut self, mark: Mark) -> io::Result<()> {
        let end = self.follower.tip.lock().mark(&self.follower.archive, mark)?;

        let next = self.next_copy()?;
        next.draft.set_position(mark.position);
        next.course = Course::At(end);
        Ok(())
    }

    fn begin_chain(&mut self, mark: Mark) -> io::Result<()> {
        let follower = self.follower;
        let changes = follower.archive.changes();

        let tip = follower.tip.lock();
        let last_used =
            log::numbers(&changes)?.last().copied().max(tip.newest.as_ref().map(|newest| newest.end.file));
        let last_description = || follower.archive.description(tip.newest.as_ref()?).ok()?;
        let description = tip.description.clone().or_else(last_description);
        drop(tip);

        let writer = Writer::begin(&changes, last_used.unwrap_or_default() + 1)?;
        let point = Point {
            format: FORMAT,
            name: self.origin.name.clone(),
            group: self.origin.group,
            mark,
            made: 0,
            next_change: writer.end(),
            description,
            sockets: Vec::new(),
        };
        let copy = follower.publish(self.next_copy()?, point)?;
        *self.next_copy = None;

        let mut tip = follower.tip.lock();
        let description = tip.description.take();
        *tip = Tip {
            newest: Some(State::of(copy)),
            is_open: true,
            writer: Some(writer),
            has_unmarked: false,
            description,
        };
        Ok(())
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
    let file = private::file_options().append(true).create(true).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    Ok(file)
}

fn find_tip(archive: &Archive) -> anyhow::Result<Tip> {
    let Some(copy) = archive.newest_copy()? else { return Ok(Tip::default()) };

    let ending = archive.walk(&copy, None, Depth::Marks, |_| {});
    if let Some(damage) = &ending.damage {
        tracing::error!("{damage}; check the disk; the backup goes on with a new copy");
    }

    // A copy that an archiver has given back lacks the sockets, and cannot become a link.
    let is_own = copy.path.starts_with(archive.directory.join(COPIES));
    Ok(Tip { is_open: ending.is_end_of_log && is_own, newest: Some(ending.last), ..Tip::default() })
}
