//! Names, lists and reads the log's numbered files, and says why they cannot be used.

use std::io;
use std::path::PathBuf;

use super::frame::{self, End, FileHead, HeadError};
use super::journal::{EMPTY_FILE, FileNaming};
use crate::codec::Decoded;
use crate::disk::{self, Disk};

/// Segment files.
pub(crate) const LOG: FileNaming = FileNaming { folder: "log", suffix: "log", kind: *b"MUSTERUP" };
/// Answers files: idempotency keys and first responses.
pub(crate) const ANSWERS: FileNaming = FileNaming { folder: "answers", suffix: "ans", kind: *b"MUSTERAN" };

/// Upper bound for the first frame of a file. That of a segment is the largest, and only lists the nodes.
const MAX_FIRST_FRAME: u32 = 64 << 20;

/// Why a log cannot be opened.
#[derive(Debug)]
pub(crate) enum RecoverError {
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    Newer { path: PathBuf, found: u32 },
    Damaged { path: PathBuf, offset: u64, what: String },
}

/// The numbers of the files of a kind, ascending; removes unfinished ones.
pub(crate) fn numbered(disk: &dyn Disk, naming: FileNaming) -> Result<Vec<u64>, RecoverError> {
    let files = disk.list(naming.folder).map_err(|error| io_error(disk, "read", naming.folder, error))?;
    for unfinished in files.iter().filter(|file| file.ends_with(".new")) {
        let _ = disk.remove(&format!("{}/{unfinished}", naming.folder));
    }

    let mut numbers: Vec<u64> = files.iter().filter_map(|file| naming.number(file)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// The header of a numbered file.
pub(crate) fn file_head(
    disk: &dyn Disk,
    naming: FileNaming,
    number: u64,
    bytes: &[u8],
) -> Result<FileHead, RecoverError> {
    let name = naming.name(number);
    match frame::parse_file_header(naming.kind, bytes) {
        Ok(head) if head.number == number => Ok(head),
        Ok(_) => Err(damaged(disk, &name, 0, "the number in the header does not match the file name")),
        Err(HeadError::Newer(found)) => Err(RecoverError::Newer { path: disk.path(&name), found }),
        Err(HeadError::Bad) => Err(damaged(disk, &name, 0, "invalid file header")),
    }
}

/// Decodes the payload of a file's first frame, without reading the rest.
pub(crate) fn decode_first_frame<T>(
    disk: &dyn Disk,
    naming: FileNaming,
    number: u64,
    decode: impl Fn(&[u8]) -> Decoded<T>,
) -> Result<T, RecoverError> {
    let name = naming.name(number);
    let file = disk.open(&name).map_err(|error| io_error(disk, "open", &name, error))?;
    let read =
        |offset, len| disk::read(&*file, offset, len).map_err(|error| io_error(disk, "read", &name, error));

    let mut bytes = read(0, EMPTY_FILE as usize)?;
    let head = file_head(disk, naming, number, &bytes)?;
    // No checksum has vouched for this length yet.
    let payload_len = frame::first_payload_len(&bytes).min(MAX_FIRST_FRAME);
    bytes.extend(read(EMPTY_FILE, payload_len as usize)?);

    let mut decoded = None;
    frame::scan(&bytes, head.salt, End::Exactly(bytes.len() as u64), |frame| {
        decoded = Some(decode(frame.payload)?);
        Ok(())
    })
    .map_err(|damage| damaged(disk, &name, damage.offset, damage.what))?;
    decoded.ok_or_else(|| damaged(disk, &name, 0, "the file is empty"))
}

/// A whole file.
pub(crate) fn read_file(disk: &dyn Disk, name: &str) -> Result<Vec<u8>, RecoverError> {
    let read = || {
        let file = disk.open(name)?;
        disk::read(&*file, 0, file.len()? as usize)
    };
    read().map_err(|error| io_error(disk, "read", name, error))
}

/// The error for a modified or corrupt file.
pub(crate) fn damaged(disk: &dyn Disk, name: &str, offset: u64, what: &str) -> RecoverError {
    RecoverError::Damaged { path: disk.path(name), offset, what: what.to_owned() }
}

/// The error for a failed file operation.
pub(crate) fn io_error(disk: &dyn Disk, doing: &'static str, name: &str, source: io::Error) -> RecoverError {
    RecoverError::Io { doing, path: disk.path(name), source }
}
