//! Changes to a backup's directory that survive a power cut.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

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
