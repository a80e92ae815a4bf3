//! Appends frames to numbered files. A file is abandoned after any failed write or sync.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use super::frame::{self, FILE_HEADER, FRAME_HEADER, FileHead, Kind};
use crate::LogError;
use crate::disk::{Disk, DiskFile, write_all};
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
    written: u64,
    synced: u64,
    /// Preallocated length; `u64::MAX` if unknown.
    allocated: u64,
}

/// Writes frames.
pub(crate) struct Journal {
    disk: Arc<dyn Disk>,
    naming: FileNaming,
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
            if current.allocated != u64::MAX && current.allocated > current.synced {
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
        let (number, salt) = (self.next, random());
        let name = self.naming.name(number);
        let new = format!("{name}.new");
        let mut bytes = frame::file_header(self.naming.kind, FileHead { number, salt }).to_vec();
        frame::seal(&mut frame, salt, 0, at_ms);
        bytes.extend_from_slice(&frame);
        let make = || -> io::Result<Arc<dyn DiskFile>> {
            let file = self.disk.create(&new)?;
            write_all(&*file, &bytes, 0)?;
            file.sync()?;
            self.disk.rename(&new, &name)?;
            self.disk.sync_folder(self.naming.folder)?;
            Ok(file)
        };
        match make() {
            Ok(file) => {
                let len = bytes.len() as u64;
                self.next += 1;
                let current =
                    OpenFile { file: file.clone(), number, salt, written: len, synced: len, allocated: len };
                self.current = Some(current);
                Ok((number, file))
            }
            Err(error) => {
                // The next attempt uses the same number, so it overwrites any leftover.
                let _ = self.disk.remove(&new);
                Err(self.error("create", number, error))
            }
        }
    }

    /// Writes a frame from [`frame::begin`]; returns the file offset of its payload.
    pub(crate) fn write(&mut self, frame: &mut [u8], at_ms: u64) -> Result<u64, LogError> {
        self.try_write(frame, at_ms).ok_or(LogError::Closed)?.map_err(|error| self.abandon("write", error))
    }

    /// The same, but a failure leaves the file open, and the next frame takes this one's place. `None` if no
    /// file is open.
    pub(crate) fn try_write(&mut self, frame: &mut [u8], at_ms: u64) -> Option<io::Result<u64>> {
        let current = self.current.as_mut()?;
        frame::seal(frame, current.salt, current.synced, at_ms);
        let end = current.written + frame.len() as u64;
        if self.step > 0 && end > current.allocated {
            let more = end - current.allocated + self.step;
            // If preallocation fails, the write itself shows whether there is space.
            let result = current.file.allocate(current.allocated, more);
            current.allocated = result.map_or(u64::MAX, |()| current.allocated + more);
        }
        Some(write_all(&*current.file, frame, current.written).map(|()| {
            let payload_at = current.written + FRAME_HEADER as u64;
            current.written += frame.len() as u64;
            payload_at
        }))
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
        result.map_err(|error| self.abandon("sync", error))?;
        self.current.iter_mut().for_each(|current| current.synced = len);
        Ok(())
    }

    /// After a failed writeback the kernel may mark the page clean, so a second sync would succeed and prove
    /// nothing. The file is therefore truncated to its durable length and never written again.
    fn abandon(&mut self, doing: &'static str, error: io::Error) -> LogError {
        let number = self.current.as_ref().map_or(self.next, |current| current.number);
        if let Some(current) = &mut self.current {
            let cut = |len| current.file.set_len(len).and_then(|()| current.file.sync());
            // A failed write does not affect the data before it.
            if doing == "write" && cut(current.written).is_ok() {
                current.synced = current.written;
            } else {
                // Best effort: the next file records where this one ends, whatever follows.
                let _ = cut(current.synced);
            }
        }
        self.end();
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
