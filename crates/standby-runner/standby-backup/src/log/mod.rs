//! The files of changes. Together they form chains, each of which begins at a copy.
//!
//! A file is a row of records, and is only ever appended to, by the run that has created it. Its first record says
//! how much of the file before it counts. So nothing is repaired after a crash: the next file begins at the last
//! mark, and what follows that mark is ignored.

mod reader;
mod record;
mod writer;

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::disk;

pub(crate) use reader::{Damage, Depth, Entry, Reader};
pub(crate) use writer::Writer;

/// A place between two records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) file: u64,
    pub(crate) offset: u64,
}

pub(crate) fn path_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:09}.zst"))
}

/// The numbers of the files that exist, in order.
pub(crate) fn numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let number_of = |path: &PathBuf| path.file_name()?.to_str()?.strip_suffix(".zst")?.parse().ok();
    let mut numbers: Vec<u64> = disk::entries(directory)?.iter().filter_map(number_of).collect();
    numbers.sort_unstable();
    Ok(numbers)
}
