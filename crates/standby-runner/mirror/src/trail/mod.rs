//! Remembers on disk where a copy's files have changed, so that a refill has to look only there.
//!
//! **For each position in its [`History`], the files differ from those of that position only in the regions that
//! [`Trail::since`] returns.** A trail that cannot keep this up deletes itself, and the whole tree is compared.

mod activity;
mod doubt;
mod files;
mod footprint;
mod log;
mod own_changes;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use standby::{Position, Span};

use crate::apply::Applier;
use crate::change::Change;
use crate::scope::{Region, Scope};
use crate::tree::Tree;
use activity::{Activity, Blank};
pub use doubt::{Doubt, Doubts};
use footprint::footprints;
use log::{Log, Record};
pub use own_changes::{OtherChange, OwnChanges};

/// The log takes no more than this, and no more than 1 % of the disk.
const MOST_BYTES: u64 = 128 << 20;
/// A mark follows after so many regions or written bytes. A refill may look at that much more than was missed.
const REGIONS_BETWEEN_MARKS: usize = 256;
const BYTES_BETWEEN_MARKS: u64 = 8 << 20;

/// The regions that a change is about to alter. Call it before `applier` makes the change.
pub fn regions_of(change: &Change<'_>, applier: &mut Applier) -> impl Iterator<Item = Region> + use<> {
    footprints(change, applier).into_iter().map(|footprint| footprint.region)
}

/// Where a copy has been.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Oldest first.
    pub spans: Vec<Span>,
    /// Present if a refill was interrupted.
    pub milestone: Option<Milestone>,
}

/// How far a refill has come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Milestone {
    /// It holds only for the primary of this epoch, because a successor may lack changes that were copied.
    pub epoch: u64,
    /// At the milestone, the copy differed from the files of this position only in what the primary has changed
    /// since, and in `rest`.
    pub since: Position,
    /// What the refill has not got to yet.
    pub rest: Vec<Region>,
}

/// A point in a copy's [`History`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Point {
    /// When it was at this position.
    Position(Position),
    /// When it passed its milestone.
    Milestone,
}

/// The place of a change in the history.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// The position before it.
    pub from: Position,
    /// The epoch in which it was made.
    pub epoch: u64,
}

/// How the last runner on a copy has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has stopped or was killed, so all that it wrote is there.
    Complete,
    /// The machine has lost what was not synced.
    PowerCut,
    /// It kept no trail, or the files are not those that it left.
    Untraced,
}

/// The trail of one copy. The default one keeps nothing.
#[derive(Default)]
pub struct Trail {
    storage: Option<Storage>,
    state: Mutex<State>,
    /// Held during a checkpoint.
    checkpointing: Mutex<()>,
}

struct Storage {
    directory: PathBuf,
    tree: Tree,
    /// The file systems of the trail and of the data. A failed sync is reported once to each descriptor, so these
    /// are not shared with anyone.
    disks: Vec<File>,
    most_bytes: u64,
}

#[derive(Default)]
struct State {
    /// `None` from a deletion until a checkpoint or a change reopens it.
    open: Option<(Log, Activity)>,
    /// Only one change between two regular checkpoints tries that, or a broken disk would slow down all of them.
    has_tried_to_reopen: bool,
    /// The files on disk are no longer kept up, and could not be deleted.
    is_stale: bool,
    deletions: u64,
    /// The files are exactly those of a position.
    is_on_course: bool,
    /// Up to the last mark, while the copy goes from one position to the next.
    span: Option<Span>,
    bytes_since_mark: u64,
}

impl Trail {
    /// Opens the trail in `directory` of the copy in `data`. One that is damaged begins anew.
    pub fn open(directory: &Path, data: &Path, ending: Ending) -> io::Result<(Self, Option<OwnChanges>)> {
        match fs::create_dir_all(directory) {
            Err(error) if crate::is_full(&error) => return Ok((Self::default(), None)),
            created => created?,
        }

        let storage = Storage::new(directory, data)?;
        let (open, own_changes) = storage.recover(ending).ok().unzip();
        let has_failed = open.is_none();
        let trail = Self {
            storage: Some(storage),
            state: State { open, ..State::default() }.into(),
            ..Self::default()
        };
        if has_failed {
            trail.forget()?;
            trail.checkpoint()?;
        }
        Ok((trail, own_changes))
    }

