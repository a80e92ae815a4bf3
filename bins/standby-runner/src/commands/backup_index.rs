//! Remembers the positions of recent backups, so that `--share-with` need not read what has not changed since.
//!
//! A backup has nothing but the service's files, so this is a file beside it. It knows each backup by its names and
//! attributes. So a backup may be renamed, and one that someone has changed is compared in full.

use std::io;
use std::path::{Path, PathBuf};

use mirror::Tree;
use serde::{Deserialize, Serialize};
use standby::{Id, Position};

use crate::protocol::unix_time;

const FILE_NAME: &str = ".standby-runner-backups.json";
const MOST_ENTRIES: usize = 100;
/// Damage in a shared file would pass from backup to backup, so everything is compared again after this long.
const COMPARE_EVERY_SECONDS: u64 = 7 * 86_400;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) group: Id,
    pub(super) position: Position,
    /// When all its files were last compared with the primary's, in seconds since 1970.
    pub(super) compared: u64,
}

/// Each with the outline of its backup, the oldest first.
type Index = Vec<(String, Entry)>;

fn path_beside(backup: &Path) -> PathBuf {
    backup.with_file_name(FILE_NAME)
}

/// One that is missing or damaged is empty.
fn read(backup: &Path) -> Index {
    let bytes = std::fs::read(path_beside(backup)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn outline(tree: &Tree) -> io::Result<String> {
    Ok(format!("{:032x}", mirror::outline(tree)?))
}

/// `None` if all files of this backup have to be compared.
pub(super) fn find(backup: &Path, tree: &Tree, group: Id) -> Option<Entry> {
    let index = Some(read(backup)).filter(|index| !index.is_empty())?;
    let outline = outline(tree).ok()?;
    let matching: Vec<Entry> = index
        .into_iter()
        .filter(|(known, entry)| *known == outline && entry.group == group)
        .map(|(_, entry)| entry)
        .collect();

    // A service can change a file and keep its size and mtime. From the earliest position, no change is missed.
    let position = matching.iter().map(|entry| entry.position).min()?;
    let compared = matching.iter().map(|entry| entry.compared).max()?;
    (unix_time().abs_diff(compared) < COMPARE_EVERY_SECONDS).then_some(Entry { group, position, compared })
}

pub(super) fn add(backup: &Path, tree: &Tree, entry: Entry) -> io::Result<()> {
    let mut index = read(backup);
    index.push((outline(tree)?, entry));

    let recent = &index[index.len().saturating_sub(MOST_ENTRIES)..];
    standby_backup::write_durably(&path_beside(backup), &serde_json::to_vec(recent)?)
}
