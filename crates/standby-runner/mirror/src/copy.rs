//! Turns differences into the changes that remove them from another copy.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::{io, slice};

use rustix::fs::FallocateFlags;

use crate::apply::Applier;
use crate::change::{Attributes, Change, Edit, Operation};
use crate::dirty::{Dirty, Edited};
use crate::path::RelativePath;
use crate::scan::Links;
use crate::tree::{Inode, InodeId, Tree, has_several_names, is_unreadable, next_data, read_at};

const CHUNK: u64 = 256 << 10;

/// Copies a tree into an empty directory, with owners, modes, times, links, holes and extended attributes.
///
/// That directory gets its own attributes last. So if only root could enter it, nobody can interfere with the copy.
pub fn copy_tree(from: &Tree, to: &Tree) -> io::Result<()> {
    let mut applier = Applier::new(to.clone());
    let mut links = Links::new();
    let mut walk = from.walk(RelativePath::root());
    let (root, top) = walk.next()?.ok_or(io::ErrorKind::NotFound)?;

    while let Some((path, inode)) = walk.next()? {
        let made = Copier::new(from, &mut links, &mut applier).create(&path, &inode);
        made.map_err(|error| path.blame(error))?;
    }
    Copier::new(from, &mut links, &mut applier).attributes(&root, &top).map_err(|error| root.blame(error))
}

/// Takes what a [`Copier`] has read.
pub(crate) trait Sink {
    fn send(&mut self, change: &Change<'_>) -> io::Result<()>;

    /// Everything before this offset of this path has been sent.
    fn reached(&mut self, _path: &RelativePath, _offset: u64) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for Applier {
    fn send(&mut self, change: &Change<'_>) -> io::Result<()> {
        self.apply(change)
    }
}

impl<F: FnMut(&Change<'_>) -> io::Result<()>> Sink for F {
    fn send(&mut self, change: &Change<'_>) -> io::Result<()> {
        self(change)
    }
}

/// The error of a refill that has looked at a part of the tree, and has met a file that may have names outside it.
pub(crate) const UNKNOWN_NAMES: io::ErrorKind = io::ErrorKind::TooManyLinks;

/// Reads files that may change meanwhile. What does change is dirty in the next round, so it is enough that the
/// other copy can apply whatever is sent.
pub(crate) struct Copier<'a> {
    tree: &'a Tree,
    /// The names that the other copy has for our files with several.
    links: &'a mut Links,
    /// Otherwise a file with several names fails with [`UNKNOWN_NAMES`].
    knows_all_links: bool,
    sink: &'a mut dyn Sink,
    on_unreadable: &'a dyn Fn(&RelativePath),
    /// Nothing has been put off until the end, so the sink can be told how far the copy has come.
    is_in_order: bool,
}

enum Task<'a> {
    Create,
    Patch(InodeId, &'a Edited),
}

impl<'a> Copier<'a> {
    pub(crate) fn new(tree: &'a Tree, links: &'a mut Links, sink: &'a mut dyn Sink) -> Self {
        Self { tree, links, knows_all_links: true, sink, on_unreadable: &|_| {}, is_in_order: false }
    }

    pub(crate) fn for_refill(self, knows_all_links: bool, on_unreadable: &'a dyn Fn(&RelativePath)) -> Self {
        Self { knows_all_links, on_unreadable, ..self }
    }

    pub(crate) fn copy(&mut self, mut dirty: Dirty) -> io::Result<()> {
        if dirty.has_edited_link && !self.knows_all_links {
            return Err(UNKNOWN_NAMES.into());
        }

        for (id, path) in dirty.linked.drain(..) {
            self.links.entry(id).or_default().push(path);
        }
        self.links.retain(|_, names| {
            names.retain(|name| !dirty.covers(name));
            !names.is_empty()
        });

        // Removals come first: they make room, and part files that only the other copy has as links of one.
        for path in tops(&dirty).filter(|path| path.parent().is_some()) {
            self.send(path, Operation::Purge)?;
        }

        // A file with several names is patched last, when the other copy has all of them.
        let (linked, others): (Vec<_>, Vec<_>) =
            dirty.edited.iter().partition(|(id, _)| self.links.contains_key(id));
        self.is_in_order = linked.is_empty();

        let mut tasks: Vec<_> = tops(&dirty).map(|path| (path, Task::Create)).collect();
        for (id, edited) in others {
            let paths = edited.paths.iter().filter(|path| !dirty.covers(path));
            tasks.extend(paths.map(|path| (path, Task::Patch(*id, edited))));
        }
        tasks.sort_by_key(|(path, _)| *path);

        for (path, task) in tasks {
            match task {
                Task::Create => self.create_tree(path)?,
                Task::Patch(id, edited) => self.patch_under_any(slice::from_ref(path), id, edited)?,
            }
        }
        linked.into_iter().try_for_each(|(id, edited)| self.patch_linked(*id, edited, &dirty))
    }

    /// The other copy has one file under the names in `links`, but may have another under each of the rest.
    fn patch_linked(&mut self, id: InodeId, edited: &Edited, dirty: &Dirty) -> io::Result<()> {
        let links = self.links.get(&id).cloned().unwrap_or_default();
        let rest = edited.paths.iter().filter(|path| !dirty.covers(path) && !links.contains(path));
        rest.map(slice::from_ref)
            .chain([&*links])
            .try_for_each(|names| self.patch_under_any(names, id, edited))
    }

