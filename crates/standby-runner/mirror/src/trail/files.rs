//! What the trail's two kinds of file share: numbered names, and records with checksums.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The files `PREFIX-NUMBER` in a directory.
#[derive(Clone, Debug)]
pub(super) struct Series {
    directory: PathBuf,
    prefix: &'static str,
}

impl Series {
    pub(super) fn new(directory: &Path, prefix: &'static str) -> Self {
        Self { directory: directory.to_owned(), prefix }
    }

    pub(super) fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{}-{number}", self.prefix))
    }

    /// Oldest first.
    pub(super) fn numbers(&self) -> io::Result<Vec<u64>> {
        let number_in = |name: &str| name.strip_prefix(self.prefix)?.strip_prefix('-')?.parse::<u64>().ok();

        let mut numbers = Vec::new();
        for entry in self.directory.read_dir()? {
            numbers.extend(entry?.file_name().to_str().and_then(number_in));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Removes the oldest first, so that what an interruption leaves is still true.
    pub(super) fn remove(&self, is_doomed: impl Fn(u64) -> bool) -> io::Result<()> {
        let mut doomed = self.numbers()?.into_iter().filter(|number| is_doomed(*number));
        doomed.try_for_each(|number| fs::remove_file(self.path(number)))
    }

    /// Lets new and removed names survive a power cut.
    pub(super) fn sync_names(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }
}

/// Appends a record: its length, its CRC-32C, and its content in postcard's encoding.
pub(super) fn put(bytes: &mut Vec<u8>, record: &impl Serialize) {
    let content = postcard::to_vec(record).expect("numbers and paths can be encoded");
    bytes.extend((content.len() as u32).to_le_bytes());
    bytes.extend(crc32c::crc32c(&content).to_le_bytes());
    bytes.extend(content);
}

/// Takes the first record off `bytes`. `None` at their end, at zeros and at damage.
pub(super) fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (content, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return None;
    }

    let record = postcard::from_bytes(content).ok()?;
    *bytes = rest;
    Some(record)
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its records are incomplete")
}
