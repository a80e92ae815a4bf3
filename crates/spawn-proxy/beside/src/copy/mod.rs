//! Copies a directory in two passes: all of it while the source runs, and what has changed once it has stopped. It blocks.
//!
//! Each pass is a tar archive. An entry has the path, the mode and the owner in its header, and its [`Change`] in an
//! extension. The source remembers what it has sent, so the target compares nothing.

mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub(crate) use receive::receive;
pub(crate) use send::Sender;

/// The key of the extension.
const CHANGE: &str = "MUSTER.change";

/// What an entry of the archive means.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    /// The first entry. The source's files take this much room.
    Begin {
        bytes: u64,
    },
    /// The path is gone, or is about to become something else.
    Remove,
    /// The entry's content belongs at this place of a file.
    Blocks {
        offset: u64,
    },
    /// Follows the blocks of a file.
    File {
        size: u64,
        attributes: Attributes,
    },
    Directory(Attributes),
    Symlink,
    HardLink,
    Fifo(Attributes),
    /// The last entry, with the reason if the copy is of no use. Without one, the archive is incomplete.
    End {
        failure: Option<String>,
    },
}

/// What a tar header has no room for.
#[derive(Debug, Serialize, Deserialize)]
struct Attributes {
    /// Seconds and nanoseconds. Web servers make ETags from both.
    modified: (i64, i64),
    /// Names and values.
    extended: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The names of the extended attributes that are copied. Labels under `security.` belong to the host.
fn extended_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    // Most files have none, and some file systems know none.
    let mut names = vec![0; rustix::fs::llistxattr_query(path).unwrap_or(0)];
    if !names.is_empty() {
        let length = rustix::fs::llistxattr(path, &mut names[..])?;
        names.truncate(length);
    }

    let is_copied = |name: &&[u8]| !name.is_empty() && !name.starts_with(b"security.");
    Ok(names.split(|byte| *byte == 0).filter(is_copied).map(Vec::from).collect())
}
