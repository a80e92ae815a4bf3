//! Carries out the service's calls on the source. The kernel has checked permissions, and keeps the locks.

use std::borrow::Borrow;
use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use fuser::{FileAttr, INodeNo};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::RenameFlags;
use rustix::io::Errno;

use super::attributes::attributes;
use super::cache::Cache;
use super::caller::Caller;
use super::callers::Callers;
use super::listing::Listings;
use super::logs;
use super::mapped::{Files, MappedFiles};
use super::nodes::{Name, Nodes, Place, number};
use super::rebuilt::is_rebuilt;
use super::top::TopName;
use super::unsynced::Unsynced;
use super::watch::MountWatch;
use crate::apply::{self, Failure, SET_GID};
use crate::change::{Attributes, Edit, Operation};
use crate::identity::as_user;
use crate::path::RelativePath;
use crate::source::{Damage, Source};
use crate::stamp::Stamp;
use crate::tree::{Inode, SELINUX_LABEL, is_unreadable, read_at};

const SET_UID: u32 = 0o4000;
const GROUP_EXECUTES: u32 = 0o010;
const ACCESS_ACL: &[u8] = b"system.posix_acl_access";

pub(super) struct Passthrough {
    pub(super) source: Arc<Source>,
    pub(super) watch: Arc<MountWatch>,
    pub(super) mapped: Arc<MappedFiles>,
    pub(super) cache: Cache,
    pub(super) callers: Callers,
    pub(super) listings: Listings,
    pub(super) top_name: TopName,
    /// Held from finding a path until its use, so that no rename comes between.
    pub(super) nodes: Mutex<Nodes>,
    unsynced: Mutex<Unsynced>,
}

/// What one call of `chmod`, `chown`, `truncate` or `utimensat` asks for.
#[derive(Clone, Copy)]
pub(super) struct AttributeChange {
    pub(super) size: Option<u64>,
    pub(super) new: Attributes,
    pub(super) clear_set_id: bool,
}

impl Passthrough {
    pub(super) fn new(source: Arc<Source>, watch: MountWatch, mapped: MappedFiles) -> io::Result<Self> {
        Ok(Self {
            nodes: Mutex::new(Nodes::new(source.tree.clone())?),
            source,
            watch: Arc::new(watch),
            mapped: Arc::new(mapped),
            cache: Cache::default(),
            callers: Callers::default(),
            listings: Listings::default(),
            top_name: TopName::default(),
            unsynced: Mutex::default(),
        })
    }

