//! Finds the other names of a file without a walk over the whole tree.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;

use crate::path::RelativePath;
use crate::tree::{InodeId, Tree};

/// Has every name of some files. It may also have names that they have lost since.
#[derive(Debug, Default)]
pub(crate) struct LinkIndex {
    files: BTreeMap<RelativePath, InodeId>,
    names: HashMap<InodeId, BTreeSet<RelativePath>>,
}

impl LinkIndex {
    pub(crate) fn add(&mut self, path: RelativePath, id: InodeId) {
        self.remove(&path);
        self.files.insert(path.clone(), id);
        self.names.entry(id).or_default().insert(path);
    }

    /// Adds the names that these files have at a path, or below it.
    pub(crate) fn add_within(
        &mut self,
        tree: &Tree,
        top: &RelativePath,
        files: &HashSet<InodeId>,
    ) -> io::Result<()> {
        let mut walk = tree.walk(top.clone());
        while let Some((path, inode)) = walk.next()? {
            if files.contains(&inode.id) {
                self.add(path, inode.id);
            }
        }
        Ok(())
    }

    /// Forgets the names at a path and below it. Returns whether there were any.
    pub(crate) fn remove_within(&mut self, top: &RelativePath) -> bool {
        let later = self.files.range::<RelativePath, _>(top..).map(|(path, _)| path);
        let within: Vec<RelativePath> = later.take_while(|path| path.is_within(top)).cloned().collect();

        within.iter().for_each(|path| self.remove(path));
        !within.is_empty()
    }

    fn remove(&mut self, path: &RelativePath) {
        if let Some(names) = self.files.remove(path).and_then(|id| self.names.get_mut(&id)) {
            names.remove(path);
        }
    }

    /// Forgets a file, and returns the names that it still has.
    pub(crate) fn take_names(&mut self, tree: &Tree, id: InodeId) -> io::Result<Vec<RelativePath>> {
        let mut present = Vec::new();
        for path in self.names.remove(&id).unwrap_or_default() {
            self.files.remove(&path);
            if tree.find(&path)?.is_some_and(|found| found.id == id) {
                present.push(path);
            }
        }
        Ok(present)
    }
}
