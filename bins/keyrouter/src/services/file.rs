//! Reads the services file with a size limit. The daemon never reads pipes or devices, which may not end.

use std::fs::{File, Metadata, OpenOptions};
use std::io::Read as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use rustix::fs::OFlags;
use twox_hash::XxHash3_128;

use super::error::Error;
use super::writers::Writers;

/// The XXH3 hash of a file's content, as `xxh128sum` prints it.
pub type Hash = u128;

/// Abbreviates a hash for display.
#[must_use]
pub fn short(hash: Hash) -> String {
    format!("{:012x}", hash >> 80)
}

/// File metadata that reveals changes without reading the content. Symlinks are followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    device: u64,
    inode: u64,
    /// Tells files apart that have had the same inode.
    created: Option<SystemTime>,
    size: u64,
    /// The mtime, in seconds and nanoseconds.
    modified: (i64, i64),
    /// The ctime, in seconds and nanoseconds. It advances even if a tool resets the mtime.
    changed: (i64, i64),
}

impl Stamp {
    /// The stamp of the file at `path`.
    ///
    /// # Errors
    /// The file is missing or is not a regular file.
    pub fn of(path: &Path) -> Result<Self, Error> {
        Ok(Self::from(&regular(std::fs::metadata(path)?)?))
    }

    /// Whether both are stamps of one file, which may have been written in between.
    #[must_use]
    pub fn is_same_file(&self, other: &Self) -> bool {
        (self.device, self.inode, self.created) == (other.device, other.inode, other.created)
    }
}

#[cfg(test)]
impl Stamp {
    /// A stamp that is distinct for each `number`.
    pub(crate) fn numbered(number: u64) -> Self {
        Self { device: 1, inode: number, created: None, size: 1, modified: (0, 0), changed: (0, 0) }
    }

    /// A stamp of the same file when it has this size.
    pub(crate) fn with_size(self, size: u64) -> Self {
        Self { size, ..self }
    }
}

impl From<&Metadata> for Stamp {
    fn from(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// The content of a file.
#[derive(Debug, Clone)]
pub struct Content {
    /// The whole file.
    pub bytes: Vec<u8>,
    /// The file's metadata when it was opened.
    pub stamp: Stamp,
    /// The hash of `bytes`.
    pub hash: Hash,
    /// Whether the file is unlinked although its path still resolves: it is a single-file bind mount, and the
    /// host has replaced it.
    pub is_replaced: bool,
}

/// The result of reading the file, reduced to what can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observed {
    /// Content with this hash.
    Content(Hash),
    /// Content with this hash, from a bind-mounted file that the host has replaced.
    Replaced(Hash),
    /// The file is missing or cannot be read.
    Unreadable,
}

impl Observed {
    /// Summarizes `read`.
    #[must_use]
    pub fn of(read: &Result<Content, Error>) -> Self {
        match read {
            Ok(content) if content.is_replaced => Self::Replaced(content.hash),
            Ok(content) => Self::Content(content.hash),
            Err(_) => Self::Unreadable,
        }
    }
}

/// The most recent load attempt, successful or not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastRead {
    /// Incremented by each read, to distinguish reads of identical content.
    pub number: u64,
    /// What the read found; `None` before the first.
    pub observed: Option<Observed>,
}

impl LastRead {
    /// The state after one more read, which found `observed`.
    #[must_use]
    pub fn then(self, observed: Observed) -> Self {
        Self { number: self.number + 1, observed: Some(observed) }
    }
}

/// The most recent load attempt, shared by the reloader and the watcher.
#[derive(Debug, Clone, Default)]
pub struct SharedLastRead(Arc<Mutex<LastRead>>);

impl SharedLastRead {
    /// Returns the most recent read.
    #[must_use]
    pub fn get(&self) -> LastRead {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a read.
    pub fn set(&self, observed: Observed) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *known = known.then(observed);
    }
}

/// The daemon's services file, which is read only while nobody writes it.
#[derive(Debug, Clone)]
pub struct Source {
    path: PathBuf,
    /// `None` until the first read that could set it up.
    writers: Arc<Mutex<Option<Writers>>>,
}

impl Source {
    /// Does not touch the file.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), writers: Arc::default() }
    }

    /// Path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Like [`read`], but refuses a file that is being written.
    ///
    /// # Errors
    /// That, or those of [`read`].
    pub fn read(&self, max: u64) -> Result<Content, Error> {
        self.check_writers()?;
        let (file, before) = open(&self.path)?;
        let content = read_content(&file, &before, max)?;
        self.check_writers()?;

        // A writer may have come and gone between the two checks.
        let after = file.metadata()?;
        if (after.len(), after.modified()?) != (before.len(), before.modified()?) {
            return Err(Error::BeingWritten);
        }
        Ok(content)
    }

    /// Checks that nobody is writing the file. Must be called regularly, so that no writer is missed.
    ///
    /// # Errors
    /// Somebody is, or it cannot be known.
    pub fn check_writers(&self) -> Result<(), Error> {
        let mut slot = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        let writers = slot.take().map_or_else(Writers::new, Ok).map_err(Error::Watch)?;
        let open_file = || open(&self.path).ok().map(|(file, _)| file);
        let is_writing = slot.insert(writers).is_writing(&self.path, open_file).map_err(Error::Watch)?;

        if is_writing { Err(Error::BeingWritten) } else { Ok(()) }
    }
}

