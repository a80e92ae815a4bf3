//! Describes a tree by checksums, in an order that lets two descriptions be merged as they arrive.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::path::RelativePath;
use crate::ranges::{BLOCK, Ranges};
use crate::scope::{Scope, ScopeWalk};
use crate::tree::{Inode, InodeId, Tree, has_several_names, is_unreadable, next_data, read_at};

/// What looking at an inode costs, in bytes read.
pub(crate) const INODE_COST: u64 = 4 << 10;

/// The checksum of a block that the disk cannot read.
const UNREADABLE: u128 = u128::MAX;

/// The known names of the files that have several.
pub(crate) type Links = HashMap<InodeId, Vec<RelativePath>>;

/// Another copy's [`Scan`].
pub type Checksums = Box<dyn Iterator<Item = io::Result<Checksum>>>;

/// Describes an inode, or one block of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub(crate) path: RelativePath,
    pub(crate) block: Option<u64>,
    /// The checksum of the block, or of the attributes. Zero for a block of zeros, which equals a hole.
    pub(crate) value: u128,
    /// Of what no edit can change: the type, a link's target, a device's number.
    pub(crate) shape: u128,
    /// An earlier path of the same inode.
    pub(crate) same_as: Option<RelativePath>,
}

/// The checksums of a tree, sorted by path and block.
#[derive(Debug)]
pub struct Scan {
    walk: ScopeWalk,
    sees_all_names: bool,
    after: Option<RelativePath>,
    reading: Option<Reading>,
    pub(crate) links: Links,
    /// Files whose further names all lie in other trees.
    single_names: HashSet<InodeId>,
    /// If this is set, the blocks of all other files count as unreadable.
    with_content: Option<HashSet<InodeId>>,
}

#[derive(Debug)]
struct Reading {
    path: RelativePath,
    id: InodeId,
    /// `None` if its content is unknown.
    file: Option<File>,
    unread: Range<u64>,
    later: std::vec::IntoIter<Range<u64>>,
    /// There is no hole before this offset.
    data_until: u64,
}

impl Scan {
    /// Scans the whole tree, or the paths that come after one.
    pub fn new(tree: &Tree, after: Option<RelativePath>) -> Self {
        Self { after, ..Self::within(tree, Scope::everything()) }
    }

    /// Scans a part of the tree.
    pub fn within(tree: &Tree, scope: Scope) -> Self {
        let sees_all_names = scope.has_all_names();
        Self {
            walk: scope.walk(tree),
            sees_all_names,
            after: None,
            reading: None,
            links: Links::new(),
            single_names: HashSet::new(),
            with_content: None,
        }
    }

    pub(crate) fn with_single_names(self, single_names: HashSet<InodeId>) -> Self {
        Self { single_names, ..self }
    }

    pub(crate) fn with_content_only_in(self, with_content: Option<HashSet<InodeId>>) -> Self {
        Self { with_content, ..self }
    }

    /// Leaves out the content of the file or directory that was described last.
    pub(crate) fn skip_content(&mut self, path: &RelativePath) {
        self.reading = None;
        self.walk.skip(path);
    }

    pub(crate) fn advance(&mut self) -> io::Result<Option<(Checksum, InodeId)>> {
        if let Some(reading) = &mut self.reading
            && let Some(block) = reading.next_block().map_err(|error| reading.path.blame(error))?
        {
            return Ok(Some((block, reading.id)));
        }
        self.reading = None;
        while let Some((path, inode, bytes)) = self.walk.next()? {
            match self.after.as_ref().filter(|after| path <= **after) {
                Some(after) if after.is_within(&path) => {}
                Some(_) => self.walk.skip(&path),
                None => {
                    let checksum = self.describe(&path, &inode, &bytes).map_err(|error| path.blame(error))?;
                    return Ok(Some((checksum, inode.id)));
                }
            }
        }
        Ok(None)
    }

