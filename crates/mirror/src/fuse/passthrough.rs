//! Carries out the service's calls on the source. The kernel has checked permissions, and keeps the locks.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use fuser::{FileAttr, FileType, INodeNo};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::RenameFlags;
use rustix::io::Errno;

use super::cache::Cache;
use super::nodes::{Name, Nodes, Place};
use super::table::MountWatch;
use crate::apply::{self, Failure, SET_GID};
use crate::change::{Attributes, Edit, Operation};
use crate::source::{Damage, Source};
use crate::tree::{Inode, ctime, is_unreadable, read_at};

const SET_UID: u32 = 0o4000;
const GROUP_EXECUTES: u32 = 0o010;

pub(super) struct Passthrough {
    pub(super) source: Arc<Source>,
    pub(super) watch: Arc<MountWatch>,
    pub(super) cache: Arc<Cache>,
    /// Held from finding a path until its use, so that no rename comes between.
    pub(super) nodes: Mutex<Nodes>,
}

impl Passthrough {
    pub(super) fn new(source: Arc<Source>, watch: Arc<MountWatch>) -> io::Result<Self> {
        Ok(Self { nodes: Mutex::new(Nodes::new(source.tree.clone())?), source, watch, cache: Arc::default() })
    }

    fn lock_for_change(&self) -> MutexGuard<'_, Nodes> {
        self.source.pace();
        self.nodes.lock()
    }

    pub(super) fn inode(&self, node: INodeNo) -> io::Result<Arc<Inode>> {
        let mut nodes = self.nodes.lock();
        match nodes.place(node)? {
            Place::Path(path) => self.source.inode(&path),
            Place::Unlinked(inode) => Ok(inode),
        }
    }

    pub(super) fn attributes(&self, node: INodeNo) -> io::Result<FileAttr> {
        attributes(node, &*self.inode(node)?)
    }

    pub(super) fn content(&self, node: INodeNo, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let read = read_at(self.inode(node)?.file()?, offset, length);
        if read.as_ref().is_err_and(is_unreadable)
            && let Ok(Place::Path(path)) = self.nodes.lock().place(node)
        {
            self.source.found(Damage::Unreadable(path));
        }
        read
    }

    pub(super) fn find(&self, nodes: &mut Nodes, name: Name<'_>) -> io::Result<FileAttr> {
        let inode = self.source.inode(&nodes.child(name)?)?;
        attributes(nodes.looked_up(&inode, name), &inode)
    }

    pub(super) fn add(&self, name: Name<'_>, create: Operation<'_>) -> io::Result<FileAttr> {
        let mut nodes = self.lock_for_change();
        self.source.change(nodes.child(name)?, create).map_err(Failure::cause)?;
        self.cache.outdate(name.0);
        self.find(&mut nodes, name)
    }

    pub(super) fn add_link(&self, node: INodeNo, name: Name<'_>) -> io::Result<FileAttr> {
        let mut nodes = self.lock_for_change();
        let Place::Path(existing) = nodes.place(node)? else { return Err(Errno::NOENT.into()) };
        self.source.change(nodes.child(name)?, Operation::Link { existing }).map_err(Failure::cause)?;
        self.cache.outdate(name.0);
        self.find(&mut nodes, name)
    }

    pub(super) fn remove(&self, name: Name<'_>) -> io::Result<()> {
        let mut nodes = self.lock_for_change();
        let path = nodes.child(name)?;
        let inode = self.source.inode(&path)?;
        self.source.change(path, Operation::Remove).map_err(Failure::cause)?;
        self.cache.outdate(name.0);
        nodes.remove_name(&inode, name);
        Ok(())
    }

    pub(super) fn relocate(&self, old: Name<'_>, new: Name<'_>, flags: RenameFlags) -> io::Result<()> {
        if flags.contains(RenameFlags::WHITEOUT) {
            return Err(Errno::INVAL.into());
        }
        let mut nodes = self.lock_for_change();
        let (from, to) = (nodes.child(old)?, nodes.child(new)?);
        let (moved, displaced) = (self.source.inode(&from)?, self.source.tree.find(&to)?.map(Arc::new));
        self.source.change(from, Operation::Rename { to, flags: flags.bits() }).map_err(Failure::cause)?;
        self.cache.outdate(old.0);
        self.cache.outdate(new.0);
        nodes.remove_name(&moved, old);
        if let Some(displaced) = displaced {
            nodes.remove_name(&displaced, new);
            if flags.contains(RenameFlags::EXCHANGE) {
                nodes.add_name(&displaced, old);
            }
        }
        nodes.add_name(&moved, new);
        Ok(())
    }

    pub(super) fn try_edit(&self, node: INodeNo, edit: Edit<'_>) -> Result<(), Failure> {
        let mut nodes = self.lock_for_change();
        match nodes.place(node)? {
            Place::Path(path) => self.source.change(path, Operation::Edit(edit)),
            Place::Unlinked(inode) => apply::edit(&inode, edit, Some(SystemTime::now().into())),
        }
    }

    pub(super) fn edit(&self, node: INodeNo, edit: Edit<'_>) -> io::Result<()> {
        self.try_edit(node, edit).map_err(Failure::cause)?;
        if !matches!(edit, Edit::Resize(_) | Edit::Set(_)) {
            self.cache.outdate(node);
        }
        Ok(())
    }

    /// Clears the set-id bits, as a write by an ordinary user does. The disk would keep them for this process.
    pub(super) fn clear_set_id(&self, node: INodeNo) -> io::Result<()> {
        let mode = self.inode(node)?.metadata()?.mode();
        let bits = if mode & GROUP_EXECUTES == 0 { SET_UID } else { SET_UID | SET_GID };
        if mode & bits == 0 || rustix::fs::FileType::from_raw_mode(mode).is_dir() {
            return Ok(());
        }
        self.edit(node, Edit::Set(Attributes { mode: Some(mode & !bits), ..Attributes::default() }))
    }

    pub(super) fn sync(&self, node: INodeNo, data_only: bool) -> io::Result<()> {
        let mut nodes = self.lock_for_change();
        let Place::Path(path) = nodes.place(node)? else { return Ok(()) };
        let sync_here = self.source.sync(path, data_only)?;
        drop(nodes);
        sync_here()
    }
}

/// Inode number zero lets the kernel remember that a name does not exist.
pub(super) const ABSENT: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: UNIX_EPOCH,
    mtime: UNIX_EPOCH,
    ctime: UNIX_EPOCH,
    crtime: UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};

fn attributes(ino: INodeNo, inode: &Inode) -> io::Result<FileAttr> {
    let found = inode.metadata()?;
    Ok(FileAttr {
        ino,
        size: found.size(),
        blocks: found.blocks(),
        atime: found.accessed()?,
        mtime: found.modified()?,
        ctime: ctime(&found),
        kind: kind(inode.kind()),
        perm: (found.mode() & 0o7777) as u16,
        nlink: found.nlink() as u32,
        uid: found.uid(),
        gid: found.gid(),
        rdev: found.rdev() as u32,
        blksize: found.blksize() as u32,
        ..ABSENT
    })
}

pub(super) fn kind(on_disk: rustix::fs::FileType) -> FileType {
    use rustix::fs::FileType as Disk;
    match on_disk {
        Disk::Directory => FileType::Directory,
        Disk::Symlink => FileType::Symlink,
        Disk::Fifo => FileType::NamedPipe,
        Disk::Socket => FileType::Socket,
        Disk::CharacterDevice => FileType::CharDevice,
        Disk::BlockDevice => FileType::BlockDevice,
        Disk::RegularFile | Disk::Unknown => FileType::RegularFile,
    }
}