/// Reads at most `max` bytes from the file at `path`, following symlinks.
///
/// # Errors
/// The file is missing, unreadable, not a regular file, or larger than `max` bytes.
pub fn read(path: &Path, max: u64) -> Result<Content, Error> {
    let (file, metadata) = open(path)?;
    read_content(&file, &metadata, max)
}

fn open(path: &Path) -> Result<(File, Metadata), Error> {
    // Check before opening: opening some devices has side effects.
    regular(std::fs::metadata(path)?)?;
    // Check again after opening, in case the file was replaced. NONBLOCK keeps a pipe from blocking the open.
    let flags = OFlags::NONBLOCK | OFlags::NOCTTY;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    let metadata = regular(file.metadata()?)?;
    Ok((file, metadata))
}

/// Like `read`, but for subcommands, which may block: also reads pipes and devices, up to EOF or `max`.
///
/// # Errors
/// The file is missing, unreadable, a directory, or larger than `max` bytes.
pub fn read_to_end(path: &Path, max: u64) -> Result<Content, Error> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(Error::NotAFile("a directory"));
    }
    read_content(&file, &metadata, max)
}

fn read_content(file: &File, metadata: &Metadata, max: u64) -> Result<Content, Error> {
    let bytes = read_bounded(file, metadata.len(), max)?;
    let hash = XxHash3_128::oneshot(&bytes);
    Ok(Content { bytes, stamp: Stamp::from(metadata), hash, is_replaced: metadata.nlink() == 0 })
}

/// Reads `file`, which may exceed the `expected` size if it is growing or generated on the fly.
fn read_bounded(file: &File, expected: u64, max: u64) -> Result<Vec<u8>, Error> {
    if expected > max {
        return Err(Error::TooLarge { size: Some(expected), max });
    }
    let mut bytes = Vec::with_capacity(usize::try_from(expected).unwrap_or(0).saturating_add(1));
    file.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(Error::TooLarge { size: None, max });
    }
    Ok(bytes)
}

fn regular(metadata: Metadata) -> Result<Metadata, Error> {
    let kind = metadata.file_type();
    if kind.is_file() {
        return Ok(metadata);
    }
    Err(Error::NotAFile(match () {
        () if kind.is_dir() => "a directory",
        () if kind.is_fifo() => "a pipe",
        () if kind.is_socket() => "a socket",
        () => "a device",
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::TempDir;

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let dir = TempDir::new();
        let path = dir.write("f", "12345");
        let content = read(&path, 5).unwrap();
        assert_eq!(content.bytes, b"12345");
        assert_eq!(content.stamp, Stamp::of(&path).unwrap());
        assert_eq!(short(content.hash), "4af3da69f61e");
        let refused = read(&path, 4).unwrap_err().to_string();
        assert_eq!(refused, "has 5 bytes, more than --max-services-size allows (4)");
    }

    #[test]
    fn what_is_no_file_is_refused_without_waiting() {
        let dir = TempDir::new();
        let pipe = dir.join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
        for (path, noun) in [(&*dir, "a directory"), (&pipe, "a pipe"), (Path::new("/dev/zero"), "a device")]
        {
            let refused = read(path, 1 << 20).unwrap_err().to_string();
            assert_eq!(refused, format!("is {noun}, not a file: specify a regular file or a symlink to one"));
        }
        assert!(read(&dir.join("none"), 1).unwrap_err().to_string().starts_with("cannot be read: No such"));
    }

    #[test]
    fn a_command_reads_pipes_too_but_no_directory_and_no_more_than_allowed() {
        let dir = TempDir::new();
        let pipe = dir.join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        for (limit, expected) in [(5, Ok(b"12345".to_vec())), (4, Err("is too large, more than"))] {
            let read = std::thread::scope(|scope| {
                // Opening a pipe blocks until the other end is opened.
                scope.spawn(|| std::fs::write(&pipe, "12345").unwrap());
                read_to_end(&pipe, limit)
            });
            let read = read.map(|content| content.bytes).map_err(|error| error.to_string());
            match expected {
                Ok(bytes) => assert_eq!(read, Ok(bytes)),
                Err(start) => assert!(read.unwrap_err().starts_with(start)),
            }
        }
        assert!(matches!(read_to_end(Path::new("/dev/zero"), 10), Err(Error::TooLarge { size: None, .. })));
        assert!(matches!(read_to_end(&dir, 10), Err(Error::NotAFile("a directory"))));
        let path = dir.write("f", "12345");
        assert!(matches!(read_to_end(&path, 4), Err(Error::TooLarge { size: Some(5), .. })));
        assert_eq!(read_to_end(&path, 5).unwrap().stamp, Stamp::of(&path).unwrap());
    }

    #[test]
    fn a_huge_file_is_refused_by_its_size_and_an_endless_one_by_its_limit() {
        let dir = TempDir::new();
        let path = dir.join("huge");
        File::create(&path).unwrap().set_len(1 << 30).unwrap();
        assert!(matches!(read(&path, 1 << 20), Err(Error::TooLarge { size: Some(0x4000_0000), .. })));
        // Files in /proc report a size of 0.
        assert!(matches!(read(Path::new("/proc/self/status"), 10), Err(Error::TooLarge { size: None, .. })));
    }
}
