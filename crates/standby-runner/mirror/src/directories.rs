//! Goes through a tree at rest, one directory at a time. It opens no file, which makes it several times as fast as a
//! [`Walk`](crate::tree::Walk).

use std::ffi::OsString;
use std::fs::{DirEntry, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::io::Errno;

use crate::path::RelativePath;
use crate::tree::{Inode, Tree};

pub(crate) struct Directory {
    pub(crate) path: RelativePath,
    pub(crate) inode: Inode,
    /// Sorted by name.
    pub(crate) entries: Vec<Entry>,
}

pub(crate) struct Entry {
    pub(crate) name: OsString,
    pub(crate) kind: std::fs::FileType,
    listed: DirEntry,
}

/// Visits each directory before those in it.
pub(crate) fn visit_directories(
    tree: &Tree,
    mut visit: impl FnMut(&Directory) -> io::Result<()>,
) -> io::Result<()> {
    let mut pending = vec![RelativePath::root()];

    while let Some(path) = pending.pop() {
        let directory = Directory::read(tree, &path).map_err(|error| path.blame(error))?;
        visit(&directory)?;

        let inner = directory.entries.iter().rev().filter(|entry| entry.kind.is_dir());
        pending.extend(inner.map(|entry| directory.path_of(entry)));
    }
    Ok(())
}

impl Directory {
    fn read(tree: &Tree, path: &RelativePath) -> io::Result<Self> {
        let inode = tree.inode(path)?;

        let mut entries = Vec::new();
        for listed in inode.as_owner(|| std::fs::read_dir(inode.alias()))? {
            let listed = listed?;
            entries.push(Entry { name: listed.file_name(), kind: listed.file_type()?, listed });
        }
        entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));

        Ok(Self { path: path.clone(), inode, entries })
    }

    pub(crate) fn path_of(&self, entry: &Entry) -> RelativePath {
        self.path.join(&entry.name)
    }

    pub(crate) fn open(&self, entry: &Entry) -> io::Result<Inode> {
        let opened = Inode::at(self.inode.handle.as_fd(), entry.name.as_bytes());
        opened.map_err(|error| self.path_of(entry).blame(error))
    }

    /// A symbolic link is not followed.
    pub(crate) fn metadata(&self, entry: &Entry) -> io::Result<Metadata> {
        entry.listed.metadata().map_err(|error| self.path_of(entry).blame(error))
    }

    /// See [`Inode::xattrs`]. Most files have none, and are not opened.
    pub(crate) fn xattrs(&self, entry: &Entry) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        match rustix::fs::llistxattr(Path::new(&self.inode.alias()).join(&entry.name), &mut [0_u8; 0]) {
            Ok(0) | Err(Errno::NOTSUP) => Ok(Vec::new()),
            _ => self.open(entry)?.xattrs(),
        }
    }
}
