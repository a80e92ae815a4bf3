//! The parts of a tree that a comparison has to look at.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::path::RelativePath;
use crate::ranges::{BLOCK, Ranges, rounded};
use crate::tree::{Inode, Tree};

/// How much of each file belongs to [`Region::Directory`].
pub(crate) const EXTENT: u64 = 64 << 20;

/// Limits the memory of a scope, to about 50 MiB. A larger one is widened to the whole tree.
const MOST_PATHS_AND_RANGES: usize = 300_000;

/// A part of a tree. The order of the variants belongs to the wire format, and to that of the trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Region {
    /// A path, with all its content and everything below it.
    Tree(RelativePath),
    /// Whether a path exists, its attributes, and these bytes.
    Bytes(RelativePath, Range<u64>),
    /// Each entry of a directory, with its attributes and its first 64 MiB.
    Directory(RelativePath),
    /// Every path with its attributes, but no content. It stands for the unknown names of a hard link.
    AllNames,
    /// Every path that sorts after this one.
    After(RelativePath),
}

impl Region {
    pub(crate) fn everything() -> Self {
        Self::Tree(RelativePath::root())
    }
}

/// A set of regions. It also has the attributes of the directories above them.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    paths: BTreeMap<RelativePath, Reach>,
    has_all_names: bool,
    after: Option<RelativePath>,
    /// The number of paths and ranges.
    size: usize,
}

/// What a scope has of one path, beside its attributes.
#[derive(Clone, Debug, Default)]
struct Reach {
    is_whole: bool,
    has_entries: bool,
    /// In whole blocks.
    bytes: Ranges,
}

impl Scope {
    /// The whole tree.
    pub fn everything() -> Self {
        Self::from_iter([Region::everything()])
    }

    /// These paths, with everything below them.
    pub fn of_trees<'a>(tops: impl IntoIterator<Item = &'a RelativePath>) -> Self {
        tops.into_iter().cloned().map(Region::Tree).collect()
    }

    /// Whether it is the whole tree.
    pub fn is_everything(&self) -> bool {
        self.paths.get(&RelativePath::root()).is_some_and(|top| top.is_whole)
    }

    /// Whether a comparison sees every path, and so finds all names of each hard link.
    pub(crate) fn has_all_names(&self) -> bool {
        self.has_all_names || self.is_everything()
    }

    /// It has every path that sorts after this one.
    pub(crate) fn rest_begins(&self) -> Option<RelativePath> {
        if self.is_everything() { Some(RelativePath::root()) } else { self.after.clone() }
    }

    fn has_all_after(&self, path: &RelativePath) -> bool {
        self.rest_begins().is_some_and(|first| first <= *path)
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Adds a region, unless it has that already.
    pub fn add(&mut self, region: Region) {
        if self.covers(&region) {
            return;
        }

        match region {
            Region::Tree(path) => self.reach(&path).is_whole = true,
            Region::Bytes(path, range) => self.add_bytes(&path, range),
            Region::Directory(path) => self.reach(&path).has_entries = true,
            Region::AllNames => {
                self.reach(&RelativePath::root());
                self.has_all_names = true;
            }
            Region::After(path) => {
                self.reach(&path);
                self.after = Some(path);
            }
        }

        if self.size > MOST_PATHS_AND_RANGES || self.is_everything() {
            *self = Self::default();
            self.reach(&RelativePath::root()).is_whole = true;
        }
    }

    fn add_bytes(&mut self, path: &RelativePath, range: Range<u64>) {
        let bytes = &mut self.reach(path).bytes;
        let before = bytes.len();
        bytes.insert(rounded(range, BLOCK));

        let after = bytes.len();
        self.size = self.size + after - before;
    }

    fn reach(&mut self, path: &RelativePath) -> &mut Reach {
        let mut missing = Some(path.clone());
        while let Some(new) = missing.filter(|new| !self.paths.contains_key(new)) {
            missing = new.parent();
            self.paths.insert(new, Reach::default());
            self.size += 1;
        }
        self.paths.get_mut(path).expect("it was just added")
    }

    pub(crate) fn covers(&self, region: &Region) -> bool {
        let has = |path, is_enough: &dyn Fn(&Reach) -> bool| {
            self.paths.get::<RelativePath>(path).is_some_and(is_enough) || self.has_whole(path)
        };

        match region {
            Region::Tree(path) => self.has_whole(path),
            Region::Bytes(path, range) => has(path, &|reach| reach.bytes.contains(range)),
            Region::Directory(path) => has(path, &|reach| reach.has_entries),
            Region::AllNames => self.has_all_names(),
            Region::After(path) => self.has_all_after(path),
        }
    }

    fn has_whole(&self, path: &RelativePath) -> bool {
        path.ancestors().any(|above| self.paths.get(above).is_some_and(|reach| reach.is_whole))
    }

    /// Whether a comparison looks at the attributes of this path.
    pub fn has_path(&self, path: &RelativePath) -> bool {
        self.has_all_names
            || self.has_all_after(path)
            || self.covers(&Region::Bytes(path.clone(), 0..0))
            || path.parent().is_some_and(|parent| self.covers(&Region::Directory(parent)))
    }

    /// Whether its trees, ranges or directories have these bytes.
    pub(crate) fn has_bytes(&self, path: &RelativePath, range: &Range<u64>) -> bool {
        let is_in_directory = || path.parent().is_some_and(|parent| self.covers(&Region::Directory(parent)));
        self.covers(&Region::Bytes(path.clone(), range.clone())) || range.end <= EXTENT && is_in_directory()
    }

    /// Regions that make up this scope.
    pub fn regions(&self) -> impl Iterator<Item = Region> {
        let unbounded =
            [self.has_all_names.then_some(Region::AllNames), self.after.clone().map(Region::After)];
        let of_paths = self.paths.iter().flat_map(|(path, reach)| reach.regions(path));
        of_paths.chain(unbounded.into_iter().flatten())
    }

    pub(crate) fn walk(self, tree: &Tree) -> ScopeWalk {
        ScopeWalk { tree: tree.clone(), pending: self }
    }
}

