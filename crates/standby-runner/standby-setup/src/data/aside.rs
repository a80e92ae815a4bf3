//! Gets files out of the way without losing them. Each function can be repeated after a crash.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use service_needs::single_file::UNFINISHED;

use crate::host::disk::{Disk, Kind};

/// Holds the entries of a directory on their way aside. They move together, so their hard links survive.
pub(crate) const GATHERED: &str = ".standby-runner-aside";
/// More places than these mean that a program keeps creating files.
const MOST_PLACES: usize = 100;

/// The names in a directory, without ours and the file system's own.
pub(crate) fn content(disk: &dyn Disk, directory: &Path) -> anyhow::Result<Vec<OsString>> {
    let lost_and_found = directory.join("lost+found");
    let has_found_nothing =
        disk.kind(&lost_and_found)? == Some(Kind::Directory) && disk.names(&lost_and_found)?.is_empty();

    let mut names = disk.names(directory)?;
    names.retain(|name| name != UNFINISHED && name != GATHERED);
    names.retain(|name| !(has_found_nothing && name == "lost+found"));
    Ok(names)
}

/// Moves the chosen entries of a directory to the first of the numbered places that is free. The directory itself
/// stays, since it may be a mount point.
pub(crate) fn set_aside(
    disk: &dyn Disk,
    directory: &Path,
    is_chosen: impl Fn(&OsStr) -> bool,
    place: impl Fn(usize) -> PathBuf,
) -> anyhow::Result<()> {
    let gathered = directory.join(GATHERED);
    disk.remove(&directory.join(UNFINISHED))?;
    // We only ever give that name to a directory.
    if disk.kind(&gathered)? == Some(Kind::File) {
        disk.remove(&gathered)?;
    }

    for target in (1..=MOST_PLACES).map(place) {
        let mut names = content(disk, directory)?;
        names.retain(|name| is_chosen(name));
        let is_begun = disk.exists(&gathered)?;
        if names.is_empty() && !is_begun {
            return disk.sync(directory);
        }

        if !disk.exists(&target)? {
            gather(disk, directory, &names, &gathered)?;
            move_directory(disk, &gathered, &target).with_context(|| {
                format!("cannot move the files of {} to {}", directory.display(), target.display())
            })?;
        } else if is_begun && disk.difference(&gathered, &target)?.is_none() {
            disk.sync(&target)?;
            discard(disk, &gathered, directory)?;
        }
    }
    bail!("files keep appearing in {}: stop the program that writes there", directory.display())
}

/// A name that was gathered before and has appeared again is left for the next place.
fn gather(disk: &dyn Disk, directory: &Path, names: &[OsString], gathered: &Path) -> anyhow::Result<()> {
    disk.create_directory(gathered, 0o700)?;
    for name in names {
        if !disk.exists(&gathered.join(name))? {
            disk.rename(&directory.join(name), &gathered.join(name))?;
        }
    }
    disk.copy_attributes(directory, gathered)?;
    disk.sync(directory)
}

fn move_directory(disk: &dyn Disk, from: &Path, to: &Path) -> anyhow::Result<()> {
    // The directories above the old place may have been what kept other users out.
    disk.create_directory(parent(to), 0o700)?;
    if disk.volume(from)?.is_same_mount(disk.volume(to)?) {
        return disk.rename(from, to);
    }

    let mut unfinished = to.to_owned();
    unfinished.as_mut_os_string().push(UNFINISHED);
    disk.remove(&unfinished)?;
    disk.copy(from, &unfinished)?;
    disk.sync(&unfinished)?;
    ensure_equal(disk, from, &unfinished)?;

    disk.rename(&unfinished, to)?;
    disk.sync(to)?;
    discard(disk, from, parent(from))
}

/// Deletes something below `top` of which the caller has verified a copy. It loses its name first, so that nobody
/// takes a half-deleted directory for data.
pub(crate) fn discard(disk: &dyn Disk, path: &Path, top: &Path) -> anyhow::Result<()> {
    let unfinished = top.join(UNFINISHED);
    disk.remove(&unfinished)?;
    if disk.exists(path)? {
        disk.rename(path, &unfinished)?;
    }
    disk.remove(&unfinished)
}

pub(crate) fn ensure_equal(disk: &dyn Disk, original: &Path, copy: &Path) -> anyhow::Result<()> {
    match disk.difference(original, copy)? {
        None => Ok(()),
        Some(path) => bail!(
            "{} differs from the file that it was copied from: check its disk, and that no program writes there",
            path.display()
        ),
    }
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
