//! Writes the rendered file, atomically or in place, and manages two hidden files next to it: a marker for a
//! pending notification, and a copy of the rendered lists.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use proc_info::Process;
use rustix::fs::{Access, XattrFlags, access, fremovexattr, fsetxattr, getxattr};

use super::readers::{ACL, Readers, for_another_group};
use super::rights::Rights;

/// Mode of a newly created file, before the umask.
const MODE: u32 = 0o644;
/// Anyone who opens a file while its mode allows that can read it later, so each one starts closed.
const CLOSED: u32 = 0o600;
/// The maximum size of an access control list.
const LONGEST_ACL: usize = 65_536;

/// The file of one `[[render]]`, and the hidden files beside it.
#[derive(Clone, Debug)]
pub struct TargetFile {
    path: PathBuf,
    in_place: bool,
    rights: Rights,
    /// The file as it was last seen, so that one that was removed comes back no wider than it was.
    last_seen: Arc<Mutex<Option<Metadata>>>,
}

/// A temporary file with the new content, which has not replaced the target yet. Deleted on drop.
#[derive(Debug)]
pub struct PreparedFile {
    path: PathBuf,
    target: PathBuf,
    /// Describes the owner or access control list that could not be preserved, which may lock readers out.
    pub lost: Option<String>,
}

impl Drop for PreparedFile {
    fn drop(&mut self) {
        // Best effort: the next write removes it anyway.
        let _ = fs::remove_file(&self.path);
    }
}

impl PreparedFile {
    /// The temporary file's path, for the check.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl TargetFile {
    /// Targets `path`, following symlinks without replacing them. `in_place` keeps the inode, as a
    /// single-file mount requires; a reader may then see a partial write.
    pub fn new(path: &Path, in_place: bool) -> Self {
        Self { path: path.to_owned(), in_place, rights: Rights::default(), last_seen: Arc::default() }
    }

    /// Every write gives the file these rights, or fails.
    #[must_use]
    pub fn with_rights(self, rights: Rights) -> Self {
        Self { rights, ..self }
    }

    /// Whether the file has this content and its rights.
    ///
    /// # Errors
    /// Any I/O error but a missing file.
    pub fn is_current(&self, content: &[u8]) -> io::Result<bool> {
        let has_rights = self.look()?.is_some_and(|found| self.rights.hold_for(&found));
        Ok(has_rights && self.read()?.as_deref() == Some(content))
    }

    /// The file's rights, or its last ones if it was removed.
    fn look(&self) -> io::Result<Option<Metadata>> {
        let mut last_seen = self.last_seen.lock().unwrap_or_else(PoisonError::into_inner);
        match fs::metadata(&self.path) {
            Ok(found) => *last_seen = Some(found),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(last_seen.clone())
    }

    /// Creates a file with this content and the target's rights. Returns what could not be preserved.
    fn create(&self, path: &Path, bytes: &[u8]) -> io::Result<Option<String>> {
        let found = self.look()?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(CLOSED).open(path)?;

        let lost = match found {
            Some(found) => keep_rights(&self.path, &found, &file, self.rights),
            None => give_first_rights(&file, self.rights).map(|()| None),
        };
        let written = lost.and_then(|lost| {
            file.write_all(bytes)?;
            file.sync_all()?;
            Ok(lost)
        });
        if written.is_err() {
            let _ = fs::remove_file(path);
        }
        written
    }

    fn create_temporary(&self, path: &Path, bytes: &[u8]) -> io::Result<Option<String>> {
        // Remove a leftover from a crash, or a planted symlink.
        let _ = fs::remove_file(path);
        self.create(path, bytes)
    }

    /// Whether there is a file at all.
    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Reads the content; `None` if the file does not exist.
    ///
    /// # Errors
    /// Any other I/O error.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(&self.path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes new content to a temporary file, with the target's mode, owner and access control list as far
    /// as permissions allow, and as far as the settings name no others.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn prepare(&self, bytes: &[u8]) -> io::Result<PreparedFile> {
        let target = self.real();
        let beside = hidden(&target, "new");
        let made = self.create_temporary(&beside, bytes);
        // The directory of a single-file mount may be read-only, so fall back to the temporary directory. The
        // hash separates files with the same name in different directories.
        let mut hasher = DefaultHasher::new();
        target.hash(&mut hasher);
        let name = hidden(&target, &format!("{:x}.new", hasher.finish()));
        let elsewhere = std::env::temp_dir().join(name.file_name().unwrap_or_default());
        let (path, lost) = match made {
            Err(_) if self.in_place => (elsewhere.clone(), self.create_temporary(&elsewhere, bytes)?),
            made => (beside, made?),
        };
        Ok(PreparedFile { path, target, lost })
    }

