//! A standby's own version of a mirrored directory: the *bare* one, which the mount covers on the primary.
//!
//! Its files from before the group would pass for the service's. So they are moved aside, and a note takes their place.
//! What the scripts of packages need stays: all directories and links, the packages' own files, and the settings. Any
//! later change there is one that the service never sees, and [`Watch`] finds it.

mod aside;
mod watch;

use std::collections::{BTreeSet, VecDeque};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use managed_service::dpkg::Dpkg;
use safe_path::{Entry, Handle};

pub use aside::put_back;
pub use watch::{Visits, Watch};

/// How the name of each mount of a runner begins.
pub const MOUNT_PREFIX: &str = "standby-runner";
/// Every line of it is a comment, for a program that reads all files in a directory.
const NOTE: &str = "NOT-THE-LIVE-FILES.txt";

/// The time in which a standby may change its bare directories. Below a mount, a change would end the primary's term.
#[derive(Clone, Default)]
pub struct Turn(Arc<Mutex<bool>>);

impl Turn {
    /// No change is made after it has returned. It blocks.
    pub fn end(&self) {
        if let Ok(mut is_over) = self.0.lock() {
            *is_over = true;
        }
    }

    /// Does this unless the turn is over, which it does not become meanwhile.
    pub fn during<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let is_over = self.0.lock().ok()?;
        (!*is_over).then(work)
    }
}

/// Says which regular files stay in their places.
struct Staying(BTreeSet<PathBuf>);

impl Staying {
    /// Those of the packages, and the `further` ones.
    fn in_place(place: &Path, further: &BTreeSet<PathBuf>) -> io::Result<Self> {
        let mut files = further.clone();
        if let Some(dpkg) = Dpkg::of_this_machine() {
            dpkg.visit_paths(|path, _| files.extend(path.starts_with(place).then(|| path.to_owned())))?;
        }
        Ok(Self(files))
    }

    /// Without the keys in a home, nobody could log in to this machine.
    fn has(&self, file: &Path) -> bool {
        self.0.contains(file) || file.starts_with("/etc") || file.iter().any(|name| name == ".ssh")
    }
}

/// Whether a runner's mount covers this directory, whose path has no links.
///
/// # Errors
/// If the table of mounts cannot be read.
pub fn is_covered(place: &Path) -> io::Result<bool> {
    Ok(mirror::mounts()?
        .iter()
        .any(|(name, path)| path == place && name.to_string_lossy().starts_with(MOUNT_PREFIX)))
}

/// `None` if there is no such directory. The handle keeps leading to the bare one if that is covered later.
fn open(place: &Path) -> io::Result<Option<Handle>> {
    let directory = match Handle::directory(place) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        directory => directory?,
    };
    if is_covered(place)? { Err(io::Error::other("a runner has mounted it")) } else { Ok(Some(directory)) }
}

/// Visits each entry below `top` with its relative path, a directory before its content. It follows no link, since the
/// service may have put one there, and enters no other file system. It ends when `visit` returns false.
fn walk(
    top: &Handle,
    mut visit: impl FnMut(&Path, &Entry, &Metadata) -> io::Result<bool>,
) -> io::Result<bool> {
    let device = top.metadata()?.dev();
    let mut pending = VecDeque::from([PathBuf::new()]);

    while let Some(inner) = pending.pop_front() {
        // It may have been removed just now.
        let Ok(directory) = top.below(&inner) else { continue };

        for name in directory.names().unwrap_or_default() {
            let path = inner.join(&name);
            let entry = directory.entry(&name);
            let Ok(found) = entry.metadata() else { continue };

            let is_foreign = found.is_dir() && (found.dev() != device || name == "lost+found");
            if is_foreign || path == Path::new(NOTE) || aside::is_name_of_aside(&name) {
                continue;
            }
            if !visit(&path, &entry, &found)? {
                return Ok(false);
            }
            pending.extend(found.is_dir().then_some(path));
        }
    }
    Ok(true)
}
