//! Applies changes to a directory. The primary and its standbys run the same code, and so end up equal.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use rustix::fs::{
    self, Advice, AtFlags, FallocateFlags, FileType, Gid, Mode, RenameFlags, Timespec, Uid, XattrFlags,
};
use rustix::io::Errno;

use crate::change::{Attributes, Change, Edit, Operation, Time};
use crate::path::RelativePath;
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
        let blame = |error| change.path.blame(error);
        let before = match change.operation {
            Operation::Edit(Edit::Write { .. }) => {
                Some(self.inode(&change.path).and_then(|inode| inode.metadata()).map_err(blame)?)
            }
            _ => None,
        };

        if let Err(failure) = self.attempt(change) {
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
                let inode = self.inode(&change.path)?;
                inode.file()?.set_len(before.len())?;
                set_times(&inode, None, Some(Time(before.mtime(), before.mtime_nsec())))?;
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

    pub(crate) fn attempt(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let (path, time) = (&change.path, change.time);
        match &change.operation {
            Operation::Edit(what) => edit(&*self.inode(path)?, *what, time),
            Operation::Sync { data_only } => Ok(sync(&*self.inode(path)?, *data_only)?),
            &Operation::Create { mode, umask, uid, gid, device, target } => {
                let parent = self.in_parent(path, time, |parent, name| {
                    let (parent, rights) = (&parent.handle, Mode::from_raw_mode(mode));
                    match FileType::from_raw_mode(mode) {
                        FileType::Directory => fs::mkdirat(parent, name, rights),
                        FileType::Symlink => fs::symlinkat(target, parent, name),
                        kind => fs::mknodat(parent, name, kind, rights, device),
                    }
                })?;
                let new = self.inode(path);
                new.and_then(|new| adopt(&parent, &new, (mode, umask), (uid, gid), time))
                    .map_err(Failure::Halfway)
            }
            Operation::Link { existing } => {
                let (from, old) = existing.split()?;
                let from = self.inode(&from)?;
                let link = |to: &Inode, new: &OsStr| {
                    fs::linkat(&from.handle, old, &to.handle, new, AtFlags::empty())
                };
                self.in_parent(path, time, link).map(drop)
            }
            Operation::Rename { to, flags } => {
                let (from, old) = path.split()?;
                let (from, flags) = (self.inode(&from)?, RenameFlags::from_bits_retain(*flags));
                let renamed = self.in_parent(to, time, |parent, new| {
                    fs::renameat_with(&from.handle, old, &parent.handle, new, flags)
                });
                self.open.retain(|open, _| !open.is_within(path) && !open.is_within(to));
                renamed?;
                set_times(&from, None, time).map_err(Failure::Halfway)
            }
            Operation::Remove => self.remove(path, time),
            Operation::Purge => {
                let (mut walk, mut directories) = (self.tree.walk(path.clone()), Vec::new());
                while let Some((path, inode)) = walk.next()? {
                    if inode.kind().is_dir() { directories.push(path) } else { self.remove(&path, time)? }
                }
                directories.iter().rev().try_for_each(|path| self.remove(path, time))
            }
        }
    }

    fn remove(&mut self, path: &RelativePath, time: Option<Time>) -> Result<(), Failure> {
        let flags = if self.inode(path)?.kind().is_dir() { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        self.open.remove(path);
        self.in_parent(path, time, |parent, name| fs::unlinkat(&parent.handle, name, flags)).map(drop)
    }

    /// Makes a call that alters the directory of `path`, and returns that directory.
    fn in_parent(
        &mut self,
        path: &RelativePath,
        time: Option<Time>,
        call: impl Fn(&Inode, &OsStr) -> rustix::io::Result<()>,
    ) -> Result<Arc<Inode>, Failure> {
        let (parent, name) = path.split()?;
        let parent = self.inode(&parent)?;
        stamped(&parent, time, || Ok(parent.as_owner(|| call(&parent, name))?))?;
        Ok(parent)
    }
}

/// Makes a call that modifies an inode, and replaces the mtime that this machine's clock gave it.
fn stamped(
    inode: &Inode,
    time: Option<Time>,
    call: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let time = time.map_or_else(|| inode.mtime(), Ok)?;
    let result = call();
    if matches!(result, Ok(()) | Err(Failure::Short(..))) {
        set_times(inode, None, Some(time)).map_err(Failure::Halfway)?;
    }
    result
}

/// Gives a new inode the owner and mode that it would have if the service had created it, not this process.
fn adopt(
    parent: &Inode,
    new: &Inode,
    (mode, umask): (u32, u32),
    (uid, gid): (u32, u32),
    time: Option<Time>,
) -> io::Result<()> {
    let (above, found) = (parent.metadata()?, new.metadata()?);
    let inherits_group = above.mode() & SET_GID != 0;
    let gid = if inherits_group { above.gid() } else { gid };
    // A default ACL takes the place of the umask, and the kernel has applied it.
    let mode = if parent.xattr(b"system.posix_acl_default").is_ok() { found.mode() } else { mode & !umask };
    let mode = if inherits_group && new.kind().is_dir() { mode | SET_GID } else { mode };
    let other_owner = (uid, gid) != (found.uid(), found.gid());
    let (uid, gid) = other_owner.then_some((uid, gid)).unzip();
    let mode = (other_owner || mode != found.mode()).then_some(mode);
    set(new, Attributes { mode, uid, gid, atime: time, mtime: time })
}

pub(crate) fn edit(inode: &Inode, edit: Edit<'_>, time: Option<Time>) -> Result<(), Failure> {
    let remove_xattr = |name: &[u8]| inode.as_owner(|| fs::removexattr(inode.alias(), name));
    match edit {
        Edit::Write { offset, data } => stamped(inode, time, || {
            let (file, mut written) = (inode.file()?, 0);
            while written < data.len() {
                let more = file.write_at(&data[written..], offset + written as u64);
                written += more.map_err(|error| Failure::Short(written, error))?;
            }
            Ok(())
        }),
        Edit::Resize(size) => stamped(inode, time, || Ok(inode.file()?.set_len(size)?)),
        Edit::Allocate { offset, length, mode } => stamped(inode, time, || {
            let (file, size, mtime) = (inode.file()?, inode.metadata()?.len(), inode.mtime()?);
            let mode = FallocateFlags::from_bits_retain(mode);
            let Err(error) = fs::fallocate(file, mode, offset, length) else { return Ok(()) };
            if mode.contains(FallocateFlags::PUNCH_HOLE) && !matches!(error, Errno::NOTSUP | Errno::FBIG) {
                return Err(Failure::Halfway(error.into()));
            }
            // A call that ran out of space keeps what it got.
            file.set_len(size)
                .and_then(|()| set_times(inode, None, Some(mtime)))
                .map_err(Failure::Halfway)?;
            Err(error.into())
        }),
        Edit::Set(attributes) => Ok(set(inode, attributes)?),
        Edit::SetXattr { name, value, flags } => Ok(inode
            .as_owner(|| fs::setxattr(inode.alias(), name, value, XattrFlags::from_bits_retain(flags)))?),
        Edit::RemoveXattr { name } => Ok(remove_xattr(name)?),
        Edit::ClearXattrs => Ok(inode.xattrs()?.iter().try_for_each(|(name, _)| remove_xattr(name))?),
    }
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

fn set_times(inode: &Inode, atime: Option<Time>, mtime: Option<Time>) -> io::Result<()> {
    let [last_access, last_modification] = [atime, mtime].map(|time| {
        let Time(tv_sec, tv_nsec) = time.unwrap_or(Time(0, fs::UTIME_OMIT));
        Timespec { tv_sec, tv_nsec }
    });
    Ok(fs::utimensat(
        &inode.handle,
        "",
        &fs::Timestamps { last_access, last_modification },
        AtFlags::EMPTY_PATH,
    )?)
}
