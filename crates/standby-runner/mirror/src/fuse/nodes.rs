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
    /// The top directory, which FUSE also knows as its root.
    top: INodeNo,
    known: BTreeMap<INodeNo, Node>,
    /// Those that have lost every name that the kernel knew. The kernel forgets them once the service has closed
    /// them. Holding an unlinked one open also keeps its number from being reused.
    nameless: BTreeMap<INodeNo, Arc<Inode>>,
    /// Hard links that the kernel does not know, as a search has found them.
    found: BTreeMap<INodeNo, RelativePath>,
}

/// The mount shows the disk's inode numbers, except for the one that FUSE reserves.
pub(super) fn number(on_disk: u64) -> INodeNo {
    if INodeNo(on_disk) == INodeNo::ROOT { INodeNo(u32::MAX.into()) } else { INodeNo(on_disk) }
}

impl Nodes {
    pub(super) fn new(tree: Tree) -> io::Result<Self> {
        let top = number(tree.inode(&RelativePath::root())?.id.number);
        Ok(Self { tree, top, known: BTreeMap::new(), nameless: BTreeMap::new(), found: BTreeMap::new() })
    }

    /// `None` for a file that has only hard links which the kernel does not know.
    pub(super) fn place(&self, node: INodeNo) -> io::Result<Option<Place>> {
        if let Some(path) = self.path(node) {
            return Ok(Some(Place::Path(path)));
        }
        if let Some(inode) = self.nameless.get(&node)
            && inode.metadata()?.nlink() == 0
        {
            return Ok(Some(Place::Unlinked(inode.clone())));
        }

        let Some(path) = self.found.get(&node) else { return Ok(None) };
        let is_still_there = self.tree.find(path)?.is_some_and(|inode| number(inode.id.number) == node);
        Ok(is_still_there.then(|| Place::Path(path.clone())))
    }

    pub(super) fn is_known(&self, node: INodeNo) -> bool {
        self.known.contains_key(&node)
    }

    pub(super) fn all(&self) -> Vec<INodeNo> {
        self.known.keys().copied().collect()
    }

    /// A file that has lost its known names. It can be read without one.
    pub(super) fn nameless(&self, node: INodeNo) -> Option<Arc<Inode>> {
        self.nameless.get(&node).cloned()
    }

    pub(super) fn note_found(&mut self, node: INodeNo, path: Option<RelativePath>) {
        if let Some(path) = path {
            self.found.insert(node, path);
        }
    }

    pub(super) fn child(&self, (parent, name): Name<'_>) -> io::Result<RelativePath> {
        Ok(self.path(parent).ok_or(Errno::NOENT)?.join(name))
    }

    fn is_top(&self, node: INodeNo) -> bool {
        node == self.top || node == INodeNo::ROOT
    }

    fn path(&self, node: INodeNo) -> Option<RelativePath> {
        if self.is_top(node) {
            return Some(RelativePath::root());
        }
        // The kernel may have forgotten the directory of some hard links.
        self.known.get(&node)?.names.iter().find_map(|mut name| {
            let mut upwards = vec![&name.1];
            while !self.is_top(name.0) {
                name = self.known.get(&name.0)?.names.first()?;
                upwards.push(&name.1);
            }
            Some(upwards.iter().rev().fold(RelativePath::root(), |path, name| path.join(name)))
        })
    }

    pub(super) fn looked_up(&mut self, node: INodeNo, name: Name<'_>) {
        self.known.entry(node).or_default().lookups += 1;
        self.add_name(node, name);
    }

    /// Returns whether the kernel has now forgotten it entirely.
    pub(super) fn count_down(&mut self, node: INodeNo, lookups: u64) -> bool {
        self.known.get_mut(&node).is_some_and(|known| {
            known.lookups = known.lookups.saturating_sub(lookups);
            known.lookups == 0
        })
    }

    /// Returns what was held for it, because closing a large unlinked file takes time.
    pub(super) fn forget(&mut self, node: INodeNo) -> Option<Arc<Inode>> {
        self.known.remove(&node);
        self.found.remove(&node);
        self.nameless.remove(&node)
    }

    pub(super) fn add_name(&mut self, node: INodeNo, name: Name<'_>) {
        if let Some(Node { names, .. }) = self.known.get_mut(&node)
            && !names.iter().any(|known| (known.0, &*known.1) == name)
        {
            names.reserve_exact(1);
            names.push((name.0, name.1.into()));
            self.nameless.remove(&node);
        }
    }

    pub(super) fn remove_name(&mut self, inode: &Arc<Inode>, name: Name<'_>) {
        let node = number(inode.id.number);
        let Some(Node { names, .. }) = self.known.get_mut(&node) else { return };
        names.retain(|known| (known.0, &*known.1) != name);

        if self.path(node).is_none() {
            self.nameless.insert(node, inode.clone());
        }
    }
}
