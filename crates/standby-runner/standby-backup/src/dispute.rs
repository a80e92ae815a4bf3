//! A file that differs from the server's although nobody has written it. Either disk may be at fault, or somebody may
//! have changed the file behind the runner's back. So both versions are kept, until the owner has decided.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use mirror::{RelativePath, Tree};
use twox_hash::XxHash3_64;

use crate::archive::Archive;
use crate::disk;
use crate::log::Cursor;

const DISPUTED: &str = "disputed";
/// In a dispute's directory: the path of the file, and each version below that path.
const PATH: &str = "path";
const OF_BACKUP: &str = "of-backup";
const OF_SERVER: &str = "of-server";
/// More are kept, but not listed.
const MOST_LISTED: usize = 1000;

pub(crate) struct Dispute {
    directory: PathBuf,
    pub(crate) path: RelativePath,
}

impl Dispute {
    /// Whether an earlier attempt has completed it.
    pub(crate) fn is_recorded(&self) -> bool {
        self.directory.join(PATH).exists()
    }

    /// `fill` puts the backup's version into an empty tree. Only once that is on the disk does the dispute count.
    pub(crate) fn record(&self, fill: impl FnOnce(&Tree) -> io::Result<()>) -> io::Result<()> {
        disk::create_directory(self.directory.parent().unwrap_or(&self.directory))?;
        disk::create_directory(&self.directory)?;

        let recorded = self
            .add_version(OF_BACKUP, fill)
            .and_then(|_| disk::write_durably(&self.directory.join(PATH), self.path.as_bytes()));
        recorded.inspect_err(|_| drop(fs::remove_dir(&self.directory)))
    }

    pub(crate) fn add_version_of_server(
        &self,
        fill: impl FnOnce(&Tree) -> io::Result<()>,
    ) -> io::Result<Tree> {
        self.add_version(OF_SERVER, fill)
    }

    fn add_version(&self, name: &str, fill: impl FnOnce(&Tree) -> io::Result<()>) -> io::Result<Tree> {
        let directory = self.directory.join(name);
        disk::remove_tree(&directory)?;
        disk::create_directory(&directory)?;

        let tree = Tree::open(&directory)?;
        fill(&tree).and_then(|()| tree.sync()).inspect_err(|_| drop(disk::remove_tree(&directory)))?;
        Ok(tree)
    }

    /// For someone whose server may be gone.
    pub(crate) fn in_brief(&self) -> String {
        format!(
            "{} has differed from the server's, and {} has its versions",
            self.path,
            self.directory.display()
        )
    }

    fn read(directory: &Path) -> Option<Self> {
        let path = RelativePath::new(&fs::read(directory.join(PATH)).ok()?)?;
        Some(Self { directory: directory.to_owned(), path })
    }
}

impl fmt::Display for Dispute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} has differed from the server's although the service has not written it: check the server's disk, compare \
             its version with that in {}, copy the right one into place with `standby-runner exec`, and delete that directory",
            self.path,
            self.directory.display()
        )
    }
}

impl Archive {
    /// The one about the version of a path in the state at this place. It may not be recorded yet.
    pub(crate) fn dispute(&self, path: &RelativePath, state: Cursor) -> Dispute {
        let name = format!("{}-{}-{:016x}", state.file, state.offset, XxHash3_64::oneshot(path.as_bytes()));
        Dispute { directory: self.directory.join(DISPUTED).join(name), path: path.clone() }
    }

    pub(crate) fn disputes(&self) -> io::Result<Vec<Dispute>> {
        let directories = disk::entries(&self.directory.join(DISPUTED))?;
        Ok(directories.iter().filter_map(|directory| Dispute::read(directory)).take(MOST_LISTED).collect())
    }
}
