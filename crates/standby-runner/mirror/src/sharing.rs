//! A copy that shares its unchanged files with an earlier one, as hard links.

use std::collections::HashSet;
use std::io;

use crate::apply::Applier;
use crate::change::{Change, Operation};
use crate::copy::Copier;
use crate::path::RelativePath;
use crate::scan::Links;
use crate::tree::{InodeId, Tree};

/// Keeps the changes of a refill away from the earlier copy, and from those that share files with that one.
#[derive(Debug)]
pub struct SharedCopy {
    tree: Tree,
    /// Each has only one name in this copy.
    shared: HashSet<InodeId>,
}

impl SharedCopy {
    /// Fills an empty directory with the directories of the earlier copy, and with links to its files. A refill
    /// supplies the rest, such as symbolic links.
    pub fn begin(earlier: &Tree, tree: Tree) -> io::Result<Self> {
        let mut applier = Applier::new(tree.clone());
        let mut shared = HashSet::new();
        let mut walk = earlier.walk(RelativePath::root());

        while let Some((path, inode)) = walk.next()? {
            if inode.kind().is_dir() {
                Copier::new(earlier, &mut Links::new(), &mut applier).create(&path, &inode)?;
            } else if inode.kind().is_file() && shared.insert(inode.id) {
                applier.link_to(&path, &inode).map_err(|error| path.blame(error))?;
            }
        }
        Ok(Self { tree, shared })
    }

    /// Applies a change of a refill. A shared file that it would alter is replaced by a copy first.
    pub fn apply(&mut self, change: &Change<'_>, applier: &mut Applier) -> io::Result<()> {
        let path = &change.path;
        match &change.operation {
            Operation::Edit(_) => self.unshare(path, applier).map_err(|error| path.blame(error))?,
            Operation::Link { existing } => {
                self.unshare(existing, applier).map_err(|error| existing.blame(error))?
            }
            Operation::Create { .. } => {
                return applier.apply(change).and_then(|()| self.adopt(path, applier));
            }
            Operation::Rename { .. } | Operation::Remove | Operation::Purge | Operation::Sync { .. } => {}
        }
        applier.apply(change)
    }

    fn unshare(&mut self, path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
        let file = applier.inode(path)?;
        if !self.shared.contains(&file.id) {
            return Ok(());
        }

        applier.apply(&Change { path: path.clone(), time: None, operation: Operation::Remove })?;
        Copier::new(&self.tree, &mut Links::new(), applier).create(path, &file)?;
        self.adopt(path, applier)
    }

    /// A new file can get the inode number of a shared one that has been deleted everywhere.
    fn adopt(&mut self, path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
        self.shared.remove(&applier.inode(path)?.id);
        Ok(())
    }
}
