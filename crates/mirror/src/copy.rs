//! Turns differences into the changes that remove them from another copy.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use rustix::fs::FallocateFlags;

use crate::apply::Applier;
use crate::change::{Attributes, Change, Edit, Operation};
use crate::dirty::{Dirty, Edited};
use crate::path::RelativePath;
use crate::scan::Links;
use crate::tree::{Inode, Tree, is_unreadable, next_data, read_at};

const CHUNK: u64 = 256 << 10;

/// Copies a tree into an empty directory, with owners, modes, times, links, holes and extended attributes.
pub fn copy_tree(from: &Tree, to: &Tree) -> io::Result<()> {
    let (mut applier, mut all) = (Applier::new(to.clone()), Dirty::default());
    all.replace(&RelativePath::root());
    let send = &mut |change: &Change<'_>| applier.apply(change);
    Copier { tree: from, links: &mut Links::new(), send, on_unreadable: &|_| {} }.copy(all)
}

/// Reads files that may change meanwhile. What does change is dirty in the next round, so it is enough that the
/// other copy can apply whatever is sent.
pub(crate) struct Copier<'a> {
    pub(crate) tree: &'a Tree,
    /// The names that the other copy has for our files with several.
    pub(crate) links: &'a mut Links,
    pub(crate) send: &'a mut dyn FnMut(&Change<'_>) -> io::Result<()>,
    pub(crate) on_unreadable: &'a dyn Fn(&RelativePath),
}

impl Copier<'_> {
    pub(crate) fn copy(&mut self, mut dirty: Dirty) -> io::Result<()> {
        for (id, path) in dirty.linked.drain(..) {
            self.links.entry(id).or_default().push(path);
        }
        self.links.retain(|_, names| {
            names.retain(|name| !dirty.covers(name));
            !names.is_empty()
        });
        let is_top = |path: &&RelativePath| !path.split().is_ok_and(|(parent, _)| dirty.covers(&parent));
        // Removals come first: they make room, and part files that only the other copy has as links of one.
        for path in dirty.replaced.iter().filter(is_top).filter(|path| path.split().is_ok()) {
            self.send(path, Operation::Purge)?;
        }
        for top in dirty.replaced.iter().filter(is_top) {
            let mut walk = self.tree.walk(top.clone());
            while let Some((path, inode)) = walk.next()? {
                self.create(&path, &inode).map_err(|error| path.blame(error))?;
            }
        }
        for (id, edited) in &dirty.edited {
            // The other copy has one file under the names in `links`, but may have another under each of the rest.
            let links = self.links.get(id).cloned().unwrap_or_default();
            let rest = edited.paths.iter().filter(|path| !dirty.covers(path) && !links.contains(path));
            for names in rest.map(std::slice::from_ref).chain([&*links]) {
                // If no name leads to it any more, it is gone, or is sent whole under its new name.
                for path in names {
                    if let Some(inode) = self.tree.find(path)?.filter(|inode| inode.id == *id) {
                        self.patch(path, &inode, edited).map_err(|error| path.blame(error))?;
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn create(&mut self, path: &RelativePath, inode: &Inode) -> io::Result<()> {
        let found = inode.metadata()?;
        if !found.is_dir() && found.nlink() > 1 {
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
            self.content(path, &inode.open(false)?, 0..found.len())?;
        }
        self.attributes(path, inode)
    }

    fn patch(&mut self, path: &RelativePath, inode: &Inode, edited: &Edited) -> io::Result<()> {
        if inode.kind().is_file() {
            let (file, size) = (inode.open(false)?, inode.metadata()?.len());
            for size in edited.cut.into_iter().chain([size]) {
                self.edit(path, Edit::Resize(size))?;
            }
            for (&start, &end) in edited.ranges.range(..size) {
                self.content(path, &file, start..end.min(size))?;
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
    fn attributes(&mut self, path: &RelativePath, inode: &Inode) -> io::Result<()> {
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
        (self.send)(&Change { path: path.clone(), time: None, operation })
    }
}
