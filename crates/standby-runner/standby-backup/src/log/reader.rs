//! Reads a chain from a cursor on, and tells its end from damage.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use super::record::{self, FORMAT, HEADER_BYTES, Header, Kind, LARGEST_PAYLOAD};
use super::{Cursor, numbers, path_of};
use crate::mark::Mark;

/// How much is read at a time in the search for a header.
const SEARCH_BYTES: usize = 1 << 20;

/// Why a chain cannot be read further.
#[derive(Debug)]
pub(crate) struct Damage {
    file: PathBuf,
    /// The end of a sentence about the file.
    what: String,
}

impl Damage {
    fn new(file: &Path, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), what: what.into() }
    }

    fn unreadable(file: &Path, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::new(file, "is missing"),
            _ => Self::new(file, format!("cannot be read ({error})")),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.file.display(), self.what)
    }
}

impl std::error::Error for Damage {}

/// How much of each record is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// It passes over the payloads, and so over damage in them, except where a power cut may have left it.
    Marks,
    /// It finds all damage, but expands nothing.
    Checksums,
    Content,
}

pub(crate) enum Entry {
    /// Empty unless the reader reads the content.
    Changes(Changes),
    /// Empty unless the reader reads the content.
    Description(String),
    Mark(Mark),
}

pub(crate) struct Changes(Vec<u8>);

impl Changes {
    pub(crate) fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        record::changes_in(&self.0)
    }
}

/// One file, whose first record has been checked.
struct Part {
    path: PathBuf,
    file: File,
    previous_length: u64,
}

impl Part {
    fn open(directory: &Path, number: u64) -> Result<Self, Damage> {
        let path = path_of(directory, number);
        let file = File::open(&path).map_err(|error| Damage::unreadable(&path, &error))?;
        let part = Self { path, file, previous_length: 0 };

        match part.header_at(0)?.map(|header| header.kind) {
            Some(Kind::Start { format, .. }) if format != FORMAT => {
                Err(Damage::new(&part.path, format!("has format {format}, and needs a newer version")))
            }
            Some(Kind::Start { number: own, previous_length, .. }) if own == number => {
                Ok(Self { previous_length, ..part })
            }
            _ => Err(part.damaged_at(0)),
        }
    }

    fn damaged_at(&self, offset: u64) -> Damage {
        Damage::new(&self.path, format!("is damaged at byte {offset}"))
    }

    fn length(&self) -> Result<u64, Damage> {
        self.file.metadata().map(|found| found.len()).map_err(|error| Damage::unreadable(&self.path, &error))
    }

