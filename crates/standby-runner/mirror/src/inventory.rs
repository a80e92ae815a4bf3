//! Short descriptions of a tree at rest, by which a backup notices that its files are no longer what they were.

use std::io;
use std::os::unix::fs::MetadataExt;

use bytes::Bytes;

use crate::change::Change;
use crate::copy::Copier;
use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::scan::{Links, block_value, hash};
use crate::tree::{Inode, Tree, next_data};

/// Calls `visit` with each file, directory and symbolic link, in the order of their paths. Its checksum covers the
/// content, the mode and the owner, which every archiver keeps.
pub fn visit_contents(
    tree: &Tree,
    mut visit: impl FnMut(RelativePath, u128) -> io::Result<()>,
) -> io::Result<()> {
    let mut walk = tree.walk(RelativePath::root());
    while let Some((path, inode)) = walk.next()? {
        if let Some(checksum) = checksum_of(&inode).map_err(|error| path.blame(error))? {
            visit(path, checksum)?;
        }
    }
    Ok(())
}

fn checksum_of(inode: &Inode) -> io::Result<Option<u128>> {
    let content = match inode.kind() {
        kind if kind.is_file() => checksum_of_content(inode)?,
        kind if kind.is_symlink() => hash(&inode.target()?),
        kind if kind.is_dir() => 0,
        _ => return Ok(None),
    };

    let found = inode.metadata()?;
    Ok(Some(hash(&(content, found.mode(), found.uid(), found.gid()))))
}

/// A hole counts like zeros, since other tools may turn one into the other.
fn checksum_of_content(inode: &Inode) -> io::Result<u128> {
    let file = inode.open(false)?;
    let size = inode.metadata()?.len();
    let mut checksum = hash(&size);
    let mut offset = 0;

    while let Some(data) = next_data(&file, offset..size)? {
        let blocks = data.start / BLOCK..data.end.div_ceil(BLOCK);
        offset = blocks.end * BLOCK;

        for block in blocks {
            let value =
                block_value(&file, block)?.ok_or_else(|| io::Error::other("the disk cannot read it"))?;
            if value != 0 {
                checksum = hash(&(checksum, block, value));
            }
        }
    }
    Ok(checksum)
}

/// A checksum of all names and attributes. It reads no content.
pub fn outline(tree: &Tree) -> io::Result<u128> {
    let mut checksum = 0;
    let mut walk = tree.walk(RelativePath::root());

    while let Some((path, inode)) = walk.next()? {
        let found = inode.metadata()?;
        let size = if found.is_dir() { 0 } else { found.len() };
        checksum = hash(&(
            checksum,
            path,
            found.mode(),
            found.uid(),
            found.gid(),
            size,
            inode.mtime()?,
            inode.xattrs()?,
        ));
    }
    Ok(checksum)
}

/// The encoded changes that create the tree's sockets, which archivers leave out.
pub fn sockets(tree: &Tree) -> io::Result<Vec<Bytes>> {
    let mut changes = Vec::new();
    let mut links = Links::new();
    let mut walk = tree.walk(RelativePath::root());

    while let Some((path, inode)) = walk.next()? {
        if inode.kind().is_socket() {
            let mut collect = |change: &Change<'_>| {
                changes.push(change.encode());
                Ok(())
            };
            Copier::new(tree, &mut links, &mut collect).create(&path, &inode)?;
        }
    }
    Ok(changes)
}
