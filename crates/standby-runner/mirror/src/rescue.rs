//! Saves the part of a copy that a refill is about to overwrite, and that no other copy has.
//!
//! It saves all of that or nothing, so a refill that cannot go on leaves its target as it was.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::apply::Applier;
use crate::aside::{LARGEST_WHOLE_FILE, UNFINISHED};
use crate::change::{Change, Operation};
use crate::copy::Copier;
use crate::path::RelativePath;
use crate::ranges::Ranges;
use crate::scan::Links;
use crate::scope::{Region, Scope};
use crate::tree::{Tree, has_several_names};

/// Has the files, under their own paths.
const FILES: &str = "files";
/// Lists the paths that the primary had and this copy did not, as after a deletion or a rename.
const ABSENT: &str = "absent.txt";
/// Lists the ranges that were saved of files which were not saved whole.
const PARTIAL: &str = "partial.txt";

const MOST_RESCUES: u32 = 100;
/// What a file takes of a disk beside its content, at most.
const BYTES_PER_FILE: u64 = 4 << 10;

/// Copies a scope into a new, numbered directory in `directory`, unless it is empty. Returns when that is on the
/// disk. The tree must not change meanwhile.
pub fn rescue(tree: &Tree, scope: &Scope, directory: &Path) -> io::Result<()> {
    if scope.size() == 0 {
        return Ok(());
    }

    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let home = Tree::open(directory)?;
    remove_unfinished(&home)?;
    check_room(bytes_needed(tree, scope)?, home.room()?.bytes)?;

    let finished = unused_name(directory)?;
    let unfinished = directory.join(UNFINISHED);
    let saved = copy_files(tree, scope, &unfinished).and_then(|()| list_absent(tree, scope, &unfinished));
    saved.and_then(|()| home.sync()).inspect_err(|_| drop(remove_unfinished(&home)))?;

    fs::rename(unfinished, finished)?;
    File::open(directory)?.sync_all()
}

/// Unlike `remove_dir_all`, a purge copes with read-only directories.
fn remove_unfinished(home: &Tree) -> io::Result<()> {
    let path = RelativePath::root().join(UNFINISHED.as_ref());
    Applier::new(home.clone()).apply(&Change { path, time: None, operation: Operation::Purge })
}

fn unused_name(directory: &Path) -> io::Result<PathBuf> {
    for number in 1..=MOST_RESCUES {
        let path = directory.join(number.to_string());
        if !path.try_exists()? {
            return Ok(path);
        }
    }
    Err(io::Error::new(io::ErrorKind::StorageFull, format!("it has {MOST_RESCUES} directories already")))
}

/// Half of the disk's room stays for the refill and the service.
fn check_room(needed: u64, room: u64) -> io::Result<()> {
    match needed.saturating_mul(2).saturating_sub(room).div_ceil(1 << 20) {
        0 => Ok(()),
        lacking => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("the disk needs {lacking} MiB more free space"),
        )),
    }
}

/// A file with several names is copied once for all of them, so the ranges of one name would not do.
fn is_saved_whole(found: &Metadata, ranges: &Ranges) -> bool {
    found.len() < LARGEST_WHOLE_FILE || ranges.contains(&(0..found.len())) || has_several_names(found)
}

fn bytes_needed(tree: &Tree, scope: &Scope) -> io::Result<u64> {
    let mut needed = 0;
    let mut walk = scope.clone().walk(tree);
    while let Some((_, inode, ranges)) = walk.next()? {
        let found = inode.metadata()?;
        let content = if is_saved_whole(&found, &ranges) {
            found.blocks() * 512
        } else {
            ranges.below(found.len()).map(|range| range.end - range.start).sum()
        };
        needed += content + BYTES_PER_FILE;
    }
    Ok(needed)
}

fn copy_files(tree: &Tree, scope: &Scope, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to.join(FILES))?;
    let mut applier = Applier::new(Tree::open(&to.join(FILES))?);
    let mut links = Links::new();
    let mut copier = Copier::new(tree, &mut links, &mut applier);

    let mut walk = scope.clone().walk(tree);
    while let Some((path, inode, ranges)) = walk.next()? {
        let found = inode.metadata()?;
        if is_saved_whole(&found, &ranges) {
            copier.create(&path, &inode).map_err(|error| path.blame(error))?;
            continue;
        }

        copier.create_with(&path, &inode, ranges.below(found.len())).map_err(|error| path.blame(error))?;
        let saved: Vec<_> = ranges.below(found.len()).collect();
        append_line(&to.join(PARTIAL), &format!("{path} has only the bytes {saved:?}"))?;
    }
    Ok(())
}

fn list_absent(tree: &Tree, scope: &Scope, to: &Path) -> io::Result<()> {
    for region in scope.regions() {
        if let Region::Tree(path) = region
            && tree.find(&path)?.is_none()
        {
            append_line(&to.join(ABSENT), &path.to_string())?;
        }
    }
    Ok(())
}

fn append_line(list: &Path, line: &str) -> io::Result<()> {
    writeln!(File::options().append(true).create(true).open(list)?, "{line}")
}
