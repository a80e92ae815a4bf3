//! Moves a machine's own files out of a bare directory, and back. Both only rename, and can be repeated after a crash.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, StatxAttributes, StatxFlags, statx};
use safe_path::{Entry, Handle};

use super::{NOTE, Staying, Turn, open, walk};

pub(super) const ENDING: &str = ".before-the-group";

pub(super) fn is_name_of_aside(name: &OsStr) -> bool {
    name.as_encoded_bytes().ends_with(ENDING.as_bytes())
}

/// `/var/lib/.wiki.before-the-group` for `/var/lib/wiki`. There, no job that packs or cleans the directory meets the
/// files. Only a directory that is a disk of its own has them inside, since they could not be renamed out of it.
pub(super) fn path_of(place: &Path, directory: &Handle) -> io::Result<PathBuf> {
    let found = statx(directory, "", AtFlags::EMPTY_PATH, StatxFlags::empty())?;
    let parent = place.parent().unwrap_or(place);
    let has_own_device =
        rustix::fs::makedev(found.stx_dev_major, found.stx_dev_minor) != rustix::fs::stat(parent)?.st_dev;

    if found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) || has_own_device {
        return Ok(place.join(ENDING));
    }
    let mut name = OsString::from(".");
    name.extend([place.file_name().unwrap_or_default(), ENDING.as_ref()]);
    Ok(parent.join(name))
}

/// False if the `turn` has ended before all were moved.
pub(super) fn move_files(
    place: &Path,
    directory: &Handle,
    staying: &Staying,
    turn: &Turn,
) -> io::Result<bool> {
    let aside = path_of(place, directory)?;

    let is_whole = walk(directory, |path, entry, found| {
        if !found.is_file() || staying.has(&place.join(path)) {
            return Ok(true);
        }

        let moved = turn.during(|| move_file(entry, &aside.join(path)));
        Ok(moved.transpose()?.is_some())
    })?;

    directory.sync_file_system()?;
    Ok(is_whole)
}

/// One that cannot be moved, as from a bind mount or to a name that is taken, stays and is watched.
fn move_file(file: &Entry, target: &Path) -> io::Result<()> {
    let directory = Handle::create_directories(target.parent().unwrap_or(target), 0o700)?;
    if let Err(error) = file.rename(&directory.entry(file.name())) {
        tracing::debug!(%error, "cannot move a file to {}", target.display());
    }
    Ok(())
}

/// Gives a directory its own files back, and removes the note. A file whose name has been taken meanwhile stays aside.
/// It blocks.
///
/// # Errors
/// If the directory cannot be read or written.
pub fn put_back(place: &Path) -> io::Result<()> {
    let place = &safe_path::real_path(place)?;
    let Some(directory) = open(place)? else { return Ok(()) };
    let aside = path_of(place, &directory)?;

    let Some(kept) = open(&aside)? else { return directory.entry(NOTE).remove() };

    let mut emptied = vec![aside.clone()];
    walk(&kept, |path, entry, found| {
        let parent = directory.below(path.parent().unwrap_or(path));
        match (found.is_dir(), parent) {
            (true, _) => emptied.push(aside.join(path)),
            (false, Ok(parent)) => drop(entry.rename(&parent.entry(entry.name()))),
            (false, Err(_)) => {}
        }
        Ok(true)
    })?;

    for inner in emptied.iter().rev() {
        let _ = std::fs::remove_dir(inner);
    }

    // The note goes last, since it says where the rest is if this is interrupted.
    directory.entry(NOTE).remove()?;
    directory.sync_file_system()
}
