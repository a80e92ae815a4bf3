//! A copy that shares its unchanged files with an earlier one, as hard links.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io;

use rustix::fs::FallocateFlags;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::copy::Copier;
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
    /// See [`Self::hollow`].
    is_hollow: bool,
}

impl SharedCopy {
    /// A copy that shares nothing, whatever it holds.
    pub fn of_its_own(tree: Tree) -> Self {
        Self { tree, single: HashSet::new(), linked: HashSet::new(), is_hollow: false }
    }

    /// Makes an empty directory equal to the earlier copy.
    pub fn begin(earlier: &Tree, tree: Tree) -> io::Result<Self> {
        let mut applier = Applier::new(tree.clone());
        let mut copy = Self::of_its_own(tree);
        let mut links = Links::new();
        let mut walk = earlier.walk(RelativePath::root());

        while let Some((path, inode)) = walk.next()? {
            let made = match inode.kind().is_file() {
                true => applier.link_to(&path, &inode).map(|()| copy.count_name(inode.id)),
                false => Copier::new(earlier, &mut links, &mut applier).create(&path, &inode),
            };
            made.map_err(|error| path.blame(error))?;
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
        applier.apply(change)?;

        match &change.operation {
            Operation::Create { .. } => self.adopt(&change.path, applier),
            Operation::Link { .. } => {
                let id = applier.inode(&change.path)?.id;
                if self.single.contains(&id) {
                    self.count_name(id);
                }
                Ok(())
            }
            Operation::Edit(Edit::Write { .. } | Edit::Allocate { .. }) if self.is_hollow => {
                drop_content(&change.path, applier)
            }
            _ => Ok(()),
        }
    }

    /// Gives this copy a file of its own, if the change would alter a shared one.
    pub fn prepare_for(&mut self, change: &Change<'_>, applier: &mut Applier) -> io::Result<()> {
        let Operation::Edit(_) = change.operation else { return Ok(()) };
        let path = &change.path;

        let mut unshare = || {
            let file = applier.inode(path)?;
            if self.single.contains(&file.id) {
                self.replace_by_copy(path, &file, applier)?;
            } else if self.linked.contains(&file.id) {
                self.unshare_all_links(applier)?;
            }
            Ok(())
        };
        unshare().map_err(|error| path.blame(error))
    }

    /// Only a walk finds the other names of a file, so one walk serves all such files.
    fn unshare_all_links(&mut self, applier: &mut Applier) -> io::Result<()> {
        let linked = std::mem::take(&mut self.linked);
        let mut first_names: HashMap<InodeId, RelativePath> = HashMap::new();
        let mut walk = self.tree.walk(RelativePath::root());

        while let Some((path, file)) = walk.next()? {
            if !linked.contains(&file.id) {
                continue;
            }

            match first_names.entry(file.id) {
                Entry::Vacant(first) => self.replace_by_copy(first.insert(path), &file, applier)?,
                Entry::Occupied(first) => {
                    applier.apply(&Change::keeping_time(&path, Operation::Remove))?;
                    applier.apply(&Change::keeping_time(
                        &path,
                        Operation::Link { existing: first.get().clone() },
                    ))?;
                }
            }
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