impl Extend<Region> for Scope {
    fn extend<T: IntoIterator<Item = Region>>(&mut self, regions: T) {
        regions.into_iter().for_each(|region| self.add(region));
    }
}

impl FromIterator<Region> for Scope {
    fn from_iter<T: IntoIterator<Item = Region>>(regions: T) -> Self {
        let mut scope = Self::default();
        scope.extend(regions);
        scope
    }
}

impl Reach {
    fn regions(&self, path: &RelativePath) -> Vec<Region> {
        if self.is_whole {
            return vec![Region::Tree(path.clone())];
        }

        let mut regions: Vec<_> =
            self.bytes.below(u64::MAX).map(|range| Region::Bytes(path.clone(), range)).collect();
        if self.has_entries {
            regions.push(Region::Directory(path.clone()));
        }
        if regions.is_empty() {
            regions.push(Region::Bytes(path.clone(), 0..0));
        }
        regions
    }
}

/// Visits the paths of a scope that exist, in their order.
#[derive(Debug)]
pub(crate) struct ScopeWalk {
    tree: Tree,
    pending: Scope,
}

impl ScopeWalk {
    /// The next path, and the bytes of it that are in the scope.
    pub(crate) fn next(&mut self) -> io::Result<Option<(RelativePath, Inode, Ranges)>> {
        while let Some((path, mut reach)) = self.pending.paths.pop_first() {
            let Some(inode) = self.tree.find(&path)? else { continue };
            if inode.kind().is_dir() {
                self.queue_entries(&path, &inode, &reach).map_err(|error| path.blame(error))?;
            }

            if reach.is_whole {
                reach.bytes.insert(0..u64::MAX);
            }
            return Ok(Some((path, inode, reach.bytes)));
        }
        Ok(None)
    }

    fn queue_entries(&mut self, path: &RelativePath, directory: &Inode, reach: &Reach) -> io::Result<()> {
        let Scope { paths, has_all_names, after, .. } = &mut self.pending;
        let after = after.as_ref().filter(|after| after.is_within(path));
        let has_each_entry = reach.is_whole || reach.has_entries || *has_all_names;
        if !has_each_entry && after.is_none() {
            return Ok(());
        }

        for name in directory.names()? {
            let entry = path.join(&name);
            let is_after = after.is_some_and(|after| entry > *after);
            if !has_each_entry && !is_after {
                continue;
            }

            let inherited = paths.entry(entry).or_default();
            inherited.is_whole |= reach.is_whole || is_after;
            if reach.has_entries {
                inherited.bytes.insert(0..EXTENT);
            }
        }
        Ok(())
    }

    /// Leaves out the content of the directory that was visited last.
    pub(crate) fn skip(&mut self, directory: &RelativePath) {
        while let Some(next) = self.pending.paths.first_entry().filter(|next| next.key().is_within(directory))
        {
            next.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use testkit::TempDir;

    use super::*;

    fn path(text: &str) -> RelativePath {
        RelativePath::new(text.as_bytes()).unwrap()
    }

    /// Each path that a walk visits, with a star if it reads some of its content.
    fn visited(regions: impl IntoIterator<Item = Region>) -> String {
        let dir = TempDir::new();
        std::fs::create_dir_all(dir.join("b/e")).unwrap();
        for file in ["a", "b/d", "b/e/f", "b/g", "c"] {
            dir.write(file, "text");
        }

        // A scope travels as its regions.
        let scope: Scope = Scope::from_iter(regions).regions().collect();
        let mut walk = scope.walk(&Tree::open(&dir).unwrap());
        let mut names = Vec::new();
        while let Some((path, inode, bytes)) = walk.next().unwrap() {
            let star = if inode.kind().is_file() && bytes.len() > 0 { "*" } else { "" };
            names.push(format!("{path}{star}"));
        }
        names.join(" ")
    }

    #[test]
    fn each_region_has_its_paths_and_the_directories_above() {
        assert_eq!(visited([]), "");
        assert_eq!(visited([Region::Tree(path("b/e")), Region::Tree(path("gone"))]), "./ ./b ./b/e ./b/e/f*");
        assert_eq!(visited([Region::Bytes(path("a"), 0..0), Region::Bytes(path("c"), 1..2)]), "./ ./a ./c*");
        assert_eq!(visited([Region::Directory(path("b"))]), "./ ./b ./b/d* ./b/e ./b/g*");
        assert_eq!(visited([Region::After(path("b/d"))]), "./ ./b ./b/d ./b/e ./b/e/f* ./b/g* ./c*");
        assert_eq!(
            visited([Region::AllNames, Region::Tree(path("c"))]),
            "./ ./a ./b ./b/d ./b/e ./b/e/f ./b/g ./c*"
        );
    }

    #[test]
    fn a_scope_that_outgrows_its_limit_is_the_whole_tree() {
        let scattered =
            |count| (0..count).map(|n| Region::Bytes(path("a"), 2 * n * BLOCK..2 * n * BLOCK + 1));
        assert!(!Scope::from_iter(scattered(1000)).is_everything());

        let scope = Scope::from_iter(scattered(MOST_PATHS_AND_RANGES as u64));
        assert_eq!((scope.is_everything(), scope.size()), (true, 1));
    }
}
