//! Gives each of several identical containers a directory of its own, on a volume that they share.
//!
//! Compose has no named volume for each replica of `--scale`, and abandons anonymous ones at `down`. So each replica
//! locks one *place* on the shared volume.
//!
//! | in a place | content |
//! | --- | --- |
//! | `data/` | The wrapper's directory. |
//! | `id` | The name under which the copy is registered. It is outside `data/`, so that no refill copies it. |
//! | `holder` | The host name of the container that had the place last. |

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use rustix::io::{FdFlags, fcntl_setfd};

use crate::directory::{OWN, PROGRESS, RECORD, listing};

const DATA: &str = "data";
const ID: &str = "id";
const HOLDER: &str = "holder";
/// The stack of release 0.6.0 kept its service's only file beside the id.
const DATA_OF_0_6: &str = "values";

/// A new place is lost only to a replica that starts at the same moment, and then has one.
const MOST_ATTEMPTS: usize = 100;

/// A place that is locked for as long as this value lasts.
#[derive(Debug)]
pub struct Claim {
    place: PathBuf,
    lock: File,
}

impl Claim {
    /// Locks the best free place on `volume` for the container `host`, or makes a new one.
    ///
    /// # Errors
    /// If the volume cannot be used, or has other files than places.
    pub fn take(volume: &Path, host: &str) -> anyhow::Result<Self> {
        let cannot_use = || format!("cannot use the volume {}", volume.display());
        let volume = volume.canonicalize().with_context(cannot_use)?;

        let claim = lock_a_place(&volume, host).with_context(cannot_use)?;
        claim.furnish(host).with_context(cannot_use)?;
        Ok(claim)
    }

    /// The directory for the wrapper.
    pub fn data(&self) -> PathBuf {
        self.place.join(DATA)
    }

    /// The file for the copy's id. It may not exist yet.
    pub fn id_file(&self) -> PathBuf {
        self.place.join(ID)
    }

    /// Makes `path` a link to the data. It replaces only a link or an empty directory.
    ///
    /// # Errors
    /// If `path` has files, or cannot be replaced.
    pub fn link_from(&self, path: &Path) -> anyhow::Result<()> {
        // With a slash at its end, the path would stand for what an earlier link leads to.
        let path: PathBuf = path.components().collect();

        let linked = make_way(&path).and_then(|()| symlink(self.data(), &path));
        linked.with_context(|| {
            format!(
                "cannot make {} a link to {}: it must be missing or empty, no mount point, and in a directory that this \
                 user can write to",
                path.display(),
                self.data().display()
            )
        })
    }

    /// Leaves the lock to the program that replaces this one.
    ///
    /// # Errors
    /// If the descriptor cannot be changed.
    pub fn keep_through_exec(&self) -> io::Result<()> {
        Ok(fcntl_setfd(&self.lock, FdFlags::empty())?)
    }

    fn furnish(&self, host: &str) -> anyhow::Result<()> {
        fs::create_dir_all(self.data())?;
        fs::write(self.place.join(HOLDER), host)?;

        let old = self.place.join(DATA_OF_0_6);
        let new = self.data().join(DATA_OF_0_6);
        if old.exists() {
            ensure!(!new.exists(), "both {} and {} exist: remove one", old.display(), new.display());
            fs::rename(old, new)?;
        }
        Ok(())
    }
}

fn lock_a_place(volume: &Path, host: &str) -> anyhow::Result<Claim> {
    for _ in 0..MOST_ATTEMPTS {
        let mut places = places(volume)?;
        places.sort_by_cached_key(|place| Reverse(preference(place, host)));

        for place in places {
            let lock = File::open(&place)?;
            match lock.try_lock() {
                Ok(()) => return Ok(Claim { place, lock }),
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error).context("it does not support locks"),
            }
        }

        fs::create_dir(volume.join(format!("copy-{:08x}", rand::random::<u32>())))?;
    }
    bail!("other containers have taken each new directory: start this one again")
}

/// Anything else on the volume may be the service's data from before, which it must not silently start without.
fn places(volume: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut places = Vec::new();

    for entry in listing::top(volume)? {
        let path = entry?.path();
        ensure!(
            is_place(&path)?,
            "{} is not the directory of a copy. If it is the service's data, move all of that into {}",
            path.display(),
            volume.join("first").join(DATA).display()
        );
        places.push(path);
    }
    Ok(places)
}

fn is_place(path: &Path) -> io::Result<bool> {
    // Emptiness comes first, since another replica may be furnishing the place just now.
    Ok(path.is_dir()
        && (path.read_dir()?.next().is_none() || path.join(DATA).is_dir() || path.join(ID).is_file()))
}

/// A container that restarts keeps its address, so it gets its own place back. A new one gets the place that was in
/// use last, since those that were scaled away earlier lack writes.
fn preference(place: &Path, host: &str) -> (bool, Option<SystemTime>) {
    let is_own = fs::read(place.join(HOLDER)).is_ok_and(|holder| holder == host.as_bytes());

    let own_files = place.join(DATA).join(OWN);
    let signs_of_use = [own_files.join(RECORD), own_files.join(PROGRESS), place.join(DATA_OF_0_6)];
    let last_use = signs_of_use.iter().filter_map(|file| file.metadata().ok()?.modified().ok()).max();

    (is_own, last_use)
}

fn make_way(path: &Path) -> io::Result<()> {
    if path.is_symlink() {
        fs::remove_file(path)
    } else if path.exists() {
        fs::remove_dir(path)
    } else {
        Ok(())
    }
}
