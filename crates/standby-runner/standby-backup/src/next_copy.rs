//! How a copy is made: as a draft that shares the files of the last one, and gets its name when it is complete.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mirror::{Change, ContentReader, Inventory, Operation, Tree};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::archive::{Archive, COPIES};
use crate::checksums::{self, FILES, POINT};
use crate::copy::{Copy, Point, Size};
use crate::description::Description;
use crate::draft::Draft;
use crate::faults::Part;
use crate::log::Cursor;
use crate::replay::ReplayError;
use crate::timeline::State;
use crate::{disk, moment};

/// The first copy, until it is complete. It shares nothing, so the next run can go on with it.
const FIRST: &str = "first-copy.partial";
/// A later copy. Only the run that has made it knows which of its files are shared.
pub(crate) const NEXT: &str = "next-copy.partial";

pub(crate) struct NextCopy {
    path: PathBuf,
    pub(crate) draft: Draft,
    pub(crate) alignment: Alignment,
    pub(crate) filling: Filling,
    /// The copy with whose files it has begun.
    pub(crate) base: Option<Copy>,
}

/// How the next copy relates to the files of changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Alignment {
    /// It has the changes up to this mark.
    At(Cursor),
    /// It has all of them, also those of a refill that has no mark yet.
    Refilling,
    /// It will begin a new chain.
    Apart,
}

/// What the next copy has of the files that have changed since the last.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filling {
    Whole,
    /// All but their content. That takes no room, and is enough for a refill.
    Hollow,
}

/// A copy that is on the disk, and lacks only its name.
pub(crate) struct Finished {
    path: PathBuf,
    point: Point,
}

impl NextCopy {
    /// Says in it what it is a copy of.
    pub(crate) fn seal(&self, archive: &Archive, mut point: Point) -> io::Result<Finished> {
        let description = point.description.clone().map(Description::parse).unwrap_or_default();
        archive.link_single_files(&description, &self.path)?;

        let inventory = Inventory::of(&self.draft.tree)?;
        point.contents = description.keys();
        point.size = Some(Size::of(&inventory));
        point.sockets = inventory.sockets.into_iter().map(Vec::from).collect();
        fs::write(self.path.join(POINT), serde_json::to_vec(&point)?)?;

        // This also covers the marks before it, which must not be lost once it names a place after them.
        self.draft.tree.sync()?;
        Ok(Finished { path: self.path.clone(), point: Point { description: None, ..point } })
    }
}

impl Finished {
    /// The first copy of a chain gets them later, since the primary's changes cannot wait until all files are read.
    pub(crate) fn without_checksums(self) -> io::Result<Self> {
        checksums::postpone(&self.path).map(|()| self)
    }

    pub(crate) fn publish(self, archive: &Archive) -> io::Result<Copy> {
        // A clock that was set back can give two copies the same time.
        let mut path = archive.directory.join(COPIES).join(moment::name_of(self.point.mark.second()));
        while path.exists() {
            path.as_mut_os_string().push("+");
        }

        disk::rename(&self.path, &path)?;
        Ok(Copy { path, point: self.point })
    }

    /// Takes the place of a damaged copy of the same state.
    pub(crate) fn replace(self, damaged: &Copy) -> io::Result<()> {
        renameat_with(CWD, &self.path, CWD, &damaged.path, RenameFlags::EXCHANGE)?;
        damaged.tree()?.sync()?;
        disk::remove_tree(&self.path)
    }
}

impl Archive {
    /// A shared copy is of no use without what this run knows of it, and may take much room.
    pub(crate) fn discard(&self, next_copy: &mut Option<NextCopy>) {
        *next_copy = None;
        let _ = disk::remove_tree(&self.directory.join(NEXT));
    }

    /// Makes a copy of this state, with its checksums. `None` if that has met damage, which is then noted.
    pub(crate) fn finish_copy(
        &self,
        next_copy: &mut Option<NextCopy>,
        state: &State,
        made: i64,
    ) -> io::Result<Option<Finished>> {
        self.advance(next_copy, state, Filling::Whole)?;
        let Some(next) = next_copy.take() else { return Ok(None) };

        let finished = self.complete(&next, state, made);
        if !matches!(finished, Ok(Some(_))) {
            self.discard(next_copy);
        }
        finished
    }

    fn complete(&self, next: &NextCopy, state: &State, made: i64) -> io::Result<Option<Finished>> {
        let finish = |reader: &mut ContentReader<'_>| {
            let description = self.text_of_description(state).map_err(io::Error::other)?;
            let point = Point {
                mark: state.mark,
                made,
                next_change: state.end,
                description,
                promises_checksums: true,
                ..state.copy.point.clone()
            };
            let finished = next.seal(self, point)?;
            checksums::write(&next.path, reader).map(|()| finished)
        };