    /// The files are exactly those of this position now, however they have got there.
    pub fn begin(&self, position: Position) -> io::Result<()> {
        if self.state.lock().open.is_none() {
            self.checkpoint()?;
        }

        self.update(|state| {
            state.is_on_course = true;
            state.span = None;
            state.mark(position)
        })
    }

    /// The copy has come to this position change by change. No change may be under way.
    pub fn mark(&self, position: Position) -> io::Result<()> {
        self.update(|state| state.mark(position))
    }

    /// Call it before `applier` makes a change. One of a refill has no `step`. After an error, do not make it.
    pub fn note(&self, change: &Change<'_>, step: Option<Step>, applier: &mut Applier) -> io::Result<()> {
        if step.is_some() {
            self.reopen_if_room()?;
        }

        self.update(|state| {
            match step {
                Some(step) if state.is_mark_due(step) => state.mark(step.from)?,
                Some(_) => {}
                None => state.is_on_course = false,
            }
            state.bytes_since_mark += change.data_length();

            let Some((log, activity)) = &mut state.open else { return Ok(()) };
            for footprint in footprints(change, applier) {
                activity.enter(&footprint)?;
                log.append(Record::Region(footprint.region))?;
            }
            Ok(())
        })
    }

    /// A full disk costs a copy its trail. The new one must not wait for the next regular checkpoint: after a power cut
    /// in between, nothing would explain the writes that were lost, and they would be taken for damage.
    fn reopen_if_room(&self) -> io::Result<()> {
        let Some(storage) = &self.storage else { return Ok(()) };

        let mut state = self.state.lock();
        let is_due = state.open.is_none() && state.is_on_course && !state.has_tried_to_reopen;
        if !is_due || !storage.tree.has_room() {
            return Ok(());
        }
        state.has_tried_to_reopen = true;
        drop(state);

        self.take_checkpoint(Activity::take_used)
    }

    /// Notes how far the changes of a refill have brought the copy.
    pub fn pass(&self, milestone: Milestone) -> io::Result<()> {
        self.update(|state| {
            state.open.as_mut().map_or(Ok(()), |(log, _)| log.append(Record::Milestone(milestone)))
        })
    }

    /// Up to the last mark.
    pub fn history(&self) -> History {
        self.state.lock().open.as_ref().map(|(log, _)| log.history().clone()).unwrap_or_default()
    }

    /// Where the files may have changed after a point. That is everywhere if the trail does not reach it.
    pub fn since(&self, point: Point) -> Scope {
        let tail = self.state.lock().open.as_ref().and_then(|(log, _)| log.after(point));
        tail.and_then(|tail| tail.read().ok()).unwrap_or_else(Scope::everything)
    }

    /// What power cuts have left in doubt since the copy last had a position of this epoch or an earlier one.
    pub fn doubts_after(&self, epoch: u64) -> Doubts {
        let tail = self.state.lock().open.as_ref().map(|(log, _)| log.after_epoch(epoch));
        tail.map(|tail| tail.doubts()).unwrap_or_default()
    }

    /// The files may differ anywhere, so the next refill compares them all.
    pub fn forget(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.is_on_course = false;
        self.delete(&mut state)
    }

    /// Syncs the disk, so that a power cut leaves in doubt only the areas that were used since the call before.
    pub fn checkpoint(&self) -> io::Result<()> {
        self.state.lock().has_tried_to_reopen = false;
        self.take_checkpoint(Activity::take_used)
    }

    /// A [checkpoint](Self::checkpoint) that leaves nothing in doubt, for when the work so far will not go on.
    pub fn settle(&self) -> io::Result<()> {
        self.take_checkpoint(|_| Scope::default())
    }

    fn take_checkpoint(&self, keep: fn(&mut Activity) -> Scope) -> io::Result<()> {
        let Some(storage) = &self.storage else { return Ok(()) };
        let _alone = self.checkpointing.lock();
        self.try_checkpoint(storage, keep).or_else(|_| self.delete(&mut self.state.lock()))
    }

