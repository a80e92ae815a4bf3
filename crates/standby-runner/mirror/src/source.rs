//! The primary's copy: each change is applied, numbered and queued as one step.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use standby::{Allowance, Brake, Position};

use crate::apply::{self, Applier, Failure};
use crate::change::{Attributes, Change, Edit, Operation};
use crate::cost::cost;
use crate::dirty::Dirty;
use crate::journal::Journal;
use crate::path::RelativePath;
use crate::space;
use crate::trail::{Step, Trail};
use crate::tree::{Inode, Tree};

/// Why a source takes no more changes.
#[derive(Debug)]
pub enum Fault {
    /// A change failed halfway, so the journal no longer describes the files.
    Untracked(io::Error),
    /// The disk failed, and may have lost earlier changes.
    Disk(io::Error),
}

/// What is wrong with the primary's own copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The disk cannot read a block of this file.
    Unreadable(RelativePath),
    /// Two other copies agree on another version of this file, and of this block if one is named.
    Outvoted(RelativePath, Option<u64>),
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(path) => write!(f, "the primary's disk cannot read a block of {path}"),
            Self::Outvoted(path, _) => write!(f, "two copies agree against the primary at {path}"),
        }
    }
}

/// The directory of a primary during one epoch.
pub struct Source {
    pub(crate) tree: Tree,
    pub(crate) journal: Arc<Journal>,
    pub(crate) trail: Arc<Trail>,
    pub(crate) epoch: u64,
    writer: Mutex<Writer>,
    brakes: Mutex<Brakes>,
    /// Held during a sync of the whole disk.
    disk_sync: Mutex<()>,
    damage: OnceLock<Damage>,
    on_fault: Box<dyn Fn(Fault) + Send + Sync>,
}

/// Delays changes so that refills can catch up.
struct Brakes {
    /// By the id of each refill's [`Tracker`].
    applied: BTreeMap<u64, Brake>,
    allowance: Allowance,
    created: Instant,
}

impl Brakes {
    fn delay(&mut self) -> Duration {
        let steady: Duration = self.applied.values().map(|brake| brake.steady).sum();
        let rationed: Duration = self.applied.values().map(|brake| brake.rationed).sum();
        if rationed.is_zero() {
            return steady;
        }

        steady + rationed.min(self.allowance.take(self.created.elapsed()))
    }
}

/// While this is locked, the files are exactly those of the journal's head.
pub(crate) struct Writer {
    /// `None` once the source is closed.
    applier: Option<Applier>,
    trackers: BTreeMap<u64, Dirty>,
    /// The numbers of the syncs that have not returned.
    running_syncs: Vec<u64>,
}

/// A sync that the other copies have been told of.
pub(crate) struct BegunSync {
    /// The number of the last change before it.
    pub(crate) last_change: u64,
    path: RelativePath,
    inode: Arc<Inode>,
    data_only: bool,
}

impl Source {
    /// `on_fault` is called before the service learns of the error, with the source locked: it must not use
    /// the source or drop its mount.
    pub fn new(
        tree: Tree,
        journal: Arc<Journal>,
        trail: Arc<Trail>,
        epoch: u64,
        on_fault: impl Fn(Fault) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let writer = Mutex::new(Writer {
            applier: Some(Applier::new(tree.clone())),
            trackers: BTreeMap::new(),
            running_syncs: Vec::new(),
        });
        Arc::new(Self {
            tree,
            journal,
            trail,
            epoch,
            writer,
            brakes: Mutex::new(Brakes {
                applied: BTreeMap::new(),
                allowance: Allowance::default(),
                created: Instant::now(),
            }),
            disk_sync: Mutex::default(),
            damage: OnceLock::new(),
            on_fault: Box::new(on_fault),
        })
    }

    /// Refuses all further access, also by a process that still has a file of the mount open.
    pub fn close(&self) {
        self.writer.lock().applier = None;
    }

