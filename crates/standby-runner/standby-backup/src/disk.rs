//! Changes to a backup's directory that survive a power cut.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use mirror::{Applier, Change, Operation, RelativePath, Tree};
use safe_path::Entry;

/// Creates or replaces a file, which only its owner may read. It appears whole or not at all.
///
/// # Errors
/// Those of the disk.
pub fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    write_with(path, |file| file.write_all(content)).map(drop)
}

/// Like [`write_durably`]. Returns the file, still open at its end.
pub(crate) fn write_with(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    // The index of `backup` lies beside the backups, in a directory that may be the service's.
    let unfinished = Entry::at(&path.with_added_extension("new"))?;
    unfinished.remove()?;
    let mut file = unfinished.create_writer()?;

    let written = write(&mut file).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(unfinished.remove()))?;
    rename_entry(&unfinished, &Entry::at(path)?)?;
    Ok(file)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    rename_entry(&Entry::at(from)?, &Entry::at(to)?)
}

pub(crate) fn rename_entry(from: &Entry, to: &Entry) -> io::Result<()> {
    from.replace(to)?;
    to.directory().reader()?.sync_all()
}

/// Unless it exists. It never creates the directories above, which may be those of a disk that is gone.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// In the order of their names. A directory that does not exist has none.
pub(crate) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match directory.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort_unstable();
    Ok(paths)
}

/// Like `rm -rf`. It also removes directories that the service has made read-only.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    let name = path.file_name().and_then(|name| RelativePath::new(name.as_bytes()));
    let (parent, name) = path.parent().zip(name).ok_or(io::ErrorKind::InvalidInput)?;
    Applier::new(Tree::open(parent)?).apply(&Change::keeping_time(&name, Operation::Purge))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_under_either_name_is_replaced_and_not_followed() {
        let top = testkit::TempDir::new();
        let other = top.write("other", "kept");
        for name in ["index", "index.new"] {
            std::os::unix::fs::symlink(&other, top.join(name)).unwrap();
        }

        write_durably(&top.join("index"), b"new").unwrap();
        assert_eq!(std::fs::read(top.join("index")).unwrap(), b"new");
        assert_eq!(std::fs::read(other).unwrap(), b"kept");
    }
}
