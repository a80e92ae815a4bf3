//! Keeps what a machine remembers within bounds.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use managed_service::places;

/// A few files stand for the rest of their directory, so that a busy one hides no other.
const MOST_OF_A_DIRECTORY: usize = 200;
pub(super) const MOST_FILES: usize = 2000;
/// Of packages, accounts or daemons.
const MOST_NAMES: usize = 1000;

pub(super) fn insert_name<T: Ord>(names: &mut BTreeSet<T>, name: T) {
    if names.len() < MOST_NAMES {
        names.insert(name);
    }
}

pub(super) fn insert_if_text(paths: &mut BTreeSet<PathBuf>, path: &Path) {
    if path.to_str().is_some() {
        insert_if_room(paths, path);
    }
}

/// JSON takes only text. The directory is what counts.
pub(super) fn as_text(path: &Path) -> PathBuf {
    path.to_string_lossy().into_owned().into()
}

pub(super) fn below<'a>(files: &'a BTreeSet<PathBuf>, top: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
    files
        .range::<Path, _>((Bound::Included(top), Bound::Unbounded))
        .take_while(move |file| file.starts_with(top))
}

pub(super) fn insert_if_room(files: &mut BTreeSet<PathBuf>, file: &Path) {
    let directory = file.parent().and_then(places::own_directory);
    let is_crowded =
        directory.is_some_and(|directory| below(files, &directory).nth(MOST_OF_A_DIRECTORY - 1).is_some());

    if !is_crowded && files.len() < MOST_FILES {
        files.insert(file.to_owned());
    }
}
