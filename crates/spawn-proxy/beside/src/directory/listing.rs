//! Lists the service's files.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use walkdir::WalkDir;

use super::OWN;

/// One file, directory or link.
pub(crate) struct Listed {
    /// Below the service's directory.
    pub(crate) path: PathBuf,
    pub(crate) metadata: Metadata,
}

/// Whether a name at the top of the directory belongs to the service.
///
/// A new volume may have a `lost+found`, and must still count as empty.
pub(super) fn is_data(name: &OsStr) -> bool {
    name != OWN && name != "lost+found"
}

/// The service's entries at the top of its directory.
pub(crate) fn top(root: &Path) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>>> {
    let is_wanted =
        |entry: &io::Result<fs::DirEntry>| entry.as_ref().map_or(true, |entry| is_data(&entry.file_name()));
    Ok(fs::read_dir(root)?.filter(is_wanted))
}

/// All of the service's entries, sorted, and each directory before what it has. Those that vanish meanwhile are left out.
pub(crate) fn all(root: &Path) -> anyhow::Result<Vec<Listed>> {
    let device = root.metadata()?.dev();
    let walk = WalkDir::new(root).min_depth(1).sort_by_file_name().into_iter();
    let mut listing = Vec::new();

    for entry in walk.filter_entry(|entry| entry.depth() > 1 || is_data(entry.file_name())) {
        let entry = match entry {
            Err(error) if error.io_error().is_some_and(is_outdated) => continue,
            found => found.context("cannot list the service's files")?,
        };
        let metadata = match entry.path().symlink_metadata() {
            Err(error) if is_outdated(&error) => continue,
            found => found.with_context(|| format!("cannot look at {}", entry.path().display()))?,
        };

        // It could be neither moved aside, nor synced with the rest.
        ensure!(
            !metadata.is_dir() || metadata.dev() == device,
            "{} is another file system: keep all of the service's data on one",
            entry.path().display()
        );
        listing.push(Listed { path: entry.path().strip_prefix(root)?.to_owned(), metadata });
    }
    Ok(listing)
}

/// Whether an error says that an entry has gone since it was listed, or has become something else.
pub(crate) fn is_outdated(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory)
}

/// Changes with any name, and with the size or the time of any file. It survives `cp -a`, so a volume can be moved.
pub(crate) fn digest(listing: &[Listed]) -> String {
    let mut hasher = blake3::Hasher::new();

    for Listed { path, metadata } in listing {
        if metadata.is_dir() || metadata.is_symlink() || metadata.is_file() {
            hasher.update(path.as_os_str().as_bytes()).update(b"\0");
        }
        if metadata.is_file() {
            hasher.update(
                format!("{} {}.{}\0", metadata.len(), metadata.mtime(), metadata.mtime_nsec()).as_bytes(),
            );
        }
    }
    hasher.finalize().to_string()
}

/// Removes a file or a directory, if it exists. Services make directories that even their owner may not change.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path).or_else(|_| {
            make_writable(path)?;
            fs::remove_dir_all(path)
        }),
        Ok(_) => fs::remove_file(path),
    }
}

fn make_writable(tree: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    let mut directories = WalkDir::new(tree).into_iter().flatten().filter(|entry| entry.file_type().is_dir());
    directories.try_for_each(|entry| fs::set_permissions(entry.path(), fs::Permissions::from_mode(0o700)))
}