    /// Returns once the change that is being applied, if any, is done. A sync does not count, since it may take long.
    pub fn wait_for_current_change(&self) {
        drop(self.writer.lock());
    }

    /// Returns the present position, from which the trail can then tell what has changed, even after a crash.
    pub fn mark_position(&self) -> io::Result<Position> {
        let writer = self.writer.lock();
        writer.applier.as_ref().ok_or_else(|| io::Error::other("this machine is no longer the primary"))?;

        let head = self.journal.head();
        self.trail.mark(head)?;
        Ok(head)
    }

    /// The first damage that was found in this copy. Unlike a [`Fault`], it does not stop the source.
    pub fn damage(&self) -> Option<&Damage> {
        self.damage.get()
    }

    /// Notes damage, and returns it as an error for the work that has found it.
    pub fn found(&self, damage: Damage) -> io::Error {
        let error = io::Error::other(damage.to_string());
        self.damage.get_or_init(|| damage);
        error
    }

    /// Gives the directory to a user if it is empty, so that a new service can write to it.
    pub fn give_if_empty(&self, uid: u32, gid: u32) -> io::Result<()> {
        if !self.inode(&RelativePath::root())?.names()?.is_empty() {
            return Ok(());
        }
        let owner = Attributes { uid: Some(uid), gid: Some(gid), ..Attributes::default() };
        self.change(RelativePath::root(), Operation::Edit(Edit::Set(owner))).map_err(Failure::cause)
    }

    pub(crate) fn inode(&self, path: &RelativePath) -> io::Result<Arc<Inode>> {
        self.writer.lock().applier.as_mut().ok_or(Errno::NOTCONN)?.inode(path)
    }

    /// Delays a writer that is ahead of the other copies. Call it without locks, so that reads go on.
    pub(crate) fn pace(&self) {
        self.journal.wait_for_readers();
        self.journal.wait_for_measurement();
        let delay = self.brakes.lock().delay();
        std::thread::sleep(delay);
    }

    /// Applies a change, and records as much of it as took effect.
    pub(crate) fn change(&self, path: RelativePath, operation: Operation<'_>) -> Result<(), Failure> {
        let Writer { applier: open, trackers, running_syncs } = &mut *self.writer.lock();
        let applier = open.as_mut().ok_or(Errno::NOTCONN)?;
        let mut change = Change { path, time: None, operation };

        let cost = cost(&change.operation);
        if !self.journal.has_room_for(cost) && !space::is_in_place(&change, applier)? {
            return Err(Errno::NOSPC.into());
        }

        if let Err(error) = self.note_in_trail(&change, applier) {
            *open = None;
            (self.on_fault)(Fault::Disk(error));
            return Err(Errno::IO.into());
        }

        let gain = space::gain(&change, applier).unwrap_or(0);
        let result = applier.originate(&mut change);
        let fault = match (&result, &mut change.operation) {
            (Err(Failure::Refused(error) | Failure::Short(_, error)), _) if is_disk_fault(error) => {
                Some(Fault::Disk(describe(&change.path, error)))
            }
            (Err(Failure::Refused(_)), _) => return result,
            (Err(Failure::Halfway(error)), _) => Some(Fault::Untracked(describe(&change.path, error))),
            (Err(Failure::Short(written, _)), Operation::Edit(Edit::Write { data, .. })) => {
                *data = &data[..*written];
                None
            }
            _ => None,
        };
        if let Some(fault) = fault {
            *open = None;
            (self.on_fault)(fault);
            return result;
        }
        for dirty in trackers.values_mut() {
            dirty.note(&change, applier);
        }
        self.journal.append(self.epoch, change.encode_during(running_syncs));
        self.journal.account(cost, gain);
        result
    }

    fn note_in_trail(&self, change: &Change<'_>, applier: &mut Applier) -> io::Result<()> {
        self.trail.note(change, Some(Step { from: self.journal.head(), epoch: self.epoch }), applier)
    }

