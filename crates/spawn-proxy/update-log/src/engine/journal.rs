//! Appends frames to numbered files.
//!
//! **A file that has its final name begins with a durable frame, and is never written again after a failed sync.**
//! A failed [`write`](Journal::write) abandons the file too. The owner records in the first frame of the next file
//! where the [previous](Journal::previous) one ends, so recovery ignores whatever follows there.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use super::frame::{self, FILE_HEADER, FRAME_HEADER, FileHead, Kind};
use crate::LogError;
use crate::disk::{self, Disk, DiskFile, write_all};
use crate::format::record::FileEnd;

/// The folder, extension and magic bytes of one kind of file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileNaming {
    pub(crate) folder: &'static str,
    /// The file extension.
    pub(crate) suffix: &'static str,
    /// The magic bytes.
    pub(crate) kind: Kind,
}

impl FileNaming {
    /// The name of a file, folder included.
    pub(crate) fn name(&self, number: u64) -> String {
        format!("{}/{number:016}.{}", self.folder, self.suffix)
    }

    /// Parses the number from a file name; `None` for other files.
    pub(crate) fn number(&self, file: &str) -> Option<u64> {
        let (number, suffix) = file.split_once('.')?;
        (suffix == self.suffix && number.len() == 16).then(|| number.parse().ok()).flatten()
    }
}

/// The file being written.
struct OpenFile {
    file: Arc<dyn DiskFile>,
    number: u64,
    salt: u64,
    /// Where the next frame goes.
    written: u64,
    /// The length that is known to be durable.
    synced: u64,
    /// Preallocated length, or [`UNKNOWN_LEN`].
    allocated: u64,
}

/// The allocated length after preallocation has failed. No frame ends beyond it, so it is not tried again.
const UNKNOWN_LEN: u64 = u64::MAX;

impl OpenFile {
    /// Makes sure that the file reaches to `end`, and then adds `step` bytes to spare.
    fn preallocate(&mut self, end: u64, step: u64) {
        if step == 0 || end <= self.allocated {
            return;
        }

        // If this fails, the write itself shows whether there is space.
        let more = end - self.allocated + step;
        self.allocated = match self.file.allocate(self.allocated, more) {
            Ok(()) => self.allocated + more,
            Err(_) => UNKNOWN_LEN,
        };
    }

    fn truncate_durably(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        self.file.sync()
    }
}

/// The operation whose failure ends a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failed {
    Write,
    Sync,
}

/// Writes frames.
pub(crate) struct Journal {
    disk: Arc<dyn Disk>,
    naming: FileNaming,
    /// The number of the next file.
    next: u64,
    current: Option<OpenFile>,
    previous: Option<FileEnd>,
    /// Preallocation step. A sync costs about half as much when the file does not grow.
    step: u64,
}

impl Journal {
    /// A journal whose next file is `next`. `previous` is the number and length of the last recovered file.
    pub(crate) fn new(disk: Arc<dyn Disk>, naming: FileNaming, next: u64, previous: Option<FileEnd>) -> Self {
        Self { disk, naming, next, current: None, previous, step: 0 }
    }

    /// Preallocates space in steps of this many bytes.
    pub(crate) fn with_step(self, step: u64) -> Self {
        Self { step, ..self }
    }

    /// The number of the file being written, and its length.
    pub(crate) fn current(&self) -> Option<FileEnd> {
        self.current.as_ref().map(|current| FileEnd { number: current.number, len: current.written })
    }