    /// Replaces the file atomically: readers see the old content or the new, never a mix, even after a crash.
    /// With `notifies`, [`Self::is_pending`] is true from just before that until [`Self::clear_pending`].
    ///
    /// # Errors
    /// Any I/O error. The old content remains unless the rename succeeded.
    pub fn put(&self, new: PreparedFile, notifies: bool) -> io::Result<()> {
        if notifies {
            self.set_pending()?;
        }
        fs::rename(&new.path, &new.target).map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => io::Error::other(format!(
                "{error}: the file is a mount point (such as a single-file mount in a container) and cannot \
                 be replaced: set in_place = true"
            )),
            _ => error,
        })?;
        File::open(folder(&new.target))?.sync_all()
    }

    /// Overwrites the file in place.
    ///
    /// # Errors
    /// Any I/O error. The file may then hold part of the new content.
    pub fn overwrite(&self, bytes: &[u8], notifies: bool) -> io::Result<()> {
        if notifies && let Err(error) = self.set_pending() {
            tracing::debug!(path = %self.path.display(), %error, "cannot create the marker file for a pending notification");
        }
        if !self.exists() {
            return self.create(&self.real(), bytes).map(drop);
        }

        let mut file = OpenOptions::new().write(true).open(&self.path)?;
        self.rights.apply(&file)?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    }

    /// Saves the rendered lists for the next start, readable only by the owner.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn remember(&self, lists: &[u8]) -> io::Result<()> {
        let (path, new) = (hidden(&self.path, "lists"), hidden(&self.path, "lists.new"));
        let _ = fs::remove_file(&new);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(lists)?;
        fs::rename(new, path)
    }

    /// Reads what [`Self::remember`] wrote.
    pub fn remembered(&self) -> Option<Vec<u8>> {
        fs::read(hidden(&self.path, "lists")).ok()
    }

    /// Resolves the path to write to, following even a dangling symlink.
    fn real(&self) -> PathBuf {
        let beside = |link: PathBuf| folder(&self.path).join(link);
        let path = fs::canonicalize(&self.path).or_else(|_| fs::read_link(&self.path).map(beside));
        path.unwrap_or_else(|_| self.path.clone())
    }

    fn set_pending(&self) -> io::Result<()> {
        File::create(self.pending_marker())?;
        File::open(folder(&self.path))?.sync_all()
    }

    /// Whether the readers may still need a notification. Always true for an in-place file in a read-only
    /// directory, where no marker file can be created.
    pub fn is_pending(&self) -> bool {
        let can_create_marker = || access(folder(&self.path), Access::WRITE_OK).is_ok();
        self.pending_marker().exists() || (self.in_place && !can_create_marker())
    }

    /// Removes the marker file, after the readers were notified.
    ///
    /// # Errors
    /// Any I/O error. The readers will then be notified again at the next start.
    pub fn clear_pending(&self) -> io::Result<()> {
        match fs::remove_file(self.pending_marker()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn pending_marker(&self) -> PathBuf {
        hidden(&self.path, "untold")
    }
}

fn folder(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// `.NAME.SUFFIX` in the same directory: programs that read `*.conf` do not see it.
fn hidden(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".");
    name.push(suffix);
    path.with_file_name(name)
}

/// The umask, which no system call reads without changing it. If it is unknown, files are private.
fn umask() -> u32 {
    Process::Own.status().and_then(|status| status.umask).unwrap_or(0o077)
}

/// Gives the very first file the usual mode, and the group that may read its template.
fn give_first_rights(new: &File, set: Rights) -> io::Result<()> {
    if let Readers::Group(group) = set.readers {
        // If the agent's user is not a member, the group's rights are left out below.
        let _ = fchown(new, None, Some(group));
    }

    let group = set.group.unwrap_or(new.metadata()?.gid());
    set.apply(new)?;
    new.set_permissions(Permissions::from_mode(set.mode_for(MODE & !umask(), group)))
}

/// Gives `new` the rights that the file at `old` was `found` with. Returns what could not be preserved.
fn keep_rights(old: &Path, found: &Metadata, new: &File, set: Rights) -> io::Result<Option<String>> {
    let own = new.metadata()?;
    let was = (set.owner.unwrap_or(found.uid()), set.group.unwrap_or(found.gid()));

    // Only root can change the owner. Ignore a failure: the new content matters more.
    if own.uid() != was.0 {
        let _ = fchown(new, Some(was.0), None);
    }
    if own.gid() != was.1 {
        let _ = fchown(new, None, Some(was.1));
    }
    set.apply(new)?;
    let own = new.metadata()?;
    let is = (own.uid(), own.gid());

    let mut list = vec![0; LONGEST_ACL];
    let kept = match getxattr(old, ACL, &mut list) {
        Ok(length) => fsetxattr(new, ACL, &list[..length], XattrFlags::empty()).is_ok(),
        // Remove the ACL that a new file inherits from its directory.
        Err(_) => {
            let _ = fremovexattr(new, ACL);
            true
        }
    };

    let has_same_group_rights = is.1 == was.1 && kept;
    let mode = if has_same_group_rights { found.mode() } else { for_another_group(found.mode()) };
    let mode = set.mode_for(mode, is.1);
    new.set_permissions(Permissions::from_mode(mode))?;

    let owner = (was != is)
        .then(|| format!("its owner changed from {}:{} to {}:{}, mode {mode:o}", was.0, was.1, is.0, is.1));
    let list = (!kept).then(|| "its access control list could not be preserved".to_owned());
    let lost: Vec<String> = owner.into_iter().chain(list).collect();
    Ok((!lost.is_empty()).then(|| lost.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    fn write(path: &Path, bytes: &[u8], notifies: bool) -> io::Result<Option<String>> {
        let target = TargetFile::new(path, false);
        let mut new = target.prepare(bytes)?;
        let lost = new.lost.take();
        target.put(new, notifies).map(|()| lost)
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_keeps_its_mode_and_leaves_nothing_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services.toml");
        let target = TargetFile::new(&path, false);
        assert_eq!(target.read().unwrap(), None);
        write(&path, b"one", false).unwrap();
        assert_eq!(mode(&path) & 0o700, 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        fs::write(dir.path().join(".services.toml.new"), "left by a crash").unwrap();
        drop(target.prepare(b"never").unwrap());
        write(&path, b"two", false).unwrap();
        assert_eq!((target.read().unwrap().unwrap(), mode(&path)), (b"two".to_vec(), 0o640));
        assert_eq!(names(dir.path()), ["services.toml"]);
    }

    #[test]
    fn a_file_is_never_wider_than_its_template_or_than_it_was() {
        for in_place in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("f");
            let mode_after_write = |target: &TargetFile| {
                match in_place {
                    true => target.overwrite(b"x", false).unwrap(),
                    false => target.put(target.prepare(b"x").unwrap(), false).unwrap(),
                }
                mode(&path)
            };

            let private = Rights { readers: Readers::Nobody, ..Rights::default() };
            let of_private_template = TargetFile::new(&path, in_place).with_rights(private);
            assert_eq!(mode_after_write(&of_private_template), 0o600);
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
            assert!(!of_private_template.is_current(b"x").unwrap());
            assert_eq!(mode_after_write(&of_private_template), 0o600);

            let of_public_template = TargetFile::new(&path, in_place);
            assert!(of_public_template.is_current(b"x").unwrap());
            fs::remove_file(&path).unwrap();
            assert_eq!(mode_after_write(&of_public_template), 0o600);

            let chosen = Rights { mode: Some(0o644), ..private };
            assert_eq!(mode_after_write(&TargetFile::new(&path, in_place).with_rights(chosen)), 0o644);
        }
    }

    #[test]
    fn the_owner_stays_where_that_is_allowed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "x").unwrap();
        // Only root can run this part.
        if std::os::unix::fs::chown(&path, Some(12), Some(34)).is_ok() {
            assert_eq!(write(&path, b"y", false).unwrap(), None);
            let meta = fs::metadata(&path).unwrap();
            assert_eq!((meta.uid(), meta.gid()), (12, 34));
        }
    }

    #[test]
    fn a_link_stays_a_link() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("real")).unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("real/file", &link).unwrap();
        for content in [&b"one"[..], b"two"] {
            write(&link, content, true).unwrap();
            assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
            assert_eq!(fs::read(dir.path().join("real/file")).unwrap(), content);
        }
        assert!(TargetFile::new(&link, false).is_pending());
        assert_eq!(names(&dir.path().join("real")), ["file"]);
    }

    #[test]
    fn a_notification_is_pending_until_that_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let target = TargetFile::new(&path, false);
        write(&path, b"x", false).unwrap();
        assert!(!target.is_pending());
        write(&path, b"y", true).unwrap();
        assert!(target.is_pending());
        target.clear_pending().unwrap();
        target.clear_pending().unwrap();
        assert!(!target.is_pending());
        let is_pending = |path: &str| TargetFile::new(&dir.path().join(path), true).is_pending();
        assert!(!is_pending("f") && is_pending("none/f"), "where no marker can be, there may have been one");
    }

    #[test]
    fn failed_write_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(write(&dir.path().join("none/f"), b"x", false).is_err());
        // A directory is in the file's place.
        fs::create_dir(dir.path().join("g")).unwrap();
        assert!(write(&dir.path().join("g"), b"x", false).is_err());
        assert_eq!(names(dir.path()), ["g"]);
    }

    #[test]
    fn in_place_it_stays_the_same_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let target = TargetFile::new(&path, true);
        target.overwrite(b"a longer one", false).unwrap();
        let number = fs::metadata(&path).unwrap().ino();
        target.overwrite(b"short", false).unwrap();
        assert_eq!(
            (fs::read(&path).unwrap(), fs::metadata(&path).unwrap().ino()),
            (b"short".to_vec(), number)
        );
    }

    #[test]
    fn files_of_one_name_are_prepared_apart() {
        let dir = tempfile::tempdir().unwrap();
        // These directories do not exist, so both files go to the temporary directory.
        let prepared = ["a/f", "b/f"].map(|path| {
            let target = TargetFile::new(&dir.path().join(path), true);
            target.prepare(path.as_bytes()).unwrap()
        });
        assert_eq!(prepared.each_ref().map(|new| fs::read(new.path()).unwrap()), [b"a/f", b"b/f"]);
    }

    #[test]
    fn an_access_control_list_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "x").unwrap();
        // Version 2; the owner rw, user 12 r, group none, mask r, others none.
        let entries =
            [(1_u16, 6_u16, u32::MAX), (2, 4, 12), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
        let mut list = 2_u32.to_le_bytes().to_vec();
        for (tag, rights, id) in entries {
            list.extend([tag.to_le_bytes(), rights.to_le_bytes()].concat());
            list.extend(id.to_le_bytes());
        }
        // Some file systems do not support ACLs.
        if rustix::fs::setxattr(&path, ACL, &list, XattrFlags::empty()).is_ok() {
            assert_eq!(write(&path, b"y", false).unwrap(), None);
            let mut found = vec![0; LONGEST_ACL];
            let length = getxattr(&path, ACL, &mut found).unwrap();
            assert_eq!((&found[..length], mode(&path)), (list.as_slice(), 0o640));
        }
    }
}