    /// Changes go on meanwhile: the state is not locked while the disk is waited for.
    fn try_checkpoint(&self, storage: &Storage, keep: fn(&mut Activity) -> Scope) -> io::Result<()> {
        let state = self.state.lock();
        let deletions = state.deletions;
        let is_needed = match &state.open {
            Some((log, activity)) => !activity.is_idle(log.end()),
            None => !state.is_stale,
        };
        let is_new = state.open.is_none();
        drop(state);
        if !is_needed || is_new && !storage.tree.has_room() {
            return Ok(());
        }

        let blank = Blank::create(&storage.directory)?;
        let newest = blank.number;

        let mut state = self.state.lock();
        if state.deletions != deletions {
            return Err(io::Error::other("the new file may have been deleted"));
        }
        let (log, kept) = match state.open.take() {
            Some((log, mut activity)) => (log, keep(&mut activity)),
            None => (Log::create(&storage.directory, storage.most_bytes)?, Scope::default()),
        };
        // If this fails, no change may slip by before the files are deleted.
        state.is_stale = true;
        let activity = Activity::begin(blank, log.end(), kept)?;
        state.open = Some((log, activity));
        state.is_stale = false;
        drop(state);

        if !is_new {
            storage.disks.iter().try_for_each(rustix::fs::syncfs)?;
            activity::series(&storage.directory).remove(|number| number < newest)?;
        }
        Ok(())
    }

    /// A trail that cannot be written must not stop the service, so it is deleted.
    fn update(&self, change: impl FnOnce(&mut State) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.state.lock();
        if change(&mut state).is_err() || state.is_stale { self.delete(&mut state) } else { Ok(()) }
    }

    fn delete(&self, state: &mut State) -> io::Result<()> {
        let Some(storage) = &self.storage else { return Ok(()) };
        state.open = None;
        state.span = None;
        state.deletions += 1;

        let deleted = storage.delete();
        state.is_stale = deleted.is_err();
        let shown = storage.directory.display();
        deleted.map_err(|error| io::Error::new(error.kind(), format!("cannot empty {shown}: {error}")))
    }
}

impl State {
    /// Both ends of an epoch get a mark, since histories part there.
    fn is_mark_due(&self, Step { from, epoch }: Step) -> bool {
        let Some((log, _)) = &self.open else { return false };
        let begins_span = self.span.is_none_or(|span| span.epoch != from.epoch);

        begins_span
            || epoch != from.epoch
            || log.recent().size() >= REGIONS_BETWEEN_MARKS
            || self.bytes_since_mark >= BYTES_BETWEEN_MARKS
    }

    fn mark(&mut self, position: Position) -> io::Result<()> {
        let Some((log, _)) = self.open.as_mut().filter(|_| self.is_on_course) else { return Ok(()) };
        let span = match self.span {
            Some(span) if span.epoch == position.epoch => Span { last: position.number, ..span },
            _ => Span::at(position),
        };

        self.span = Some(span);
        self.bytes_since_mark = 0;
        log.append(Record::Mark(span))
    }
}

impl Storage {
    fn new(directory: &Path, data: &Path) -> io::Result<Self> {
        let tree = Tree::open(directory)?;
        let space = tree.space()?;
        let most_bytes = MOST_BYTES.min(space.f_blocks.saturating_mul(space.f_frsize) / 100);

        let mut disks = vec![File::open(directory)?];
        if data.metadata()?.dev() != directory.metadata()?.dev() {
            disks.push(File::open(data)?);
        }
        Ok(Self { directory: directory.to_owned(), tree, disks, most_bytes })
    }

    fn recover(&self, ending: Ending) -> io::Result<((Log, Activity), OwnChanges)> {
        let (checkpoint, in_use) = activity::read(&self.directory)?;

        let (log, own_changes) = match ending {
            Ending::Untraced => return Err(files::damaged()),
            Ending::Complete => {
                let log = Log::open(&self.directory, self.most_bytes, None)?;
                let own_changes = OwnChanges { until: log.last_written()?, later: log.recent().clone() };
                (log, own_changes)
            }
            Ending::PowerCut => {
                let mut log = Log::open(&self.directory, self.most_bytes, Some(checkpoint.log_end))?;
                for area in in_use.regions() {
                    log.append(Record::Doubt(Doubt { area, synced: Some(checkpoint.time) }))?;
                }
                (log, OwnChanges { until: checkpoint.time.into(), later: in_use })
            }
        };

        let activity = Activity::after_start(Blank::create(&self.directory)?, log.end())?;
        Ok(((log, activity), own_changes))
    }

    /// Activity files without a log are of no use, so only the log's removal has to reach the disk.
    fn delete(&self) -> io::Result<()> {
        let log = log::series(&self.directory);
        log.remove(|_| true)?;
        log.sync_names()?;
        activity::series(&self.directory).remove(|_| true)
    }
}