    fn describe(&mut self, path: &RelativePath, inode: &Inode, bytes: &Ranges) -> io::Result<Checksum> {
        let (found, mut same_as) = (inode.metadata()?, None);
        let is_linked = has_several_names(&found) && !self.single_names.contains(&inode.id);
        if is_linked {
            let names = self.links.entry(inode.id).or_default();
            same_as = names.first().cloned();
            names.push(path.clone());
        }
        let size = if found.is_file() { found.len() } else { 0 };
        let ranges: Vec<_> = bytes.below(size).collect();
        if !ranges.is_empty() && same_as.is_none() {
            let has_content = self.with_content.as_ref().is_none_or(|files| files.contains(&inode.id));
            let file = has_content.then(|| inode.open(false)).transpose()?;
            let later = ranges.into_iter();
            self.reading =
                Some(Reading { path: path.clone(), id: inode.id, file, unread: 0..0, later, data_until: 0 });
        }

        let value = hash(&(found.mode(), found.uid(), found.gid(), inode.mtime()?, size, inode.xattrs()?));
        let shape = hash(&(inode.kind().as_raw_mode(), found.rdev(), inode.target()?));
        // A file whose other names may lie outside the scope must be replaced: an edit would alter those too.
        let shape = if is_linked && !self.sees_all_names { !shape } else { shape };
        Ok(Checksum { path: path.clone(), block: None, value, shape, same_as })
    }
}

impl Reading {
    fn next_block(&mut self) -> io::Result<Option<Checksum>> {
        while self.unread.start >= self.data_until {
            if let Some(data) = self.next_data()? {
                self.unread.start = data.start;
                self.data_until = data.end;
            } else {
                let Some(next) = self.later.next() else { return Ok(None) };
                self.unread = next;
                self.data_until = 0;
            }
        }

        let block = self.unread.start / BLOCK;
        self.unread.start = (block + 1) * BLOCK;
        let value = match &self.file {
            Some(file) => block_value(file, block)?.unwrap_or(UNREADABLE),
            None => UNREADABLE,
        };
        Ok(Some(Checksum { path: self.path.clone(), block: Some(block), value, shape: 0, same_as: None }))
    }

    /// Unknown content has no holes.
    fn next_data(&self) -> io::Result<Option<Range<u64>>> {
        match &self.file {
            Some(file) => next_data(file, self.unread.clone()),
            None => Ok(Some(self.unread.clone()).filter(|unread| !unread.is_empty())),
        }
    }
}

impl Iterator for Scan {
    type Item = io::Result<Checksum>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().map(|next| next.map(|(checksum, _)| checksum)).transpose()
    }
}

/// The checksums of some blocks of one file, as a [`Scan`] has them. `None` for those that cannot be read.
pub fn block_values(tree: &Tree, path: &RelativePath, blocks: &[u64]) -> Vec<Option<u128>> {
    let file = tree.inode(path).and_then(|inode| inode.open(false));
    blocks.iter().map(|block| block_value(file.as_ref().ok()?, *block).ok()?).collect()
}

pub(crate) fn block_value(file: &File, block: u64) -> io::Result<Option<u128>> {
    let data = match read_at(file, block.saturating_mul(BLOCK), BLOCK as usize) {
        Err(error) if is_unreadable(&error) => return Ok(None),
        read => read?,
    };

    // Without the zeros at its end, a block stays the same when the file grows past it.
    let last = data.iter().rposition(|byte| *byte != 0);
    Ok(Some(last.map_or(0, |last| XxHash3_128::oneshot(&data[..=last]))))
}

/// The value of a checksum, or zero where a scan has left out a hole. `None` if the block cannot be read.
pub(crate) fn value_of(checksum: Option<&Checksum>) -> Option<u128> {
    Some(checksum.map_or(0, |checksum| checksum.value)).filter(|value| *value != UNREADABLE)
}

pub(crate) fn hash(value: &impl Serialize) -> u128 {
    XxHash3_128::oneshot(&postcard::to_vec(value).expect("numbers and bytes can be encoded"))
}