        // The new checksums would vouch for any damage that the new copy has inherited. So the last copy is verified
        // after them: whatever was damaged by then is still damaged.
        let mut reader = ContentReader::default();
        let finished = finish(&mut reader);
        self.verify_copy(&state.copy, &mut reader)?;

        if self.is_damaged(&state.copy) { Ok(None) } else { finished.map(Some) }
    }

    /// Makes the next copy equal to this state. There is none afterwards if that has met damage, which is then noted.
    pub(crate) fn advance(
        &self,
        next_copy: &mut Option<NextCopy>,
        state: &State,
        filling: Filling,
    ) -> io::Result<()> {
        let earlier = next_copy.take().filter(|next| next.filling == filling);
        let error = match self.replay_into(earlier, state, filling) {
            Ok(advanced) => {
                *next_copy = Some(advanced);
                return Ok(());
            }
            Err(error) => error,
        };
        self.discard(next_copy);

        let label = state.copy.label();
        match error {
            ReplayError::Damage(what, _) => self.note(Part::Changes(label), Some(what)),
            ReplayError::Disk(error) if is_refusal(&error) => return Err(error),
            ReplayError::Disk(error) => {
                self.verify_copy(&state.copy, &mut ContentReader::default())?;
                if !self.is_damaged(&state.copy) {
                    self.note(Part::Replay(label), Some(format!("they do not fit it, at {error}")));
                }
            }
        }
        Ok(())
    }

    fn replay_into(
        &self,
        earlier: Option<NextCopy>,
        state: &State,
        filling: Filling,
    ) -> Result<NextCopy, ReplayError> {
        let (mut next, from) = match earlier {
            Some(next @ NextCopy { alignment: Alignment::At(cursor), .. }) if cursor <= state.end => {
                (next, cursor)
            }
            _ => {
                (self.link_to(&state.copy, filling).map_err(ReplayError::Disk)?, state.copy.point.next_change)
            }
        };

        self.replay(from, state.end, |change| next.draft.replay(change))?;
        next.draft.set_position(state.mark.position);
        next.alignment = Alignment::At(state.end);
        Ok(next)
    }

    fn link_to(&self, copy: &Copy, filling: Filling) -> io::Result<NextCopy> {
        let path = self.directory.join(NEXT);
        disk::remove_tree(&path)?;

        let draft = Draft::sharing(&copy.tree()?, create_files_in(&path)?)?;
        let draft = if filling == Filling::Hollow { draft.hollow() } else { draft };
        Ok(NextCopy { path, draft, alignment: Alignment::Apart, filling, base: Some(copy.clone()) })
    }

    /// A copy that is compared in full. The newest one spares it fetching what is equal, if that can be read.
    pub(crate) fn begin_apart(&self, newest: Option<&Copy>) -> io::Result<NextCopy> {
        let path = self.directory.join(FIRST);

        match newest.filter(|_| !path.exists()).map(|newest| self.link_to_sound_files(newest)) {
            Some(Err(error)) if !mirror::is_full(&error) => {
                tracing::warn!(%error, "cannot use the newest copy: all files are fetched")
            }
            Some(linked) => return linked,
            None => {}
        }

        let draft = Draft::of_its_own(create_files_in(&path)?);
        Ok(NextCopy { path, draft, alignment: Alignment::Apart, filling: Filling::Whole, base: None })
    }

    /// A refill would copy a damaged file before it corrects it, and the disk may be unable to read that.
    fn link_to_sound_files(&self, copy: &Copy) -> io::Result<NextCopy> {
        let mut next = self.link_to(copy, Filling::Whole)?;
        if !self.is_damaged(copy) {
            return Ok(next);
        }

        for flaw in self.verify_copy(copy, &mut ContentReader::default())? {
            if !next.draft.tree.is_directory(&flaw.path)? {
                next.draft.replay(&Change::keeping_time(&flaw.path, Operation::Purge))?;
            }
        }
        Ok(next)
    }
}

fn create_files_in(copy: &Path) -> io::Result<Tree> {
    disk::create_directory(copy)?;
    disk::create_directory(&copy.join(FILES))?;
    Tree::open(&copy.join(FILES))
}

/// Whether the disk refuses what it is given, which is no sign of damage.
fn is_refusal(error: &io::Error) -> bool {
    mirror::is_full(error)
        || matches!(
            error.kind(),
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::TooManyLinks
        )
}
