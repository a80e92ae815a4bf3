//! Applies changes to a directory. The primary and its standbys run the same code, and so end up equal.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use rustix::fs::{self, Advice, AtFlags, FallocateFlags, FileType, Gid, Mode, RenameFlags, Uid, XattrFlags};
use rustix::io::Errno;

use crate::change::{Attributes, Change, Edit, Operation, Time};
use crate::identity::as_user;
use crate::path::RelativePath;
use crate::stamp::{Stamp, set_times};
use crate::tree::{Inode, Tree, is_full};

/// How many inodes are kept open.
const OPEN_INODES: usize = 128;
/// A write of this size is taken for a part of a stream, which will not be written again soon.
const LARGE_WRITE: u64 = 128 << 10;
pub(crate) const SET_GID: u32 = 0o2000;

/// How far a change got before it failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing has changed.
    Refused(io::Error),
    /// Exactly this many bytes of a write were written.
    Short(usize, io::Error),
    /// No change describes what the files are now.
    Halfway(io::Error),
}

impl<E: Into<io::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

impl Failure {
    pub(crate) fn cause(self) -> io::Error {
        let (Self::Refused(error) | Self::Short(_, error) | Self::Halfway(error)) = self;
        error
    }
}

/// See [`Applier::apply_if_room`].
#[derive(Debug)]
pub enum Applied {
    /// The change was made.
    Done,
    /// The disk is full, and the files are as they were before.
    NoRoom(io::Error),
}

/// The only writer of a directory.
#[derive(Debug)]
pub struct Applier {
    tree: Tree,
    open: HashMap<RelativePath, Arc<Inode>>,
}

impl Applier {
    /// Nothing else may write to the tree while this exists.
    pub fn new(tree: Tree) -> Self {
        Self { tree, open: HashMap::new() }
    }

    /// Applies a change that was made elsewhere. After an error, a part of it may have happened.
    pub fn apply(&mut self, change: &Change<'_>) -> io::Result<()> {
        match self.apply_if_room(change)? {
            Applied::Done => Ok(()),
            Applied::NoRoom(error) => Err(error),
        }
    }

    /// Like [`Self::apply`], but tells when a change can be tried again once there is room.
    pub fn apply_if_room(&mut self, change: &Change<'_>) -> io::Result<Applied> {
        as_user(&change.operation, || self.apply_as_root(change))
    }

    /// Like [`Self::apply_if_room`], but may take the blocks that the file system reserves for root.
    pub fn apply_as_root(&mut self, change: &Change<'_>) -> io::Result<Applied> {
        let blame = |error| change.path.blame(error);
        let before = match change.operation {
            Operation::Edit(Edit::Write { .. }) => {
                Some(self.inode(&change.path).and_then(|inode| inode.metadata()).map_err(blame)?)
            }
            _ => None,
        };

        if let Err(failure) = self.attempt(change, &mut Stamp::of_change(change.time)) {
            let is_unchanged = self.take_back(change, &failure, before.as_ref()).unwrap_or(false);
            let error = blame(failure.cause());
            return if is_unchanged && is_full(&error) { Ok(Applied::NoRoom(error)) } else { Err(error) };
        }

        if let Operation::Edit(Edit::Write { offset, data }) = change.operation
            && let Some(length) = NonZeroU64::new(data.len() as u64).filter(|n| n.get() >= LARGE_WRITE)
        {
            // This advice starts the write to the disk, and does not wait for it. Otherwise a later sync would
            // write the whole stream, and every answer would wait behind that.
            let _ = fs::fadvise(self.inode(&change.path)?.file()?, offset, Some(length), Advice::DontNeed);
        }
        Ok(Applied::Done)
    }

