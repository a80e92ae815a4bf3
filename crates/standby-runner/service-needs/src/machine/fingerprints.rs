//! Checksums of the files that are compared between machines. A file is read again only when it has changed.

use std::collections::HashMap;
use std::fs::Metadata;
use std::hash::Hasher;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use safe_path::{Entry, Handle};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// A [`Fingerprint`] covers the size of a file and this much of its beginning, as in all versions.
pub const FINGERPRINTED_BYTES: u64 = 16 << 20;
const BLOCK: usize = 1 << 20;
/// A file can change again within one tick of its file system's clock, and keep its time.
const COARSEST_TICK: Duration = Duration::from_secs(2);

/// Differs after any change of a file: its inode, and the time of that inode's last change.
type Version = (u64, Duration);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checksums {
    pub(crate) beginning: u64,
    /// Of all that follows in a larger file, if that was read.
    pub(crate) remainder: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Beginning,
    Whole,
}

/// What a machine has at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fingerprint {
    /// Nothing.
    Absent,
    /// A checksum of a file's content, or of where a link leads.
    Present(u64),
    /// With the reason.
    Unreadable(String),
}

/// Remembers the files of its last call.
#[derive(Default)]
pub struct Fingerprints(HashMap<PathBuf, (Version, Extent, Checksums)>);

impl Fingerprints {
    /// In the order of the paths. It blocks.
    pub fn of(&mut self, paths: &[PathBuf]) -> Vec<Fingerprint> {
        let fingerprint = |found: io::Result<(Checksums, Metadata)>| match found {
            Ok((checksums, _)) => Fingerprint::Present(checksums.beginning),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Fingerprint::Absent,
            Err(error) => Fingerprint::Unreadable(error.to_string()),
        };
        self.read(paths, Extent::Beginning).into_iter().map(fingerprint).collect()
    }

    /// The checksums of all the content of each file, in the order of the paths. It blocks.
    pub(crate) fn with_metadata(&mut self, paths: &[PathBuf]) -> Vec<io::Result<(Checksums, Metadata)>> {
        self.read(paths, Extent::Whole)
    }

    fn read(&mut self, paths: &[PathBuf], extent: Extent) -> Vec<io::Result<(Checksums, Metadata)>> {
        let earlier = std::mem::take(self);
        paths.iter().map(|path| self.checksums(path, extent, &earlier)).collect()
    }

    fn checksums(
        &mut self,
        path: &Path,
        extent: Extent,
        earlier: &Self,
    ) -> io::Result<(Checksums, Metadata)> {
        let handle = Entry::at(path)?.open()?;
        let file = handle.metadata()?;
        let changed =
            Duration::new(file.ctime().try_into().unwrap_or(0), file.ctime_nsec().try_into().unwrap_or(0));
        let version = (file.ino(), changed);

        let checksums = match earlier.0.get(path) {
            Some((known, covered, checksums)) if (*known, *covered) == (version, extent) => *checksums,
            _ => read_checksums(&handle, &file, extent)?,
        };
        if UNIX_EPOCH.elapsed().is_ok_and(|now| now > changed + COARSEST_TICK) {
            self.0.insert(path.to_owned(), (version, extent, checksums));
        }
        Ok((checksums, file))
    }
}

fn read_checksums(handle: &Handle, file: &Metadata, extent: Extent) -> io::Result<Checksums> {
    if file.is_symlink() {
        let beginning = XxHash3_64::oneshot(handle.link_target()?.as_os_str().as_encoded_bytes());
        return Ok(Checksums { beginning, remainder: None });
    }
    if !file.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut reader = handle.reader()?;
    let mut bytes = file.len().to_le_bytes().to_vec();
    (&mut reader).take(FINGERPRINTED_BYTES).read_to_end(&mut bytes)?;
    let beginning = XxHash3_64::oneshot(&bytes);

    let left = file.len().saturating_sub(FINGERPRINTED_BYTES);
    let remainder =
        (extent == Extent::Whole && left > 0).then(|| checksum_of(reader.take(left))).transpose()?;
    Ok(Checksums { beginning, remainder })
}

fn checksum_of(mut reader: impl Read) -> io::Result<u64> {
    let mut hasher = XxHash3_64::new();
    let mut block = vec![0; BLOCK];
    loop {
        match reader.read(&mut block)? {
            0 => return Ok(hasher.finish()),
            length => hasher.write(&block[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn the_end_of_a_large_file_counts_without_changing_its_fingerprint() {
        let top = testkit::TempDir::new();
        let paths = ["a", "b"].map(|name| {
            std::fs::File::create(top.join(name))
                .unwrap()
                .write_all_at(name.as_bytes(), FINGERPRINTED_BYTES)
                .unwrap();
            top.join(name)
        });

        let found = Fingerprints::default().with_metadata(&paths);
        let [one, other] = [0, 1].map(|index| found[index].as_ref().unwrap().0);
        assert_eq!(one.beginning, other.beginning);
        assert_ne!(one.remainder, other.remainder);
    }

    #[test]
    fn only_the_content_counts_and_what_cannot_be_read_is_not_absent() {
        let top = testkit::TempDir::new();
        let paths = [top.write("a", "one"), top.write("b", "one"), top.join("c"), top.to_path_buf()];
        let mut fingerprints = Fingerprints::default();

        let before = fingerprints.of(&paths);
        assert_eq!(before[0], before[1]);
        assert!(matches!(
            before[1..],
            [Fingerprint::Present(_), Fingerprint::Absent, Fingerprint::Unreadable(_)]
        ));

        top.write("b", "two");
        assert_ne!(fingerprints.of(&paths)[1], before[1]);
    }
}
