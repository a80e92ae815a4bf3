//! Walks through directories.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::accounts::AccountKind;

/// Beyond these, the size of the data and its owners are only an estimate.
pub const MOST_FILES: usize = 2_000_000;

/// The size and the owners of some directories.
#[derive(Default)]
pub struct Usage {
    /// On disk.
    pub bytes: u64,
    /// The ids that own any of the files.
    pub owners: BTreeSet<(AccountKind, u32)>,
}

impl Usage {
    /// It blocks.
    pub fn of(directories: &[PathBuf]) -> Self {
        let mut usage = Self::default();
        let mut linked = BTreeSet::new();
        for (_, file) in walk(directories).take(MOST_FILES) {
            let is_counted = file.is_file() && file.nlink() > 1 && !linked.insert((file.dev(), file.ino()));
            if is_counted {
                continue;
            }

            usage.bytes += file.blocks() * 512;
            usage.owners.extend([(AccountKind::User, file.uid()), (AccountKind::Group, file.gid())]);
        }
        usage
    }
}

/// The space that these directories take on disk. It blocks.
pub fn size_of(directories: &[PathBuf]) -> u64 {
    Usage::of(directories).bytes
}

/// Everything in and below these paths, without following links.
pub fn walk(tops: &[PathBuf]) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
    let mut pending = tops.to_vec();
    std::iter::from_fn(move || {
        loop {
            let path = pending.pop()?;
            let Ok(file) = path.symlink_metadata() else { continue };
            if file.is_dir() {
                pending.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
            }
            return Some((path, file));
        }
    })
}