    /// If no name leads to the file any more, it is gone, or is sent whole under its new name.
    fn patch_under_any(&mut self, names: &[RelativePath], id: InodeId, edited: &Edited) -> io::Result<()> {
        for path in names {
            if let Some(inode) = self.tree.find(path)?.filter(|inode| inode.id == id) {
                return self.patch(path, &inode, edited).map_err(|error| path.blame(error));
            }
        }
        Ok(())
    }

    fn create_tree(&mut self, top: &RelativePath) -> io::Result<()> {
        let mut walk = self.tree.walk(top.clone());
        while let Some((path, inode)) = walk.next()? {
            self.create(&path, &inode).map_err(|error| path.blame(error))?;
        }
        Ok(())
    }

    pub(crate) fn create(&mut self, path: &RelativePath, inode: &Inode) -> io::Result<()> {
        self.create_with(path, inode, std::iter::once(0..u64::MAX))
    }

    /// Like [`Self::create`], but leaves holes outside these ranges.
    pub(crate) fn create_with(
        &mut self,
        path: &RelativePath,
        inode: &Inode,
        ranges: impl Iterator<Item = Range<u64>>,
    ) -> io::Result<()> {
        self.reached(path, 0)?;

        let found = inode.metadata()?;
        if has_several_names(&found) {
            if !self.knows_all_links {
                return Err(UNKNOWN_NAMES.into());
            }

            let names = self.links.entry(inode.id).or_default();
            names.push(path.clone());
            if let [existing, _, ..] = names.as_slice() {
                let existing = existing.clone();
                return self.send(path, Operation::Link { existing });
            }
        }
        if path.split().is_ok() {
            let (mode, uid, gid, device) = (found.mode(), found.uid(), found.gid(), found.rdev());
            self.send(
                path,
                Operation::Create { mode, umask: 0, uid, gid, device, target: &inode.target()? },
            )?;
        }
        if found.is_file() && found.len() > 0 {
            self.edit(path, Edit::Resize(found.len()))?;
            let file = inode.open(false)?;
            for range in ranges {
                self.content(path, &file, range.start..range.end.min(found.len()))?;
            }
        }
        self.attributes(path, inode)
    }

    fn patch(&mut self, path: &RelativePath, inode: &Inode, edited: &Edited) -> io::Result<()> {
        self.reached(path, 0)?;

        if inode.kind().is_file() {
            let (file, size) = (inode.open(false)?, inode.metadata()?.len());
            for size in edited.cut.into_iter().chain([size]) {
                self.edit(path, Edit::Resize(size))?;
            }
            for range in edited.ranges.below(size) {
                self.content(path, &file, range)?;
            }
        }
        self.attributes(path, inode)
    }

    fn content(&mut self, path: &RelativePath, file: &File, mut range: Range<u64>) -> io::Result<()> {
        while !range.is_empty() {
            let data = next_data(file, range.clone())?.unwrap_or(range.end..range.end);
            if data.start > range.start {
                let mode = (FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE).bits();
                self.edit(
                    path,
                    Edit::Allocate { offset: range.start, length: data.start - range.start, mode },
                )?;
            }
            for offset in data.clone().step_by(CHUNK as usize) {
                self.reached(path, offset)?;
                let read = read_at(file, offset, CHUNK.min(data.end - offset) as usize);
                if read.as_ref().is_err_and(is_unreadable) {
                    (self.on_unreadable)(path);
                }
                self.edit(path, Edit::Write { offset, data: &read? })?;
            }
            range.start = data.end;
        }
        Ok(())
    }

    /// Sent after the content, since a write clears file capabilities.
    pub(crate) fn attributes(&mut self, path: &RelativePath, inode: &Inode) -> io::Result<()> {
        let (found, mtime) = (inode.metadata()?, Some(inode.mtime()?));
        let [mode, uid, gid] = [found.mode(), found.uid(), found.gid()].map(Some);
        self.edit(path, Edit::Set(Attributes { mode, uid, gid, atime: None, mtime }))?;
        self.edit(path, Edit::ClearXattrs)?;
        inode
            .xattrs()?
            .iter()
            .try_for_each(|(name, value)| self.edit(path, Edit::SetXattr { name, value, flags: 0 }))
    }

    fn edit(&mut self, path: &RelativePath, edit: Edit<'_>) -> io::Result<()> {
        self.send(path, Operation::Edit(edit))
    }

    fn send(&mut self, path: &RelativePath, operation: Operation<'_>) -> io::Result<()> {
        self.sink.send(&Change { path: path.clone(), time: None, operation })
    }

    fn reached(&mut self, path: &RelativePath, offset: u64) -> io::Result<()> {
        if self.is_in_order { self.sink.reached(path, offset) } else { Ok(()) }
    }
}

/// The replaced paths that lie below no other.
fn tops(dirty: &Dirty) -> impl Iterator<Item = &RelativePath> {
    dirty.replaced.iter().filter(|path| !path.parent().is_some_and(|parent| dirty.covers(&parent)))
}
