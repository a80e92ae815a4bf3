//! Short descriptions of a tree at rest, by which a backup notices that its files are no longer what they were.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::time::SystemTime;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};

use crate::change::Change;
use crate::copy::Copier;
use crate::directories::visit_directories;
use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::scan::{INODE_COST, Links, block_value, hash};
use crate::scope::Scope;
use crate::tree::{Inode, InodeId, Tree, ctime, has_several_names, next_data};

/// Limits the memory of a [`ContentReader`] to about 60 MiB. Further files are read again.
const MOST_REMEMBERED: usize = 400_000;

/// The checksum of each file's content, or `None` if the disk cannot read it. The time tells a new file from a deleted
/// one with its number.
type Remembered = HashMap<(InodeId, SystemTime), Option<u128>>;

/// Computes the checksums of one tree after another. It does not read a file again that the last tree shares.
#[derive(Default)]
pub struct ContentReader<'a> {
    /// Is told of the bytes read. With it, files are read from the disk and not from the kernel's cache.
    pace: Option<&'a mut dyn FnMut(u64)>,
    of_last_tree: Remembered,
    of_this_tree: Remembered,
}

impl<'a> ContentReader<'a> {
    /// Reads what the disk has, even if the kernel has another version in memory. `pace` is told of the bytes read, and
    /// may sleep.
    pub fn from_disk(pace: &'a mut dyn FnMut(u64)) -> Self {
        Self { pace: Some(pace), ..Self::default() }
    }

    /// Tells the pace of other bytes that were read.
    pub fn spend(&mut self, bytes: u64) {
        if let Some(pace) = &mut self.pace {
            pace(bytes);
        }
    }

    /// Calls `visit` with each file, directory and symbolic link in the scope, in the order of their paths. Its
    /// checksum covers the content, the mode and the owner, which every archiver keeps. There is none if the disk cannot
    /// read the file.
    pub fn visit(
        &mut self,
        tree: &Tree,
        scope: Scope,
        mut visit: impl FnMut(RelativePath, Option<u128>) -> io::Result<()>,
    ) -> io::Result<()> {
        self.of_last_tree = std::mem::take(&mut self.of_this_tree);

        let mut walk = scope.walk(tree);
        while let Some((path, inode, _)) = walk.next()? {
            self.spend(INODE_COST);

            let kind = inode.kind();
            if kind.is_file() || kind.is_symlink() || kind.is_dir() {
                let checksum = self.checksum_of(&inode).map_err(|error| path.blame(error))?;
                visit(path, checksum)?;
            }
        }
        Ok(())
    }

    fn checksum_of(&mut self, inode: &Inode) -> io::Result<Option<u128>> {
        let content = match inode.kind() {
            kind if kind.is_file() => self.checksum_of_file(inode)?,
            kind if kind.is_symlink() => Some(hash(&inode.target()?)),
            _ => Some(0),
        };

        let found = inode.metadata()?;
        Ok(content.map(|content| hash(&(content, found.mode(), found.uid(), found.gid()))))
    }

    fn checksum_of_file(&mut self, inode: &Inode) -> io::Result<Option<u128>> {
        let found = inode.metadata()?;
        let version = (inode.id, ctime(&found));

        let checksum = match self.of_last_tree.get(&version).or_else(|| self.of_this_tree.get(&version)) {
            Some(known) => *known,
            None => {
                let file = inode.open(false)?;
                self.leave_cache(&file);
                let checksum = self.read(&file, found.len());
                self.leave_cache(&file);
                checksum?
            }
        };
        if has_several_names(&found) && self.of_this_tree.len() < MOST_REMEMBERED {
            self.of_this_tree.insert(version, checksum);
        }
        Ok(checksum)
    }

    fn leave_cache(&self, file: &File) {
        if self.pace.is_some() {
            let _ = fadvise(file, 0, None, Advice::DontNeed);
        }
    }

    /// A hole counts like zeros, since other tools may turn one into the other.
    fn read(&mut self, file: &File, size: u64) -> io::Result<Option<u128>> {
        let mut checksum = hash(&size);
        let mut offset = 0;

        while let Some(data) = next_data(file, offset..size)? {
            let blocks = data.start / BLOCK..data.end.div_ceil(BLOCK);
            offset = blocks.end * BLOCK;

            for block in blocks {
                self.spend(BLOCK.min(size));
                let Some(value) = block_value(file, block)? else { return Ok(None) };
                if value != 0 {
                    checksum = hash(&(checksum, block, value));
                }
            }
        }
        Ok(Some(checksum))
    }
}

/// What a tree has, as far as a backup notes it with each copy.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The number of regular files.
    pub files: u64,
    /// The sum of their sizes.
    pub bytes: u64,
    /// The encoded changes that create the sockets, which archivers leave out.
    pub sockets: Vec<Bytes>,
}

impl Inventory {
    /// Looks at every path, and reads no content.
    pub fn of(tree: &Tree) -> io::Result<Self> {
        let mut inventory = Self::default();
        let mut links = Links::new();

        visit_directories(tree, |directory| {
            for entry in &directory.entries {
                if entry.kind.is_file() {
                    inventory.files += 1;
                    inventory.bytes = inventory.bytes.saturating_add(directory.metadata(entry)?.len());
                } else if entry.kind.is_socket() {
                    let mut collect = |change: &Change<'_>| {
                        inventory.sockets.push(change.encode());
                        Ok(())
                    };
                    let socket = directory.open(entry)?;
                    Copier::new(tree, &mut links, &mut collect).create(&directory.path_of(entry), &socket)?;
                }
            }
            Ok(())
        })?;
        Ok(inventory)
    }
}

/// Each further name that a file has within the scope, together with its first.
pub fn hard_links(tree: &Tree, scope: Scope) -> io::Result<Vec<[RelativePath; 2]>> {
    let mut pairs = Vec::new();
    let mut first_names: HashMap<InodeId, RelativePath> = HashMap::new();
    let mut walk = scope.walk(tree);

    while let Some((path, inode, _)) = walk.next()? {
        if has_several_names(&inode.metadata()?) {
            match first_names.entry(inode.id) {
                Entry::Vacant(first) => _ = first.insert(path),
                Entry::Occupied(first) => pairs.push([first.get().clone(), path]),
            }
        }
    }
    Ok(pairs)
}

/// A checksum of all names and attributes. It reads no content.
pub fn outline(tree: &Tree) -> io::Result<u128> {
    let attributes = |found: Metadata| {
        let size = if found.is_dir() { 0 } else { found.len() };
        (found.mode(), found.uid(), found.gid(), size, found.mtime(), found.mtime_nsec())
    };

    let top = tree.inode(&RelativePath::root())?;
    let mut checksum = hash(&(attributes(top.metadata()?), top.xattrs()?));

    visit_directories(tree, |directory| {
        checksum = hash(&(checksum, &directory.path));
        for entry in &directory.entries {
            let name = serde_bytes::Bytes::new(entry.name.as_bytes());
            checksum =
                hash(&(checksum, name, attributes(directory.metadata(entry)?), directory.xattrs(entry)?));
        }
        Ok(())
    })?;
    Ok(checksum)
}
