//! Gives the files of one tree further names in another, which takes no room.

use std::collections::HashSet;
use std::io;

use rustix::fs::{AtFlags, linkat};

use crate::apply::Applier;
use crate::change::{Change, Operation};
use crate::copy::Copier;
use crate::directories::{Directory, visit_directories};
use crate::path::RelativePath;
use crate::scan::Links;
use crate::scope::{Region, Scope};
use crate::stamp::set_times;
use crate::tree::{Inode, InodeId, Tree};

/// Like [`crate::copy_tree`], but each regular file gets another name instead of a copy, if the file system allows.
pub fn link_tree(from: &Tree, to: &Tree) -> io::Result<()> {
    link_tree_and_visit(from, to, drop)
}

/// `visit` is called for each name of a regular file.
pub(crate) fn link_tree_and_visit(from: &Tree, to: &Tree, mut visit: impl FnMut(InodeId)) -> io::Result<()> {
    let mut linker = Linker::new(from, to);
    visit_directories(from, |directory| linker.fill(directory, &mut visit))?;
    linker.copy_crowded_files(Scope::everything())?;

    let root = RelativePath::root();
    from.inode(&root)
        .and_then(|top| linker.copier().attributes(&root, &top))
        .map_err(|error| root.blame(error))
}

/// Creates the paths of a scope in an empty directory, as [`take_over`] does.
pub fn link_part(from: &Tree, scope: Scope, to: &Tree) -> io::Result<()> {
    let mut linker = Linker::new(from, to);
    let mut walk = scope.clone().walk(from);

    while let Some((path, inode, _)) = walk.next()? {
        linker.replace(&path, &inode).map_err(|error| path.blame(error))?;
    }
    linker.copy_crowded_files(scope)
}

/// Makes these paths of `to` what they are in `from`. A regular file becomes a link to the other, and a directory keeps
/// its entries.
pub fn take_over(from: &Tree, to: &Tree, paths: &[RelativePath]) -> io::Result<()> {
    let mut linker = Linker::new(from, to);
    for path in paths {
        from.inode(path).and_then(|model| linker.replace(path, &model)).map_err(|error| path.blame(error))?;
    }
    linker.copy_crowded_files(paths.iter().map(|path| Region::Bytes(path.clone(), 0..0)).collect())
}

struct Linker<'a> {
    from: &'a Tree,
    to: &'a Tree,
    applier: Applier,
    links: Links,
    /// The files that can get no further name. ext4 allows 65,000, which all the trees that share a file use up together.
    crowded: HashSet<InodeId>,
}

impl<'a> Linker<'a> {
    fn new(from: &'a Tree, to: &'a Tree) -> Self {
        Self { from, to, applier: Applier::new(to.clone()), links: Links::new(), crowded: HashSet::new() }
    }

    fn copier(&mut self) -> Copier<'_> {
        Copier::new(self.from, &mut self.links, &mut self.applier)
    }

    /// Creates the entries of a directory that exists. `visit` is called for each regular file.
    fn fill(&mut self, model: &Directory, visit: &mut impl FnMut(InodeId)) -> io::Result<()> {
        let (files, others): (Vec<_>, Vec<_>) = model.entries.iter().partition(|entry| entry.kind.is_file());

        // Directly, since the applier would set the directory's time back after each link.
        let directory = self.applier.inode(&model.path)?;
        let mtime = directory.mtime()?;
        for entry in files {
            let id = InodeId::of(&model.metadata(entry)?);
            let link =
                || linkat(&model.inode.handle, &entry.name, &directory.handle, &entry.name, AtFlags::empty());

            self.note_if_crowded(id, directory.as_owner(link))
                .map_err(|error| model.path_of(entry).blame(error))?;
            visit(id);
        }
        set_times(&directory, None, Some(mtime))?;

        for entry in others {
            let path = model.path_of(entry);
            self.create(&path, &model.open(entry)?).map_err(|error| path.blame(error))?;
        }
        Ok(())
    }

    /// A name of a crowded file is left to [`Self::copy_crowded_files`].
    fn create(&mut self, path: &RelativePath, model: &Inode) -> io::Result<()> {
        if !model.kind().is_file() {
            return self.copier().create(path, model);
        }

        let linked = self.applier.link_to(path, model);
        self.note_if_crowded(model.id, linked)
    }

    fn note_if_crowded(&mut self, id: InodeId, linked: io::Result<()>) -> io::Result<()> {
        match linked {
            Err(error) if error.kind() == io::ErrorKind::TooManyLinks => {
                self.crowded.insert(id);
                Ok(())
            }
            linked => linked,
        }
    }

    fn replace(&mut self, path: &RelativePath, model: &Inode) -> io::Result<()> {
        if model.kind().is_dir() && self.to.is_directory(path)? {
            return self.copier().attributes(path, model);
        }

        self.purge(path)?;
        self.create(path, model)
    }

    fn purge(&mut self, path: &RelativePath) -> io::Result<()> {
        self.applier.apply(&Change::keeping_time(path, Operation::Purge))
    }

    /// Gives each one copy, with all its names: also those that were linked before it ran out, or it would be split.
    fn copy_crowded_files(&mut self, scope: Scope) -> io::Result<()> {
        if self.crowded.is_empty() {
            return Ok(());
        }

        let mut walk = scope.walk(self.from);
        while let Some((path, inode, _)) = walk.next()? {
            if self.crowded.contains(&inode.id) {
                let copied = self.purge(&path).and_then(|()| self.copier().create(&path, &inode));
                copied.map_err(|error| path.blame(error))?;
            }
        }
        Ok(())
    }
}
