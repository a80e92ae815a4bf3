//! The inodes that the kernel has looked up, and their present paths.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use fuser::INodeNo;
use rustix::io::Errno;

use crate::path::RelativePath;
use crate::tree::{Inode, Tree};

/// A name in a directory.
pub(super) type Name<'a> = (INodeNo, &'a OsStr);

/// Where an inode is.
#[derive(Clone)]
pub(super) enum Place {
    Path(RelativePath),
    /// It is open, and has no name. No other copy needs it: a restart would lose it too.
    Unlinked(Arc<Inode>),
}

#[derive(Default)]
struct Node {
    lookups: u64,
    names: Vec<(INodeNo, Box<OsStr>)>,
}

pub(super) struct Nodes {
    tree: Tree,
    root: u64,
    known: BTreeMap<INodeNo, Node>,
    /// Those that have lost every name that the kernel knew. Holding an unlinked one open also keeps its number
    /// from being reused.
    nameless: BTreeMap<INodeNo, Place>,
}

impl Nodes {
    pub(super) fn new(tree: Tree) -> io::Result<Self> {
        let root = tree.inode(&RelativePath::root())?.id.number;
        Ok(Self { tree, root, known: BTreeMap::new(), nameless: BTreeMap::new() })
    }

    /// The mount shows the disk's inode numbers, except that FUSE's root is number 1.
    pub(super) fn number(&self, on_disk: u64) -> INodeNo {
        match on_disk {
            number if number == self.root => INodeNo::ROOT,
            1 => INodeNo(self.root),
            number => INodeNo(number),
        }
    }

    pub(super) fn place(&mut self, node: INodeNo) -> io::Result<Place> {
        if let Some(path) = self.path(node) {
            return Ok(Place::Path(path));
        }
        let is_it = |inode: &Inode| self.number(inode.id.number) == node;
        match self.nameless.get(&node) {
            Some(Place::Path(path)) if !self.tree.find(path)?.as_ref().is_some_and(is_it) => {}
            Some(place) => return Ok(place.clone()),
            None => {}
        }
        // An open file has lost its name, but has a hard link that was never looked up. That is rare enough to
        // search for it.
        let mut walk = self.tree.walk(RelativePath::root());
        while let Some((path, inode)) = walk.next()? {
            if is_it(&inode) {
                self.nameless.insert(node, Place::Path(path.clone()));
                return Ok(Place::Path(path));
            }
        }
        Err(Errno::STALE.into())
    }

    pub(super) fn child(&self, (parent, name): Name<'_>) -> io::Result<RelativePath> {
        Ok(self.path(parent).ok_or(Errno::NOENT)?.join(name))
    }

    fn path(&self, node: INodeNo) -> Option<RelativePath> {
        if node == INodeNo::ROOT {
            return Some(RelativePath::root());
        }
        // The kernel may have forgotten the directory of some hard links.
        self.known.get(&node)?.names.iter().find_map(|mut name| {
            let mut upwards = vec![&name.1];
            while name.0 != INodeNo::ROOT {
                name = self.known.get(&name.0)?.names.first()?;
                upwards.push(&name.1);
            }
            Some(upwards.iter().rev().fold(RelativePath::root(), |path, name| path.join(name)))
        })
    }

    pub(super) fn looked_up(&mut self, inode: &Inode, name: Name<'_>) -> INodeNo {
        let node = self.number(inode.id.number);
        self.known.entry(node).or_default().lookups += 1;
        self.add_name(inode, name);
        node
    }

    /// Returns what was held for it, because closing a large unlinked file takes time.
    pub(super) fn forget(&mut self, node: INodeNo, lookups: u64) -> Option<Place> {
        let known = self.known.get_mut(&node)?;
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups > 0 {
            return None;
        }
        self.known.remove(&node);
        self.nameless.remove(&node)
    }

    pub(super) fn add_name(&mut self, inode: &Inode, name: Name<'_>) {
        if let Some(Node { names, .. }) = self.known.get_mut(&self.number(inode.id.number))
            && !names.iter().any(|known| (known.0, &*known.1) == name)
        {
            names.reserve_exact(1);
            names.push((name.0, name.1.into()));
        }
    }

    pub(super) fn remove_name(&mut self, inode: &Arc<Inode>, name: Name<'_>) {
        let node = self.number(inode.id.number);
        let Some(Node { names, .. }) = self.known.get_mut(&node) else { return };
        names.retain(|known| (known.0, &*known.1) != name);
        if inode.metadata().is_ok_and(|found| found.nlink() == 0) {
            self.nameless.insert(node, Place::Unlinked(inode.clone()));
        }
    }
}
