//! Copies and removes parts of trees that are at rest, as a backup does when it restores.

use std::io;

use crate::apply::Applier;
use crate::change::{Change, Operation};
use crate::copy::Copier;
use crate::path::RelativePath;
use crate::scan::Links;
use crate::scope::Scope;
use crate::tree::{Tree, is_unreadable};

/// Passes on the changes that create the paths of a scope in an empty directory. Like [`crate::copy_tree`], they give
/// that directory its own attributes last.
///
/// Returns the files that the disk cannot read. Those are left unfinished.
pub fn copy_part(
    from: &Tree,
    scope: Scope,
    mut send: impl FnMut(&Change<'_>) -> io::Result<()>,
) -> io::Result<Vec<RelativePath>> {
    let mut unreadable = Vec::new();
    let mut links = Links::new();
    let mut copier = Copier::new(from, &mut links, &mut send);
    let mut walk = scope.walk(from);
    let (root, top, _) = walk.next()?.ok_or(io::ErrorKind::NotFound)?;

    while let Some((path, inode, _)) = walk.next()? {
        match copier.create(&path, &inode) {
            Err(error) if is_unreadable(&error) => unreadable.push(path),
            created => created.map_err(|error| path.blame(error))?,
        }
    }
    copier.attributes(&root, &top).map_err(|error| root.blame(error))?;
    Ok(unreadable)
}

/// Removes each path that is not to be kept, with everything below it. The root stays.
pub fn remove_unless(tree: &Tree, is_kept: impl Fn(&RelativePath) -> bool) -> io::Result<()> {
    let mut applier = Applier::new(tree.clone());
    let mut walk = tree.walk(RelativePath::root());
    walk.next()?;

    while let Some((path, _)) = walk.next()? {
        if !is_kept(&path) {
            walk.skip(&path);
            applier.apply(&Change::keeping_time(&path, Operation::Purge))?;
        }
    }
    Ok(())
}