    fn lock_for_change(&self) -> MutexGuard<'_, Nodes> {
        self.source.pace();
        self.nodes.lock()
    }

    /// Where an inode is. It may drop the lock for a while.
    fn locate(&self, nodes: &mut MutexGuard<'_, Nodes>, node: INodeNo) -> io::Result<Place> {
        if let Some(place) = nodes.place(node)? {
            return Ok(place);
        }

        // An open file has lost its name, but has a hard link that was never looked up. Other calls go on meanwhile.
        let search = || self.source.tree.search(|on_disk| number(on_disk) == node);
        let found = MutexGuard::unlocked(nodes, search)?;
        nodes.note_found(node, found);
        if let Some(place) = nodes.place(node)? {
            return Ok(place);
        }

        // One of them has moved it.
        nodes.note_found(node, search()?);
        Ok(nodes.place(node)?.ok_or(Errno::STALE)?)
    }

    pub(super) fn inode(&self, node: INodeNo) -> io::Result<Arc<Inode>> {
        let mut nodes = self.nodes.lock();
        if let Some(inode) = nodes.nameless(node) {
            return Ok(inode);
        }
        match self.locate(&mut nodes, node)? {
            Place::Path(path) => self.source.inode(&path),
            Place::Unlinked(inode) => Ok(inode),
        }
    }

    pub(super) fn forget(&self, node: INodeNo, lookups: u64) {
        let mut nodes = self.nodes.lock();
        if nodes.count_down(node, lookups) {
            let held = [nodes.forget(node), self.unsynced.lock().forget(node)];
            drop(nodes);
            drop(held);
        }
    }

    pub(super) fn attributes(&self, node: INodeNo) -> io::Result<FileAttr> {
        attributes(&*self.inode(node)?)
    }

    pub(super) fn xattr(&self, node: INodeNo, name: &[u8]) -> io::Result<Vec<u8>> {
        match self.inode(node)?.xattr(name) {
            // Told that the mount has no labels, `ls -l` does not ask for that of every file.
            Err(error) if name == SELINUX_LABEL && Errno::from_io_error(&error) == Some(Errno::NODATA) => {
                Err(Errno::NOTSUP.into())
            }
            read => read,
        }
    }

    pub(super) fn content(&self, node: INodeNo, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let read = read_at(self.inode(node)?.file()?, offset, length);
        if read.as_ref().is_err_and(is_unreadable)
            && let Ok(Some(Place::Path(path))) = self.nodes.lock().place(node)
        {
            self.source.found(Damage::Unreadable(path));
        }
        read
    }

    pub(super) fn find(&self, nodes: &mut Nodes, name: Name<'_>) -> io::Result<FileAttr> {
        let inode = self.source.inode(&nodes.child(name)?)?;
        let found = attributes(&inode)?;
        nodes.looked_up(found.ino, name);
        Ok(found)
    }

    pub(super) fn add(&self, name: Name<'_>, create: Operation<'_>) -> io::Result<FileAttr> {
        let mut nodes = self.lock_for_change();
        self.source.change(nodes.child(name)?, create).map_err(Failure::cause)?;
        self.cache.outdate(name.0);
        self.find(&mut nodes, name)
    }

    pub(super) fn add_link(&self, node: INodeNo, name: Name<'_>) -> io::Result<FileAttr> {
        let mut nodes = self.lock_for_change();
        let Place::Path(existing) = self.locate(&mut nodes, node)? else { return Err(Errno::NOENT.into()) };
        self.source.change(nodes.child(name)?, Operation::Link { existing }).map_err(Failure::cause)?;
        self.cache.outdate(name.0);
        self.find(&mut nodes, name)
    }

    pub(super) fn remove(&self, name: Name<'_>) -> io::Result<()> {
        let mut nodes = self.lock_for_change();
        let path = nodes.child(name)?;
        let inode = self.source.inode(&path)?;
        self.watch.logs.lock().removed(&path);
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
                nodes.add_name(number(displaced.id.number), old);
            }
        }
        nodes.add_name(number(moved.id.number), new);
        Ok(())
    }

    pub(super) fn try_edit(&self, node: INodeNo, edit: Edit<'_>) -> Result<(), Failure> {
        let mut nodes = self.lock_for_change();
        let path = match self.locate(&mut nodes, node)? {
            Place::Path(path) => path,
            Place::Unlinked(inode) => {
                return as_user(&Operation::Edit(edit), || apply::edit(&inode, edit, &mut Stamp::Kernel));
            }
        };

        if matches!(edit, Edit::Write { .. } | Edit::Resize(_) | Edit::Allocate { .. }) {
            let inode = self.source.inode(&path)?;
            self.unsynced.lock().written(node, inode);
        }
        if let Edit::Write { offset, data } = edit
            && logs::is_line(data)
        {
            self.watch.logs.lock().line_written(&path, offset, data.len(), Instant::now());
        }
        self.source.change(path, Operation::Edit(edit))
    }

    pub(super) fn edit(&self, node: INodeNo, edit: Edit<'_>) -> io::Result<()> {
        self.try_edit(node, edit).map_err(Failure::cause)?;
        if !matches!(edit, Edit::Resize(_) | Edit::Set(_)) {
            self.cache.outdate(node);
        }
        Ok(())
    }

    pub(super) fn set_attributes(&self, node: INodeNo, change: AttributeChange) -> io::Result<FileAttr> {
        let AttributeChange { size, new, clear_set_id } = change;
        let has_new = new != Attributes::default();

        // For `fallocate` and `chown(-1, -1)`, the kernel asks for it by a call that sets nothing.
        if clear_set_id || size.is_none() && !has_new {
            self.clear_set_id(node)?;
        }
        if let Some(size) = size {
            self.edit(node, Edit::Resize(size))?;
        }
        if has_new {
            self.edit(node, Edit::Set(new))?;
        }
        self.attributes(node)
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

    /// Also clears the set-group-id bit where a new ACL does. The disk would keep it for this process.
    pub(super) fn set_xattr(
        &self,
        node: INodeNo,
        name: &[u8],
        value: &[u8],
        flags: u32,
        caller: Caller,
    ) -> io::Result<()> {
        self.edit(node, Edit::SetXattr { name, value, flags })?;
        if name != ACCESS_ACL {
            return Ok(());
        }

        let found = self.inode(node)?.metadata()?;
        if found.mode() & SET_GID == 0 || caller.may_keep_set_gid(found.gid()) {
            return Ok(());
        }
        let cleared = Attributes { mode: Some(found.mode() & !SET_GID), ..Attributes::default() };
        self.edit(node, Edit::Set(cleared))?;
        self.cache.outdate(node);
        Ok(())
    }

    /// Syncs the local disk. Returns the number of the last change that the other copies need.
    pub(super) fn sync(&self, node: INodeNo, data_only: bool) -> io::Result<u64> {
        let mut nodes = self.lock_for_change();
        let Place::Path(path) = self.locate(&mut nodes, node)? else {
            // No disk needs the file, but its removal counts.
            return Ok(self.source.journal.hurry());
        };
        self.watch.logs.lock().synced(&path);
        let sync = self.source.begin_sync(path, data_only)?;
        let whole_disk = self.unsynced.lock().sync_begins(node);
        drop(nodes);

        self.source.finish_sync(&sync, whole_disk.is_some())?;
        if let Some(began) = whole_disk {
            self.unsynced.lock().disk_synced(began);
        }
        Ok(sync.last_change)
    }
}

impl Files for Passthrough {
    fn path_of_needed(&self, node: INodeNo) -> io::Result<Option<RelativePath>> {
        let mut nodes = self.nodes.lock();
        // The kernel has written back a file before it forgets it.
        if !nodes.is_known(node) {
            return Ok(None);
        }
        let Place::Path(path) = self.locate(&mut nodes, node)? else { return Ok(None) };
        drop(nodes);

        let directory = path.parent().unwrap_or_else(RelativePath::root);
        let name = Borrow::<Path>::borrow(&path).file_name().unwrap_or_default();
        let is_beside = |other: &OsStr| matches!(self.source.tree.find(&directory.join(other)), Ok(Some(_)));
        Ok((!is_rebuilt(name, is_beside)).then_some(path))
    }

    fn all(&self) -> Vec<INodeNo> {
        self.nodes.lock().all()
    }
}