    /// Whether something was written and is not known to be durable.
    pub(crate) fn is_dirty(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.synced < current.written)
    }

    /// The number and durable length of the last closed file.
    pub(crate) fn previous(&self) -> Option<FileEnd> {
        self.previous
    }

    /// Closes the current file, abandoning anything that is not yet durable.
    pub(crate) fn end(&mut self) {
        if let Some(current) = self.current.take() {
            if current.allocated != UNKNOWN_LEN && current.allocated > current.synced {
                // This only frees unused space; the next file records where this one ends.
                let _ = current.file.set_len(current.synced);
            }
            self.previous = Some(FileEnd { number: current.number, len: current.synced });
        }
    }

    /// Starts a file whose first frame `make` builds from the previous file's number and length.
    pub(crate) fn begin_after(
        &mut self,
        make: impl FnOnce(Option<FileEnd>) -> Vec<u8>,
        at_ms: u64,
    ) -> Result<(u64, Arc<dyn DiskFile>), LogError> {
        self.end();
        self.begin(make(self.previous), at_ms)
    }

    /// Starts a file with `frame`. It is durable under its final name when this returns.
    pub(crate) fn begin(
        &mut self,
        mut frame: Vec<u8>,
        at_ms: u64,
    ) -> Result<(u64, Arc<dyn DiskFile>), LogError> {
        self.end();

        let number = self.next;
        let salt = random();
        let mut bytes = frame::file_header(self.naming.kind, FileHead { number, salt }).to_vec();
        frame::seal(&mut frame, salt, 0, at_ms);
        bytes.extend_from_slice(&frame);

        let name = self.naming.name(number);
        let file = match disk::create_durably(&*self.disk, self.naming.folder, &name, &bytes) {
            Ok(file) => file,
            Err(error) => {
                // The next attempt uses the same number, so it overwrites any leftover.
                let _ = self.disk.remove(&disk::unfinished_name(&name));
                return Err(self.error("create", number, error));
            }
        };

        let len = bytes.len() as u64;
        self.next += 1;
        self.current =
            Some(OpenFile { file: file.clone(), number, salt, written: len, synced: len, allocated: len });
        Ok((number, file))
    }

    /// Writes a frame from [`frame::begin`]; returns the file offset of its payload.
    pub(crate) fn write(&mut self, frame: &mut [u8], at_ms: u64) -> Result<u64, LogError> {
        let written = self.try_write(frame, at_ms).ok_or(LogError::Closed)?;
        written.map_err(|error| self.abandon(Failed::Write, error))
    }

    /// Like [`Self::write`], but a failure leaves the file open, and the next frame takes this one's place. `None` if
    /// no file is open.
    pub(crate) fn try_write(&mut self, frame: &mut [u8], at_ms: u64) -> Option<io::Result<u64>> {
        let current = self.current.as_mut()?;
        let start = current.written;
        let end = start + frame.len() as u64;

        frame::seal(frame, current.salt, current.synced, at_ms);
        current.preallocate(end, self.step);
        if let Err(error) = write_all(&*current.file, frame, start) {
            return Some(Err(error));
        }

        current.written = end;
        Some(Ok(start + FRAME_HEADER as u64))
    }

    /// Makes durable what was written.
    pub(crate) fn sync(&mut self) -> Result<(), LogError> {
        let Some((file, len)) = self.to_sync() else { return Ok(()) };
        self.synced(len, file.sync())
    }

    /// The open file and its length, for a caller that syncs it while more frames are written.
    pub(crate) fn to_sync(&self) -> Option<(Arc<dyn DiskFile>, u64)> {
        self.current.as_ref().map(|current| (current.file.clone(), current.written))
    }

    /// Takes the result of a sync that began when the open file had this length.
    pub(crate) fn synced(&mut self, len: u64, result: io::Result<()>) -> Result<(), LogError> {
        result.map_err(|error| self.abandon(Failed::Sync, error))?;

        if let Some(current) = &mut self.current {
            current.synced = len;
        }
        Ok(())
    }

    /// After a failed writeback the kernel may mark the page clean, so a second sync would succeed and prove
    /// nothing. The file is therefore truncated to its durable length and never written again.
    ///
    /// If truncating fails too, and the process dies before the next file is begun, the refused write may reappear. The
    /// kernel may never write that frame to the disk, so after a later power cut the log can be reported as damaged.
    fn abandon(&mut self, failed: Failed, error: io::Error) -> LogError {
        let number = self.current.as_ref().map_or(self.next, |current| current.number);

        if let Some(current) = &mut self.current {
            // A failed write does not affect the data before it.
            if failed == Failed::Write && current.truncate_durably(current.written).is_ok() {
                current.synced = current.written;
            } else {
                // Best effort: the next file records where this one ends, whatever follows.
                let _ = current.truncate_durably(current.synced);
            }
        }
        self.end();

        let doing = match failed {
            Failed::Write => "write",
            Failed::Sync => "sync",
        };
        self.error(doing, number, error)
    }

    fn error(&self, doing: &'static str, number: u64, source: io::Error) -> LogError {
        let path = self.disk.path(&self.naming.name(number)).display().to_string();
        LogError::Disk { doing, path, source: Arc::new(source) }
    }
}

/// Minimum size of a file.
pub(crate) const EMPTY_FILE: u64 = (FILE_HEADER + FRAME_HEADER) as u64;

/// An unpredictable number.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0)
}
