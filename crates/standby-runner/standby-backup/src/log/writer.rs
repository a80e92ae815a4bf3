//! Appends to a chain.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mirror::Tree;

use super::record::{self, FORMAT, HEADER_BYTES, Header, Kind};
use super::{Cursor, numbers, path_of};
use crate::disk;
use crate::mark::Mark;

/// Changes are collected up to this size, or until the next mark.
const RECORD_BYTES: usize = 4 << 20;
/// A tool that copies the directory reads a file again if it has grown, so one with changes ends soon.
const LONGEST_WITH_CHANGES: Duration = Duration::from_secs(60);
const LONGEST_WITHOUT_CHANGES: Duration = Duration::from_secs(3600);

/// After an error it is of no more use.
pub(crate) struct Writer {
    directory: PathBuf,
    disk: Tree,
    file: File,
    end: Cursor,
    synced_length: u64,
    /// Marks alone are not worth a sync: without them, the backup only seems older.
    needs_sync: bool,
    created: Instant,
    has_changes: bool,
    collected: Vec<u8>,
}

impl Writer {
    /// Begins a new chain, in a file with this number.
    pub(crate) fn begin(directory: &Path, number: u64) -> io::Result<Self> {
        Self::create(directory, number, 0)
    }

    /// Goes on after the last mark of a chain. What has been written since then no longer counts.
    pub(crate) fn continue_at(directory: &Path, cursor: Cursor) -> io::Result<Self> {
        // The next file is replaced in one step, so that no crash makes it look lost.
        for number in numbers(directory)?.into_iter().rev().take_while(|number| *number > cursor.file + 1) {
            fs::remove_file(path_of(directory, number))?;
        }

        File::open(path_of(directory, cursor.file))?.sync_data()?;
        Self::create(directory, cursor.file + 1, cursor.offset)
    }

    fn create(directory: &Path, number: u64, previous_length: u64) -> io::Result<Self> {
        let start = Header::new(Kind::Start { format: FORMAT, number, previous_length }, &[], 0);
        let file = disk::write_with(&path_of(directory, number), |file| file.write_all(&start.encode()))?;

        Ok(Self {
            directory: directory.to_owned(),
            disk: Tree::open(directory)?,
            file,
            end: Cursor { file: number, offset: HEADER_BYTES as u64 },
            synced_length: HEADER_BYTES as u64,
            needs_sync: false,
            created: Instant::now(),
            has_changes: false,
            collected: Vec::new(),
        })
    }

    /// Where the next record goes.
    pub(crate) fn end(&self) -> Cursor {
        self.end
    }

    pub(crate) fn change(&mut self, encoded: &[u8]) -> io::Result<()> {
        record::push_change(&mut self.collected, encoded);
        if self.collected.len() < RECORD_BYTES { Ok(()) } else { self.write_changes() }
    }

    /// Returns the place of the description.
    pub(crate) fn describe(&mut self, description: &str) -> io::Result<Cursor> {
        let place = self.end;
        self.write_compressed(Kind::Description, description.as_bytes())?;
        Ok(place)
    }

    /// Returns the place after the mark, once all changes before it are on the disk.
    pub(crate) fn mark(&mut self, mark: Mark) -> io::Result<Cursor> {
        self.write_changes()?;
        self.write(Kind::Mark(mark), &[])?;
        if self.needs_sync {
            self.sync()?;
        }

        let after_mark = self.end;
        let longest = if self.has_changes { LONGEST_WITH_CHANGES } else { LONGEST_WITHOUT_CHANGES };
        if self.created.elapsed() >= longest {
            self.sync()?;
            *self = Self::create(&self.directory, after_mark.file + 1, after_mark.offset)?;
        }
        Ok(after_mark)
    }

    fn write_changes(&mut self) -> io::Result<()> {
        let changes = std::mem::take(&mut self.collected);
        if changes.is_empty() {
            return Ok(());
        }

        self.has_changes = true;
        self.write_compressed(Kind::Changes, &changes)
    }

    fn write_compressed(&mut self, kind: Kind, content: &[u8]) -> io::Result<()> {
        // Other programs may need the last of the disk.
        if !self.disk.has_room() {
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.needs_sync = true;
        self.write(kind, &zstd::bulk::compress(content, zstd::DEFAULT_COMPRESSION_LEVEL)?)
    }

    fn write(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let mut record = Header::new(kind, payload, self.synced_length).encode();
        record.extend_from_slice(payload);

        self.file.write_all(&record)?;
        self.end.offset += record.len() as u64;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.synced_length = self.end.offset;
        self.needs_sync = false;
        Ok(())
    }
}
