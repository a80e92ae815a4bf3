//! Changes to a backup's directory that survive a power cut.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mirror::{Applier, Change, Operation, RelativePath, Tree};

/// Creates or replaces a file, which only its owner may read. It appears whole or not at all.
///
/// # Errors
/// Those of the disk.
pub fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    write_with(path, |file| file.write_all(content)).map(drop)
}

/// Like [`write_durably`]. Returns the file, still open at its end.
pub(crate) fn write_with(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    let unfinished = path.with_added_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;

    let written = write(&mut file).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
    rename(&unfinished, path)?;
    Ok(file)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.parent().ok_or(io::ErrorKind::InvalidInput)?)?.sync_all()
}

/// Like `rm -rf`. It also removes directories that the service has made read-only.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    let name = path.file_name().and_then(|name| RelativePath::new(name.as_bytes()));
    let (parent, name) = path.parent().zip(name).ok_or(io::ErrorKind::InvalidInput)?;
    Applier::new(Tree::open(parent)?).apply(&Change::keeping_time(&name, Operation::Purge))
}