    /// Undoes what a failed change has done, if it can. Returns whether the files are as before.
    fn take_back(
        &mut self,
        change: &Change<'_>,
        failure: &Failure,
        before: Option<&Metadata>,
    ) -> io::Result<bool> {
        match (failure, &change.operation, before) {
            // A failed sync may have lost earlier changes, and a purge consists of many.
            (_, Operation::Sync { .. } | Operation::Purge, _) => Ok(false),
            (Failure::Refused(_), ..) => Ok(true),
            // Bytes that were overwritten are gone, but appended ones can be cut off.
            (Failure::Short(written, _), Operation::Edit(Edit::Write { offset, .. }), Some(before))
                if *written == 0 || *offset >= before.len() =>
            {
                cut_back(&*self.inode(&change.path)?, before)?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    pub(crate) fn inode(&mut self, path: &RelativePath) -> io::Result<Arc<Inode>> {
        if let Some(inode) = self.open.get(path) {
            return Ok(inode.clone());
        }
        let inode = Arc::new(self.tree.inode(path)?);
        if self.open.len() >= OPEN_INODES {
            self.open.clear();
        }
        self.open.insert(path.clone(), inode.clone());
        Ok(inode)
    }

    /// Gives a file of another tree a name in this one.
    pub(crate) fn link_to(&mut self, path: &RelativePath, file: &Inode) -> io::Result<()> {
        let link = |parent: &Inode, name: &OsStr| {
            fs::linkat(fs::CWD, file.alias(), &parent.handle, name, AtFlags::SYMLINK_FOLLOW)
        };
        self.in_parent(path, &mut Stamp::Kept, link).map(drop).map_err(Failure::cause)
    }

    /// Makes a new change, and completes it with the times that the kernel has chosen.
    pub(crate) fn originate(&mut self, change: &mut Change<'_>) -> Result<(), Failure> {
        let mut stamp = Stamp::Kernel;
        let result = as_user(&change.operation, || self.attempt(change, &mut stamp));
        change.time = stamp.time();
        result?;

        if let Operation::Edit(Edit::Set(Attributes { atime, mtime, .. })) = &mut change.operation {
            let found =
                self.inode(&change.path).and_then(|inode| inode.metadata()).map_err(Failure::Halfway)?;
            if *atime == Some(Time::NOW) {
                *atime = Some(Time(found.atime(), found.atime_nsec()));
            }
            if *mtime == Some(Time::NOW) {
                *mtime = Some(Time(found.mtime(), found.mtime_nsec()));
            }
        }
        Ok(())
    }

    fn attempt(&mut self, change: &Change<'_>, stamp: &mut Stamp) -> Result<(), Failure> {
        let path = &change.path;
        match &change.operation {
            Operation::Edit(what) => edit(&*self.inode(path)?, *what, stamp),
            Operation::Sync { data_only } => Ok(sync(&*self.inode(path)?, *data_only)?),
            &Operation::Create { mode, umask, uid, gid, device, target } => {
                let parent =
                    self.in_parent(path, stamp, |parent, name| create(parent, name, mode, device, target))?;

                let creator = Creator { uid, gid, umask };
                let new = self.inode(path);
                new.and_then(|new| adopt(&parent, &new, mode, creator, stamp.time()))
                    .map_err(Failure::Halfway)
            }
            Operation::Link { existing } => {
                let (from, old) = existing.split()?;
                let from = self.inode(&from)?;
                let link = |to: &Inode, new: &OsStr| {
                    fs::linkat(&from.handle, old, &to.handle, new, AtFlags::empty())
                };
                self.in_parent(path, stamp, link).map(drop)
            }
            Operation::Rename { to, flags } => {
                self.rename(path, to, RenameFlags::from_bits_retain(*flags), stamp)
            }
            Operation::Remove => self.remove(path, stamp),
            Operation::Purge => self.purge(path, stamp),
        }
    }

    fn rename(
        &mut self,
        from: &RelativePath,
        to: &RelativePath,
        flags: RenameFlags,
        stamp: &mut Stamp,
    ) -> Result<(), Failure> {
        let (old_parent, old_name) = from.split()?;
        let old_parent = self.inode(&old_parent)?;
        let exchanged =
            if flags.contains(RenameFlags::EXCHANGE) { self.directories([from, to])? } else { Vec::new() };

        let renamed = self.in_parent(to, stamp, |new_parent, new_name| {
            fs::renameat_with(&old_parent.handle, old_name, &new_parent.handle, new_name, flags)
        });
        self.open.retain(|open, _| !open.is_within(from) && !open.is_within(to));

        if renamed?.id != old_parent.id {
            set_times(&old_parent, None, stamp.time()).map_err(Failure::Halfway)?;
        }
        // XFS gives these the time of its own machine.
        for (directory, mtime) in exchanged {
            set_times(&directory, None, Some(mtime)).map_err(Failure::Halfway)?;
        }
        Ok(())
    }

    /// The directories among these paths, with their mtimes.
    fn directories(&mut self, paths: [&RelativePath; 2]) -> io::Result<Vec<(Arc<Inode>, Time)>> {
        let mut directories = Vec::new();
        for path in paths {
            let inode = self.inode(path)?;
            if inode.kind().is_dir() {
                let mtime = inode.mtime()?;
                directories.push((inode, mtime));
            }
        }
        Ok(directories)
    }

    fn remove(&mut self, path: &RelativePath, stamp: &mut Stamp) -> Result<(), Failure> {
        let flags = if self.inode(path)?.kind().is_dir() { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        self.open.remove(path);
        self.in_parent(path, stamp, |parent, name| fs::unlinkat(&parent.handle, name, flags)).map(drop)
    }

    fn purge(&mut self, top: &RelativePath, stamp: &mut Stamp) -> Result<(), Failure> {
        let mut walk = self.tree.walk(top.clone());
        let mut directories = Vec::new();
        while let Some((path, inode)) = walk.next()? {
            if inode.kind().is_dir() { directories.push(path) } else { self.remove(&path, stamp)? }
        }
        directories.iter().rev().try_for_each(|path| self.remove(path, stamp))
    }

    /// Makes a call that alters the directory of `path`, and returns that directory.
    fn in_parent(
        &mut self,
        path: &RelativePath,
        stamp: &mut Stamp,
        call: impl Fn(&Inode, &OsStr) -> rustix::io::Result<()>,
    ) -> Result<Arc<Inode>, Failure> {
        let (parent, name) = path.split()?;
        let parent = self.inode(&parent)?;
        stamped(&parent, stamp, || Ok(parent.as_owner(|| call(&parent, name))?))?;
        Ok(parent)
    }
}

/// Makes a call that modifies an inode, and sees to its mtime.
fn stamped(
    inode: &Inode,
    stamp: &mut Stamp,
    call: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let wanted = stamp.wanted(inode)?;
    let result = call();
    if matches!(result, Ok(()) | Err(Failure::Short(..))) {
        stamp.settle(inode, wanted).map_err(Failure::Halfway)?;
    }
    result
}

fn create(parent: &Inode, name: &OsStr, mode: u32, device: u64, target: &[u8]) -> rustix::io::Result<()> {
    let rights = Mode::from_raw_mode(mode);
    match FileType::from_raw_mode(mode) {
        FileType::Directory => fs::mkdirat(&parent.handle, name, rights),
        FileType::Symlink => fs::symlinkat(target, &parent.handle, name),
        kind => fs::mknodat(&parent.handle, name, kind, rights, device),
    }
}

struct Creator {
    uid: u32,
    gid: u32,
    umask: u32,
}

/// Gives a new inode its times. It also corrects the owner and the mode, where this process could not
/// [act](as_user) as the creator, or a refill asks for bits that `mkdir` ignores.
fn adopt(parent: &Inode, new: &Inode, mode: u32, creator: Creator, time: Option<Time>) -> io::Result<()> {
    let above = parent.metadata()?;
    let found = new.metadata()?;
    let inherits_group = above.mode() & SET_GID != 0;
    let gid = if inherits_group { above.gid() } else { creator.gid };

    // A default ACL takes the place of the umask, and the kernel has applied it.
    let masked = mode & !creator.umask;
    let mode = if masked == found.mode() || has_default_acl(parent)? { found.mode() } else { masked };
    let mode = if inherits_group && new.kind().is_dir() { mode | SET_GID } else { mode };

    let has_other_owner = (creator.uid, gid) != (found.uid(), found.gid());
    let time = time.filter(|time| *time != Time(found.mtime(), found.mtime_nsec()));
    let corrections = Attributes {
        mode: (has_other_owner || mode != found.mode()).then_some(mode),
        uid: has_other_owner.then_some(creator.uid),
        gid: has_other_owner.then_some(gid),
        atime: time,
        mtime: time,
    };
    set(new, corrections)
}

fn has_default_acl(directory: &Inode) -> io::Result<bool> {
    match directory.xattr(b"system.posix_acl_default") {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NODATA | Errno::NOTSUP)) => {
            Ok(false)
        }
        read => read.map(|_| true),
    }
}

pub(crate) fn edit(inode: &Inode, edit: Edit<'_>, stamp: &mut Stamp) -> Result<(), Failure> {
    match edit {
        Edit::Write { offset, data } => stamped(inode, stamp, || write(inode.file()?, offset, data)),
        Edit::Resize(size) => stamped(inode, stamp, || Ok(inode.file()?.set_len(size)?)),
        Edit::Allocate { offset, length, mode } => {
            stamped(inode, stamp, || allocate(inode, offset, length, FallocateFlags::from_bits_retain(mode)))
        }
        Edit::Set(attributes) => Ok(set(inode, attributes)?),
        Edit::SetXattr { name, value, flags } => Ok(inode
            .as_owner(|| fs::setxattr(inode.alias(), name, value, XattrFlags::from_bits_retain(flags)))?),
        Edit::RemoveXattr { name } => Ok(remove_xattr(inode, name)?),
        Edit::ClearXattrs => Ok(clear_xattrs(inode)?),
    }
}

fn remove_xattr(inode: &Inode, name: &[u8]) -> io::Result<()> {
    inode.as_owner(|| fs::removexattr(inode.alias(), name))
}

fn clear_xattrs(inode: &Inode) -> io::Result<()> {
    for (name, _) in inode.xattrs()? {
        match remove_xattr(inode, &name) {
            // XFS lists an ACL under two names, which go together.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NODATA) => {}
            removed => removed?,
        }
    }
    Ok(())
}

fn write(file: &File, offset: u64, data: &[u8]) -> Result<(), Failure> {
    let mut written = 0;
    while written < data.len() {
        let more = file.write_at(&data[written..], offset + written as u64);
        written += more.map_err(|error| Failure::Short(written, error))?;
    }
    Ok(())
}

fn allocate(inode: &Inode, offset: u64, length: u64, mode: FallocateFlags) -> Result<(), Failure> {
    let file = inode.file()?;
    let before = inode.metadata()?;
    let Err(error) = fs::fallocate(file, mode, offset, length) else { return Ok(()) };
    if mode.contains(FallocateFlags::PUNCH_HOLE) && !matches!(error, Errno::NOTSUP | Errno::FBIG) {
        return Err(Failure::Halfway(error.into()));
    }

    // A call that ran out of space keeps what it got.
    cut_back(inode, &before).map_err(Failure::Halfway)?;
    Err(error.into())
}

/// Restores the size and the mtime of a file.
fn cut_back(inode: &Inode, before: &Metadata) -> io::Result<()> {
    inode.file()?.set_len(before.len())?;
    set_times(inode, None, Some(Time(before.mtime(), before.mtime_nsec())))
}

pub(crate) fn sync(inode: &Inode, data_only: bool) -> io::Result<()> {
    if data_only { inode.file()?.sync_data() } else { inode.file()?.sync_all() }
}

fn set(inode: &Inode, Attributes { mode, uid, gid, atime, mtime }: Attributes) -> io::Result<()> {
    // The owner comes first, because changing it clears the set-user-id bit.
    if uid.is_some() || gid.is_some() {
        let (uid, gid) = (uid.map(Uid::from_raw_unchecked), gid.map(Gid::from_raw_unchecked));
        fs::chownat(&inode.handle, "", uid, gid, AtFlags::EMPTY_PATH)?;
    }
    if let Some(mode) = mode {
        inode.set_mode(mode)?;
    }
    set_times(inode, atime, mtime)
}
