//! Files and directories that only the daemon's user can access, whatever the umask.
//!
//! The umask itself is left alone: the commands that a daemon runs would inherit it.

use std::fs::{self, DirBuilder, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// The permissions of group and others.
const OTHERS: u32 = 0o077;
/// Marks a directory that is meant to be shared, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Who can get through some directories, by their modes. An ACL shows there as the group's access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    /// Only the owner of one of them, and root.
    Owner,
    /// Also the members of a group.
    Group,
    /// Any user.
    Everyone,
}

impl Audience {
    /// Those who can enter all of these. One that cannot be looked at keeps nobody out.
    pub fn of<'a>(directories: impl IntoIterator<Item = &'a Path>) -> Self {
        let of_mode = |mode: u32| match (mode & 0o010, mode & 0o001) {
            (0, 0) => Self::Owner,
            (_, 0) => Self::Group,
            _ => Self::Everyone,
        };

        let modes =
            directories.into_iter().filter_map(|directory| Some(fs::metadata(directory).ok()?.mode()));
        modes.map(of_mode).min().unwrap_or(Self::Everyone)
    }
}

/// Creates a directory and its missing parents with mode 0700. Existing ones keep their modes.
///
/// # Errors
/// Any I/O error.
pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Options that create a file with mode 0600.
pub fn file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Removes the access of group and others from the files in `dir` whose names `is_own` accepts, and from `dir`
/// itself if all its entries are own. It does not descend, and follows no links in `dir`.
///
/// A directory with foreign entries keeps its mode: `--data-dir /var/lib` must not lock out the whole host.
/// Failures are logged, because some file systems have no modes.
pub fn restrict(dir: &Path, is_own: impl Fn(&str) -> bool) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    let (mut shared, mut failure) = (false, None);
    for entry in entries.flatten() {
        let name = entry.file_name();
        if !name.to_str().is_some_and(&is_own) {
            shared |= name != "lost+found";
        } else if let Some(found) = entry.metadata().ok().filter(Metadata::is_file) {
            failure = close_to_others(&entry.path(), &found).err().or(failure);
        }
    }
    if let Some(error) = failure {
        tracing::warn!(dir = %dir.display(), %error, "cannot set mode 0600 on files: other users may read them");
    }
    if let Some(found) = fs::metadata(dir).ok().filter(|found| !shared && found.mode() & STICKY == 0) {
        // A mounted volume often belongs to root. The files have their own modes.
        let _ = close_to_others(dir, &found);
    }
}

/// Whether its group or others have any access to a file. If they can read it, they can also lock it.
pub fn is_open_to_others(found: &Metadata) -> bool {
    found.mode() & OTHERS != 0
}

fn close_to_others(path: &Path, found: &Metadata) -> io::Result<()> {
    if !is_open_to_others(found) {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !OTHERS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn only_what_is_own_is_restricted() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, own, foreign) = (dir.path(), dir.path().join("own"), dir.path().join("foreign"));
        for file in [&own, &foreign] {
            fs::write(file, "").unwrap();
            set_mode(file, 0o664);
        }
        std::os::unix::fs::symlink(&foreign, dir.join("own-link")).unwrap();
        let is_own = |name: &str| name.starts_with("own");
        set_mode(dir, 0o755);
        restrict(dir, is_own);
        assert_eq!([mode(dir), mode(&own), mode(&foreign)], [0o755, 0o600, 0o664]);
        fs::remove_file(&foreign).unwrap();
        for (before, after) in [(0o1777, 0o1777), (0o755, 0o700)] {
            set_mode(dir, before);
            restrict(dir, is_own);
            assert_eq!(mode(dir), after);
        }
    }
}
