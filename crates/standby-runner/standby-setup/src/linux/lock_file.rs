//! Lock files that only their owner can hold. Any user who can read a file can lock it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use daemon::private;

/// Locks the file until the result is dropped. `None` if another process of the same user has it.
pub(super) fn try_lock(path: &Path) -> io::Result<Option<File>> {
    if is_open_to_others(path)? {
        // Another user may have it open already, so a new mode is not enough. The successor's lock lets only one
        // process replace it.
        let successor = path.with_added_extension("new");
        let Some(lock) = try_lock_private(&successor)? else { return Ok(None) };

        if is_open_to_others(path)? {
            fs::rename(&successor, path)?;
            return Ok(Some(lock));
        }
    }
    try_lock_private(path)
}

fn is_open_to_others(path: &Path) -> io::Result<bool> {
    match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => Ok(private::is_open_to_others(&found?)),
    }
}

fn try_lock_private(path: &Path) -> io::Result<Option<File>> {
    let file = private::file_options().append(true).create(true).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use testkit::TempDir;

    use super::*;

    #[test]
    fn a_lock_is_private_and_has_one_holder() {
        let top = TempDir::new();
        let path = top.join("wiki.lock");

        let lock = try_lock(&path).unwrap().unwrap();
        assert!(!is_open_to_others(&path).unwrap());
        assert!(try_lock(&path).unwrap().is_none());
        drop(lock);
    }

    #[test]
    fn whoever_holds_a_readable_lock_file_blocks_nobody() {
        let top = TempDir::new();
        let path = top.write("wiki.lock", "");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let of_stranger = File::open(&path).unwrap();
        of_stranger.lock().unwrap();

        let _lock = try_lock(&path).unwrap().unwrap();
        assert!(!is_open_to_others(&path).unwrap());
        assert!(try_lock(&path).unwrap().is_none());
    }
}