    /// `None` if the file ends before that many.
    fn bytes_at(&self, offset: u64, length: usize) -> Result<Option<Vec<u8>>, Damage> {
        let mut bytes = vec![0; length];
        match self.file.read_exact_at(&mut bytes, offset) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(Damage::unreadable(&self.path, &error)),
        }
    }

    fn header_at(&self, offset: u64) -> Result<Option<Header>, Damage> {
        Ok(self.bytes_at(offset, HEADER_BYTES)?.and_then(|bytes| Header::decode(&bytes)))
    }

    /// Whether a record within this length says that the one at this offset had reached the disk.
    fn was_synced(&self, offset: u64, length: u64) -> Result<bool, Damage> {
        for start in (offset..length).step_by(SEARCH_BYTES) {
            let wanted = (SEARCH_BYTES + HEADER_BYTES).min((length - start) as usize);
            let bytes = self.bytes_at(start, wanted)?.unwrap_or_default();
            if bytes
                .windows(HEADER_BYTES)
                .filter_map(Header::decode)
                .any(|header| header.synced_length > offset)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// What follows the file that is being read.
enum Sequel {
    Next(Part),
    /// The chain ends in this file, perhaps with a record that was never finished.
    None,
    Lost(Damage),
}

pub(crate) struct Reader {
    directory: PathBuf,
    highest_number: u64,
    depth: Depth,
    part: Part,
    /// How much of the file counts. The follower may be appending more.
    length: u64,
    sequel: Sequel,
    cursor: Cursor,
}

impl Reader {
    pub(crate) fn open(directory: &Path, cursor: Cursor, depth: Depth) -> Result<Self, Damage> {
        let numbers = numbers(directory).map_err(|error| Damage::unreadable(directory, &error))?;
        let mut reader = Self {
            directory: directory.to_owned(),
            highest_number: numbers.last().copied().unwrap_or_default(),
            depth,
            part: Part::open(directory, cursor.file)?,
            length: 0,
            sequel: Sequel::None,
            cursor,
        };
        reader.look_ahead()?;
        Ok(reader)
    }

    /// The place after the last entry.
    pub(crate) fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Whether no file of any chain comes after the one that is being read.
    pub(crate) fn is_in_last_file(&self) -> bool {
        self.cursor.file == self.highest_number
    }

    fn look_ahead(&mut self) -> Result<(), Damage> {
        self.sequel = match self.is_in_last_file() {
            true => Sequel::None,
            false => match Part::open(&self.directory, self.cursor.file + 1) {
                Ok(next) if next.previous_length > 0 => Sequel::Next(next),
                Ok(_) => Sequel::None,
                Err(damage) => Sequel::Lost(damage),
            },
        };

        self.length = match &self.sequel {
            Sequel::Next(next) => next.previous_length,
            Sequel::None | Sequel::Lost(_) => self.part.length()?,
        };
        Ok(())
    }

    /// `None` at the end of the chain.
    pub(crate) fn next(&mut self) -> Result<Option<Entry>, Damage> {
        loop {
            let offset = self.cursor.offset;
            if let Some(entry) = self.read_record()? {
                return Ok(Some(entry));
            }

            let is_damaged = match self.sequel {
                Sequel::Next(_) => offset != self.length,
                Sequel::None | Sequel::Lost(_) => {
                    offset > self.length || self.part.was_synced(offset, self.length)?
                }
            };
            if is_damaged {
                return Err(self.part.damaged_at(offset));
            }

            match std::mem::replace(&mut self.sequel, Sequel::None) {
                Sequel::None => return Ok(None),
                Sequel::Lost(damage) => return Err(damage),
                Sequel::Next(next) => self.part = next,
            }
            self.cursor = Cursor { file: self.cursor.file + 1, offset: HEADER_BYTES as u64 };
            self.look_ahead()?;
        }
    }

    /// `None` unless a whole record follows, within the length that counts.
    fn read_record(&mut self) -> Result<Option<Entry>, Damage> {
        let start = self.cursor.offset + HEADER_BYTES as u64;
        let header = self.part.header_at(self.cursor.offset)?;
        let Some(header) = header.filter(|header| start + header.payload_length <= self.length) else {
            return Ok(None);
        };

        let entry = match header.kind {
            Kind::Start { .. } => None,
            Kind::Mark(mark) => Some(Entry::Mark(mark)),
            Kind::Changes => self.content(&header, start)?.map(Changes).map(Entry::Changes),
            Kind::Description => self
                .content(&header, start)?
                .and_then(|text| String::from_utf8(text).ok())
                .map(Entry::Description),
        };

        if entry.is_some() {
            self.cursor.offset = start + header.payload_length;
        }
        Ok(entry)
    }

    fn payload(&self, header: &Header, start: u64) -> Result<Option<Vec<u8>>, Damage> {
        Ok(self
            .part
            .bytes_at(start, header.payload_length as usize)?
            .filter(|payload| header.describes(payload)))
    }

    fn content(&self, header: &Header, start: u64) -> Result<Option<Vec<u8>>, Damage> {
        let decompress = |payload: Vec<u8>| {
            let mut content = Vec::new();
            let decoder = zstd::Decoder::with_buffer(payload.as_slice()).ok()?;
            decoder.take(LARGEST_PAYLOAD as u64).read_to_end(&mut content).ok()?;
            Some(content)
        };

        match (self.depth, &self.sequel) {
            (Depth::Marks, Sequel::Next(_)) => Ok(Some(Vec::new())),
            (Depth::Marks | Depth::Checksums, _) => Ok(self.payload(header, start)?.map(|_| Vec::new())),
            (Depth::Content, _) => Ok(self.payload(header, start)?.and_then(decompress)),
        }
    }
}
