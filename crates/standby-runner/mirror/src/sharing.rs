//! A copy that shares its unchanged files with an earlier one, as hard links.

use std::collections::HashSet;
use std::io;

use rustix::fs::FallocateFlags;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::copy::Copier;
use crate::link_index::LinkIndex;
use crate::linking::link_tree_and_visit;
use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::scan::{Links, Scan};
use crate::scope::Scope;
use crate::tree::{Inode, InodeId, Tree};

/// Keeps changes away from the earlier copy, and from those that share files with that one.
#[derive(Debug)]
pub struct SharedCopy {
    tree: Tree,
    /// The shared files that have one name in this copy.
    single: HashSet<InodeId>,
    /// Those that the service has given several.
    linked: HashSet<InodeId>,
    /// The names of those.
    names: LinkIndex,
    /// See [`Self::hollow`].
    is_hollow: bool,
}

impl SharedCopy {
    /// A copy that shares nothing, whatever it holds.
    pub fn of_its_own(tree: Tree) -> Self {
        Self {
            tree,
            single: HashSet::new(),
            linked: HashSet::new(),
            names: LinkIndex::default(),
            is_hollow: false,
        }
    }

    /// Makes an empty directory equal to the earlier copy.
    pub fn begin(earlier: &Tree, tree: Tree) -> io::Result<Self> {
        let mut copy = Self::of_its_own(tree.clone());
        link_tree_and_visit(earlier, &tree, |id| copy.count_name(id))?;

        if !copy.linked.is_empty() {
            copy.names.add_within(&tree, &RelativePath::root(), &copy.linked)?;
        }
        Ok(copy)
    }

    /// From now on, a file that changes keeps its size and its attributes, but not its content, so it takes no room. A
    /// scan calls its blocks unreadable, and a refill then sends those that it compares.
    pub fn hollow(self) -> Self {
        Self { is_hollow: true, ..self }
    }

    fn count_name(&mut self, id: InodeId) {
        if !self.linked.contains(&id) && !self.single.insert(id) {
            self.single.remove(&id);
            self.linked.insert(id);
        }
    }

    /// Like [`Scan::within`], but a name in another copy does not make a file a hard link.
    pub fn scan(&self, scope: Scope) -> Scan {
        let with_content = self.is_hollow.then(|| self.single.union(&self.linked).copied().collect());
        Scan::within(&self.tree, scope)
            .with_single_names(self.single.clone())
            .with_content_only_in(with_content)
    }

    /// Applies a change. A shared file that it would alter is replaced by a copy first.
    pub fn apply(&mut self, change: &Change<'_>, applier: &mut Applier) -> io::Result<()> {
        self.prepare_for(change, applier)?;
        match (applier.apply(change), &change.operation) {
            // The other copies have used up the names that the file system allows.
            (Err(error), Operation::Link { existing }) if error.kind() == io::ErrorKind::TooManyLinks => {
                self.unshare(existing, applier).map_err(|error| existing.blame(error))?;
                applier.apply(change)?;
            }
            (applied, _) => applied?,
        }

        match &change.operation {
            Operation::Create { .. } => self.adopt(&change.path, applier),
            Operation::Link { existing } => {
                let id = applier.inode(&change.path)?.id;
                self.note_link(id, [existing, &change.path]);
                Ok(())
            }
            Operation::Rename { to, .. } => self.note_rename([&change.path, to]),
            Operation::Edit(Edit::Write { .. } | Edit::Allocate { .. }) if self.is_hollow => {
                drop_content(&change.path, applier)
            }
            _ => Ok(()),
        }
    }

    fn note_link(&mut self, id: InodeId, names: [&RelativePath; 2]) {
        if self.single.contains(&id) {
            self.count_name(id);
        }
        if self.linked.contains(&id) {
            names.into_iter().for_each(|name| self.names.add(name.clone(), id));
        }
    }

    /// It looks at what is there now, since a rename can also swap two paths, or leave both as they were.
    fn note_rename(&mut self, ends: [&RelativePath; 2]) -> io::Result<()> {
        let had_names = ends.map(|end| self.names.remove_within(end));
        if !had_names.contains(&true) {
            return Ok(());
        }
        ends.into_iter().try_for_each(|end| self.names.add_within(&self.tree, end, &self.linked))
    }

    /// Gives this copy a file of its own, if the change would alter a shared one.
    pub fn prepare_for(&mut self, change: &Change<'_>, applier: &mut Applier) -> io::Result<()> {
        let Operation::Edit(_) = change.operation else { return Ok(()) };
        self.unshare(&change.path, applier).map_err(|error| change.path.blame(error))
    }

    /// Replaces a shared file by a copy, under all of its names.
    fn unshare(&mut self, path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
        let file = applier.inode(path)?;
        let names = match self.linked.remove(&file.id) {
            true => self.names.take_names(&self.tree, file.id)?,
            false if self.single.contains(&file.id) => Vec::new(),
            false => return Ok(()),
        };

        self.replace_by_copy(path, &file, applier)?;
        for name in names.iter().filter(|name| *name != path) {
            applier.apply(&Change::keeping_time(name, Operation::Remove))?;
            applier.apply(&Change::keeping_time(name, Operation::Link { existing: path.clone() }))?;
        }
        Ok(())
    }

    fn replace_by_copy(
        &mut self,
        path: &RelativePath,
        file: &Inode,
        applier: &mut Applier,
    ) -> io::Result<()> {
        let remove = Change::keeping_time(path, Operation::Remove);
        applier.apply(&remove)?;
        Copier::new(&self.tree, &mut Links::new(), applier).create_with(path, file, std::iter::empty())?;

        // XFS and Btrfs can share the blocks, so that a large file costs only what changes in it.
        if self.is_hollow
            || rustix::fs::ioctl_ficlone(applier.inode(path)?.file()?, file.open(false)?).is_ok()
        {
            Copier::new(&self.tree, &mut Links::new(), applier).attributes(path, file)?;
        } else {
            applier.apply(&remove)?;
            Copier::new(&self.tree, &mut Links::new(), applier).create(path, file)?;
        }
        self.adopt(path, applier)
    }

    /// A new file can get the inode number of a shared one that has been deleted everywhere.
    fn adopt(&mut self, path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
        let id = applier.inode(path)?.id;
        self.single.remove(&id);
        self.linked.remove(&id);
        Ok(())
    }
}

fn drop_content(path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
    let length = (applier.inode(path)?.metadata()?.len() + 1).next_multiple_of(BLOCK);
    let mode = (FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE).bits();
    applier.apply(&Change::keeping_time(path, Operation::Edit(Edit::Allocate { offset: 0, length, mode })))
}
