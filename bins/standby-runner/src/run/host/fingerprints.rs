//! Checksums of the files that are compared between machines. A file is read again only when it has changed.

use std::collections::HashMap;
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use safe_path::{Entry, Handle};
use twox_hash::XxHash3_64;

use crate::protocol::Fingerprint;

/// Of a larger file, the size and this much of its beginning count.
pub(crate) const MOST_BYTES: u64 = 16 << 20;
/// A file can change again within one tick of its file system's clock, and keep its time.
const COARSEST_TICK: Duration = Duration::from_secs(2);

/// Differs after any change of a file: its inode, and the time of that inode's last change.
type Version = (u64, Duration);

#[derive(Default)]
pub(crate) struct Fingerprints(HashMap<PathBuf, (Version, u64)>);

impl Fingerprints {
    /// In the order of the paths. It blocks.
    pub(crate) fn of(&mut self, paths: &[PathBuf]) -> Vec<Fingerprint> {
        let fingerprint = |found: io::Result<(u64, Metadata)>| match found {
            Ok((checksum, _)) => Fingerprint::Present(checksum),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Fingerprint::Absent,
            Err(error) => Fingerprint::Unreadable(error.to_string()),
        };
        self.with_metadata(paths).into_iter().map(fingerprint).collect()
    }

    /// The checksum of each file, in the order of the paths. It blocks.
    pub(crate) fn with_metadata(&mut self, paths: &[PathBuf]) -> Vec<io::Result<(u64, Metadata)>> {
        let earlier = std::mem::take(self);
        paths.iter().map(|path| self.checksum(path, &earlier)).collect()
    }

    fn checksum(&mut self, path: &Path, earlier: &Self) -> io::Result<(u64, Metadata)> {
        let handle = Entry::at(path)?.open()?;
        let file = handle.metadata()?;
        let changed =
            Duration::new(file.ctime().try_into().unwrap_or(0), file.ctime_nsec().try_into().unwrap_or(0));
        let version = (file.ino(), changed);

        let checksum = match earlier.0.get(path) {
            Some((known, checksum)) if *known == version => *checksum,
            _ => read_checksum(&handle, &file)?,
        };
        if UNIX_EPOCH.elapsed().is_ok_and(|now| now > changed + COARSEST_TICK) {
            self.0.insert(path.to_owned(), (version, checksum));
        }
        Ok((checksum, file))
    }
}

fn read_checksum(handle: &Handle, file: &Metadata) -> io::Result<u64> {
    if file.is_symlink() {
        return Ok(XxHash3_64::oneshot(handle.link_target()?.as_os_str().as_encoded_bytes()));
    }
    if !file.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut bytes = file.len().to_le_bytes().to_vec();
    handle.reader()?.take(MOST_BYTES).read_to_end(&mut bytes)?;
    Ok(XxHash3_64::oneshot(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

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
