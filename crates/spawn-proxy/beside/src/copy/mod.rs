//! Copies a directory in two passes: all of it while the source runs, and what has changed once it has stopped. It blocks.
//!
//! Each pass is a tar archive. An entry has the path, the mode and the owner in its header, and its [`Change`] in an
//! extension. The source remembers what it has sent, so the target compares nothing.

mod receive;
mod send;
#[cfg(test)]
mod tests;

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
