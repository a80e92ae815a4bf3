//! Writes small files so that a crash leaves the whole old content or the whole new one.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Creates or replaces a file in an existing directory, and returns when it is on disk. The umask does not apply to
/// `mode`.
///
/// # Errors
/// Any I/O error. The old content remains, unless only the final sync of the directory failed.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("new");

    let replaced = write_and_sync(&temporary, content, mode).and_then(|()| fs::rename(&temporary, path));
    if let Err(error) = replaced {
        // If this fails, the next write of this file replaces it anyway.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }

    sync_name(path)
}

/// Like [`write()`], but first creates the directories that are missing.
///
/// # Errors
/// Any I/O error.
pub fn write_with_directories(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    create_directory(directory_of(path))?;
    write(path, content, mode)
}

/// A directory that exists is synced too, since it may have been made a moment ago.
fn create_directory(directory: &Path) -> io::Result<()> {
    if !directory.try_exists()? {
        create_directory(directory_of(directory))?;
        fs::create_dir_all(directory)?;
    }
    sync_name(directory)
}

fn write_and_sync(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
    // Some file systems have no modes, and refuse this.
    let _ = file.set_permissions(Permissions::from_mode(mode));

    file.write_all(content)?;
    file.sync_all()
}

/// A name is on disk only when the directory that has it was synced.
fn sync_name(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

#[cfg(test)]
mod tests {
    use testkit::TempDir;

    use super::*;

    #[test]
    fn what_a_crash_left_behind_affects_neither_content_nor_mode() {
        let directory = TempDir::new();
        let secret = directory.write("secret", "old");
        let left_behind = directory.write("secret.new", "longer than the new content");
        fs::set_permissions(left_behind, Permissions::from_mode(0o666)).unwrap();

        write(&secret, b"new", 0o600).unwrap();

        assert_eq!(fs::read(&secret).unwrap(), b"new");
        assert_eq!(secret.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_write_that_fails_leaves_no_file() {
        let directory = TempDir::new();
        fs::create_dir(directory.join("taken")).unwrap();

        assert!(write(&directory.join("taken"), b"new", 0o600).is_err());
        assert!(!directory.join("taken.new").exists());
    }

    #[test]
    fn directories_are_created_only_on_request() {
        let directory = TempDir::new();
        let file = directory.join("a/b/file");

        assert_eq!(write(&file, b"new", 0o644).unwrap_err().kind(), io::ErrorKind::NotFound);
        write_with_directories(&file, b"new", 0o644).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
    }
}