    /// Appends a change that alters no file.
    fn announce(&self, change: &Change<'_>, writer: &mut Writer) -> io::Result<()> {
        self.note_in_trail(change, writer.applier.as_mut().ok_or(Errno::NOTCONN)?)?;
        self.journal.append(self.epoch, change.encode_during(&writer.running_syncs));
        Ok(())
    }

    /// Appends a change that a standby acknowledges only once it has finished the syncs that have returned here.
    pub fn append_barrier(&self) -> io::Result<()> {
        self.announce(&Change::barrier(), &mut self.writer.lock())
    }

    /// Tells the other copies to sync a file. The caller can drop its locks before it
    /// [syncs the file here](Self::finish_sync), so that the disks work at the same time.
    pub(crate) fn begin_sync(&self, path: RelativePath, data_only: bool) -> io::Result<BegunSync> {
        let mut writer = self.writer.lock();
        let inode = writer.applier.as_mut().ok_or(Errno::NOTCONN)?.inode(&path)?;
        inode.file()?;

        let last_change = self.journal.head().number;
        let change = Change { path, time: None, operation: Operation::Sync { data_only } };
        self.announce(&change, &mut writer)?;
        writer.running_syncs.push(last_change + 1);
        self.journal.hurry();
        Ok(BegunSync { last_change, path: change.path, inode, data_only })
    }

    /// With `whole_disk`, it also fails if the disk has lost a write to any other file.
    pub(crate) fn finish_sync(&self, sync: &BegunSync, whole_disk: bool) -> io::Result<()> {
        let fail = |error: &io::Error| {
            self.close();
            (self.on_fault)(Fault::Disk(describe(&sync.path, error)));
        };
        apply::sync(&sync.inode, sync.data_only).inspect_err(fail)?;
        self.writer.lock().running_syncs.retain(|number| *number != sync.last_change + 1);
        if !whole_disk {
            return Ok(());
        }

        // The disk reports an error only once, so no sync may succeed until another one's error has closed the source.
        let _alone = self.disk_sync.lock();
        self.tree.sync().inspect_err(fail)?;
        self.inode(&RelativePath::root()).map(drop)
    }

    /// Begins to note what changes.
    pub(crate) fn track(&self) -> Tracker<'_> {
        let trackers = &mut self.writer.lock().trackers;
        let id = trackers.last_key_value().map_or(0, |(last, _)| last + 1);
        trackers.insert(id, Dirty::default());
        Tracker { source: self, id }
    }
}

fn is_disk_fault(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::ROFS | Errno::UCLEAN))
}

fn describe(path: &RelativePath, error: &io::Error) -> io::Error {
    io::Error::other(format!("{path}: {error}"))
}

/// Notes what changes in a source, until it is dropped.
pub(crate) struct Tracker<'a> {
    source: &'a Source,
    id: u64,
}

/// What has changed. No further change happens while this is held.
pub(crate) type Frozen<'a> = parking_lot::MappedMutexGuard<'a, Dirty>;

impl<'a> Tracker<'a> {
    pub(crate) fn freeze(&self) -> io::Result<Frozen<'a>> {
        let writer = self.source.writer.lock();
        // After the close, the files may change without a note.
        MutexGuard::try_map(writer, |writer| writer.applier.as_ref().and(writer.trackers.get_mut(&self.id)))
            .map_err(|_| io::Error::other("this machine is no longer the primary"))
    }

    /// Delays each change, until this is dropped or called again.
    pub(crate) fn set_brake(&self, brake: Brake) {
        self.source.brakes.lock().applied.insert(self.id, brake);
    }
}

impl Drop for Tracker<'_> {
    fn drop(&mut self) {
        // The brake goes first, since the next tracker may get the same id.
        self.source.brakes.lock().applied.remove(&self.id);
        self.source.writer.lock().trackers.remove(&self.id);
    }
}
