//! A backup's directory, and the copies in it.

use std::fs::{File, TryLockError};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use daemon::private;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use standby::Id;

use crate::log::Cursor;
use crate::mark::Mark;

pub(crate) const COPIES: &str = "copies";
pub(crate) const CHANGES: &str = "changes";
pub(crate) const LATEST: &str = "latest";
/// While anyone has a shared lock on this file, `latest` stays and nothing is deleted.
pub(crate) const LOCK: &str = "lock";

/// In a copy: the service's files.
pub(crate) const FILES: &str = "files";
pub(crate) const POINT: &str = "point.json";
pub(crate) const FORMAT: u64 = 1;

/// What a copy is a copy of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) format: u64,
    /// The group's name, and its id.
    pub(crate) name: String,
    pub(crate) group: Id,
    #[serde(flatten)]
    pub(crate) mark: Mark,
    /// When the copy was made, by this machine's clock.
    pub(crate) made: i64,
    /// Where the changes after it begin.
    pub(crate) next_change: Cursor,
    /// What a machine needs to run the service. Only [`Copy::description`] reads it, because version 0.5 has stored
    /// whole programs in it.
    #[serde(default, deserialize_with = "pass_over")]
    pub(crate) description: Option<String>,
    /// See [`mirror::sockets`].
    pub(crate) sockets: Vec<Vec<u8>>,
}

fn pass_over<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    IgnoredAny::deserialize(deserializer).map(|_| None)
}

/// The part of a [`Point`] that every version has.
#[derive(Deserialize)]
struct Versioned {
    format: u64,
}

#[derive(Deserialize)]
struct Described {
    description: Option<String>,
}

/// Holds only those fields in memory that are asked for.
fn read_json<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    Ok(serde_json::from_reader(BufReader::new(File::open(file)?))?)
}

/// The service's files at one mark, as a plain directory.
#[derive(Clone, Debug)]
pub struct Copy {
    pub(crate) path: PathBuf,
    pub(crate) point: Point,
}

impl Copy {
    fn read(path: PathBuf) -> anyhow::Result<Self> {
        let file = path.join(POINT);
        let read = || {
            let point: anyhow::Result<Point> = read_json(&file);
            let format = match &point {
                Ok(point) => point.format,
                Err(_) => read_json::<Versioned>(&file)?.format,
            };
            ensure!(format == FORMAT, "it has format {format}, and needs a newer version");
            point
        };

        let point = read().with_context(|| format!("{} cannot be read", file.display()))?;
        Ok(Self { path, point })
    }

    pub(crate) fn description(&self) -> anyhow::Result<Option<String>> {
        let file = self.path.join(POINT);
        let described: Described =
            read_json(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        Ok(described.description)
    }

    /// The directory with the service's files.
    pub fn files(&self) -> PathBuf {
        self.path.join(FILES)
    }

    /// The state that it has.
    pub fn mark(&self) -> Mark {
        self.point.mark
    }

    /// The name of the group.
    pub fn name(&self) -> &str {
        &self.point.name
    }

    /// The id of the group.
    pub fn group(&self) -> Id {
        self.point.group
    }
}

/// The copies of a backup.
#[derive(Default)]
pub(crate) struct Copies {
    /// The oldest first.
    pub(crate) usable: Vec<Copy>,
    /// A sentence for each of the others.
    pub(crate) unreadable: Vec<String>,
}

/// A backup, or what another tool has kept of one: `latest` and `changes`.
#[derive(Clone, Debug)]
pub struct Archive {
    pub(crate) directory: PathBuf,
}

impl Archive {
    /// Whether this is the directory of a backup that has a copy.
    pub fn is_at(directory: &Path) -> bool {
        let archive = Self { directory: directory.to_owned() };
        archive.copies().is_ok_and(|copies| !copies.usable.is_empty())
            || directory.join(LATEST).join(POINT).is_file() && archive.changes().is_dir()
    }

    /// The backup of which this directory is a part, other than the service's files: `latest`, `copies` or one in that.
    pub fn around(directory: &Path) -> Option<&Path> {
        directory
            .ancestors()
            .skip(1)
            .take(2)
            .find(|above| above.join(CHANGES).is_dir() && Self::is_at(above))
            .filter(|_| !directory.ends_with(FILES))
    }

    /// # Errors
    /// If there is no backup in this directory.
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        directory.read_dir().with_context(|| format!("cannot read {shown}"))?;

        let archive = Self { directory: directory.to_owned() };
        let copies = archive.copies()?;
        let has_copy = !copies.usable.is_empty() || !copies.unreadable.is_empty();
        ensure!(
            has_copy || archive.changes().is_dir(),
            "{shown} is not a backup that follows a service: name the directory that has `latest` and \
             `changes`"
        );
        ensure!(
            has_copy,
            "{shown} has no complete copy yet: `standby-runner status` on the service's machine says why"
        );
        Ok(archive)
    }

    pub(crate) fn changes(&self) -> PathBuf {
        self.directory.join(CHANGES)
    }

    /// The last copy that can be read.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn newest_copy(&self) -> anyhow::Result<Option<Copy>> {
        Ok(self.copies()?.usable.pop())
    }

    pub(crate) fn copies(&self) -> anyhow::Result<Copies> {
        let directory = self.directory.join(COPIES);
        let listed =
            directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = match listed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.with_context(|| format!("cannot read {}", directory.display()))?,
        };

        let latest = self.directory.join(LATEST);
        if latest.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            paths.push(latest);
        }

        let mut copies = Copies::default();
        for path in paths.into_iter().filter(|path| path.is_dir()) {
            match Copy::read(path) {
                Ok(copy) => copies.usable.push(copy),
                Err(error) => copies.unreadable.push(format!("{error:#}")),
            }
        }
        copies.usable.sort_by_key(|copy| copy.point.next_change);
        Ok(copies)
    }

    /// Keeps the follower from deleting anything, until the result is dropped.
    ///
    /// # Errors
    /// If the lock cannot be taken. A directory without that file has no follower.
    pub fn hold(&self) -> anyhow::Result<Option<File>> {
        let path = self.directory.join(LOCK);
        match File::open(&path).and_then(|file| lock_shared(&file).map(|()| file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            locked => locked.map(Some).with_context(|| format!("cannot lock {}", path.display())),
        }
    }
}

/// Does not wait for a lock that any local user could be holding.
fn lock_shared(file: &File) -> io::Result<()> {
    if !private::is_open_to_others(&file.metadata()?) {
        return file.lock_shared();
    }

    match file.try_lock_shared() {
        Ok(()) | Err(TryLockError::WouldBlock) => Ok(()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use testkit::TempDir;

    use super::*;
    use crate::Follower;

    #[test]
    fn no_other_user_can_hold_a_lock_of_a_backup() {
        let top = TempDir::new();
        let lock_files = [top.write(LOCK, ""), top.write("follower.lock", "")];
        for file in &lock_files {
            fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        }

        let of_stranger = File::open(top.join(LOCK)).unwrap();
        of_stranger.lock().unwrap();
        assert!(Archive { directory: top.to_path_buf() }.hold().unwrap().is_some());

        let _follower = Follower::open(&top, "wiki").unwrap();
        for file in &lock_files {
            assert!(!private::is_open_to_others(&file.metadata().unwrap()), "{}", file.display());
        }
    }
}
