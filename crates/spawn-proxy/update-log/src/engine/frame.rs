//! File framing, which distinguishes a torn tail from corruption. Pure.
//!
//! A file starts with a header that names its kind, version, number and a random salt. Frames follow. The salt goes
//! into every checksum, so that nothing a client sends can look like a frame.
//!
//! **Each frame says how much of the file was durable when it was written.** A crash can spoil only what was not. So
//! a bad frame is damage if a later one says that it was durable, and may be a torn tail otherwise.
//!
//! | header | fields, with their lengths in bytes |
//! | --- | --- |
//! | file | kind (8), version (4), number (8), salt (8), checksum of these (4) |
//! | frame | magic (4), payload length (4), durable length (8), time (8), checksums of payload (4) and header (4) |

use crate::codec::{Corrupt, Input};
use crate::format::encode;
use crate::format::record::Record;

/// The format version of every file written. Version 1 did not record which writes were unanswered,
/// version 2 had no records for judging, and version 3 kept all notes in one file.
pub(crate) const VERSION: u32 = 4;
/// The length of a file's header.
pub(crate) const FILE_HEADER: usize = 32;
/// The length of a frame's header.
pub(crate) const FRAME_HEADER: usize = 32;
/// Where the checksum of either header begins. It covers the bytes before it.
const HEADER_CRC_AT: usize = 28;
const MAGIC: [u8; 4] = *b"\xf5UP\x1a";

/// The magic bytes at the start of a file.
pub(crate) type Kind = [u8; 8];

/// A parsed file header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileHead {
    /// The file's number among those of its kind.
    pub(crate) number: u64,
    /// Goes into each checksum.
    pub(crate) salt: u64,
}

/// Why a file's header cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeadError {
    /// The file has this newer format version.
    Newer(u32),
    /// The header is truncated, corrupt or of another kind.
    Bad,
}

/// The header of a new file.
pub(crate) fn file_header(kind: Kind, head: FileHead) -> [u8; FILE_HEADER] {
    let mut out = [0; FILE_HEADER];
    out[..8].copy_from_slice(&kind);
    out[8..12].copy_from_slice(&VERSION.to_le_bytes());
    out[12..20].copy_from_slice(&head.number.to_le_bytes());
    out[20..28].copy_from_slice(&head.salt.to_le_bytes());

    let crc = crc32c::crc32c(&out[..HEADER_CRC_AT]);
    out[HEADER_CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Parses the output of [`file_header`].
pub(crate) fn parse_file_header(kind: Kind, bytes: &[u8]) -> Result<FileHead, HeadError> {
    let header = bytes.get(..FILE_HEADER).ok_or(HeadError::Bad)?;
    let bad = |_: Corrupt| HeadError::Bad;

    let mut input = Input(header);
    let found_kind: Kind = input.array().map_err(bad)?;
    let version = u32::from_le_bytes(input.array().map_err(bad)?);
    let number = u64::from_le_bytes(input.array().map_err(bad)?);
    let salt = u64::from_le_bytes(input.array().map_err(bad)?);
    let crc = u32::from_le_bytes(input.array().map_err(bad)?);

    // The checksum first, so that a flipped bit in the version is not taken for a newer format.
    if found_kind != kind || crc != crc32c::crc32c(&header[..HEADER_CRC_AT]) {
        return Err(HeadError::Bad);
    }
    if version > VERSION {
        return Err(HeadError::Newer(version));
    }
    Ok(FileHead { number, salt })
}

/// The length that the first frame of a file gives for its payload, unchecked; 0 if `file` ends before it.
pub(crate) fn first_payload_len(file: &[u8]) -> u32 {
    let field = file.get(FILE_HEADER + MAGIC.len()..).and_then(|rest| rest.first_chunk());
    field.map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

/// A frame read from a file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Frame<'a> {
    /// Where its payload begins in the file.
    pub(crate) payload_at: u64,
    /// The log's time when it was written, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// Its records.
    pub(crate) payload: &'a [u8],
}

impl Frame<'_> {
    /// Whether it is the first in its file.
    pub(crate) fn is_first(&self) -> bool {
        self.payload_at == (FILE_HEADER + FRAME_HEADER) as u64
    }

    /// Where in the file the unread `rest` of its payload begins.
    pub(crate) fn offset_of(&self, rest: Input<'_>) -> u64 {
        self.payload_at + (self.payload.len() - rest.0.len()) as u64
    }
}

/// Starts a frame with space for its header, which [`seal`] fills in once the payload is appended.
pub(crate) fn begin() -> Vec<u8> {
    vec![0; FRAME_HEADER]
}

/// Starts a frame with these records.
pub(crate) fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<u8> {
    let mut frame = begin();
    for record in records {
        encode::encode(&mut frame, record);
    }
    frame
}

/// Fills in the header of a frame from [`begin`]. `synced_to` is the file's durable length before this write.
pub(crate) fn seal(frame: &mut [u8], salt: u64, synced_to: u64, at_ms: u64) {
    let (head, payload) = frame.split_at_mut(FRAME_HEADER);
    head[..4].copy_from_slice(&MAGIC);
    head[4..8].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    head[8..16].copy_from_slice(&synced_to.to_le_bytes());
    head[16..24].copy_from_slice(&at_ms.to_le_bytes());
    head[24..28].copy_from_slice(&salted(salt, payload).to_le_bytes());

    let crc = salted(salt, &head[..HEADER_CRC_AT]);
    head[HEADER_CRC_AT..].copy_from_slice(&crc.to_le_bytes());
}

/// The checksum of `bytes` in a file with this salt.
fn salted(salt: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), bytes)
}

struct FrameHead {
    payload_len: usize,
    synced_to: u64,
    at_ms: u64,
    payload_crc: u32,
}

/// The frame header at `at`, if it is complete and valid.
fn frame_head(bytes: &[u8], at: usize, salt: u64) -> Option<FrameHead> {
    let header = bytes.get(at..at + FRAME_HEADER)?;
    let mut input = Input(header.strip_prefix(&MAGIC)?);

    let head = FrameHead {
        payload_len: u32::from_le_bytes(input.array().ok()?) as usize,
        synced_to: u64::from_le_bytes(input.array().ok()?),
        at_ms: u64::from_le_bytes(input.array().ok()?),
        payload_crc: u32::from_le_bytes(input.array().ok()?),
    };
    let header_crc = u32::from_le_bytes(input.array().ok()?);

    // No frame can know of a sync that covers the frame itself.
    let is_valid = header_crc == salted(salt, &header[..HEADER_CRC_AT]) && head.synced_to <= at as u64;
    is_valid.then_some(head)
}

/// Where a file is known to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// As recorded in the next file: everything before is durable, and anything after it was abandoned.
    Exactly(u64),
    /// Unknown: the writer may have been interrupted in the middle of a frame.
    Open,
}

/// Corruption: content that the writer cannot have left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Where it begins.
    pub(crate) offset: u64,
    /// What is wrong there.
    pub(crate) what: &'static str,
}

/// Calls `each` for every frame and returns where the last good one ends.
///
/// An invalid frame is damage if a later frame claims that it was durable, and a torn tail otherwise. A file
/// gets its final name only after its first frame is synced, so an invalid first frame is damage too.
pub(crate) fn scan<'a>(
    bytes: &'a [u8],
    salt: u64,
    end: End,
    mut each: impl FnMut(Frame<'a>) -> Result<(), Corrupt>,
) -> Result<u64, Damage> {
    let bytes = match end {
        End::Open => bytes,
        End::Exactly(len) => usize::try_from(len)
            .ok()
            .and_then(|len| bytes.get(..len))
            .ok_or(Damage { offset: bytes.len() as u64, what: "the file is truncated" })?,
    };

    let mut at = FILE_HEADER;
    loop {
        let is_first = at == FILE_HEADER;
        if at == bytes.len() && !is_first {
            return Ok(at as u64);
        }

        let Some(frame) = valid_frame(bytes, at, salt) else {
            let is_torn_tail = end == End::Open && !is_first && !is_claimed_durable(bytes, at, salt);
            if is_torn_tail {
                return Ok(at as u64);
            }
            return Err(Damage { offset: at as u64, what: "a synced frame is corrupt" });
        };

        each(frame).map_err(|corrupt| Damage { offset: at as u64, what: corrupt.0 })?;
        at += FRAME_HEADER + frame.payload.len();
    }
}

/// The frame at `at`, if it is complete and both of its checksums are right.
fn valid_frame(bytes: &[u8], at: usize, salt: u64) -> Option<Frame<'_>> {
    let head = frame_head(bytes, at, salt)?;
    let payload_at = at + FRAME_HEADER;
    let payload = bytes.get(payload_at..)?.get(..head.payload_len)?;

    let frame = Frame { payload_at: payload_at as u64, at_ms: head.at_ms, payload };
    (head.payload_crc == salted(salt, payload)).then_some(frame)
}

/// Whether a later frame claims that the byte at `bad` was durable. The length of the bad frame cannot be trusted,
/// so a header is looked for at every later byte.
fn is_claimed_durable(bytes: &[u8], bad: usize, salt: u64) -> bool {
    let mut at = bad + 1;
    while let Some(skipped) = bytes.get(at..).and_then(|rest| rest.iter().position(|byte| *byte == MAGIC[0]))
    {
        at += skipped;
        if frame_head(bytes, at, salt).is_some_and(|head| head.synced_to > bad as u64) {
            return true;
        }
        at += 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: Kind = *b"a test\0\0";

    fn file(synced: &[u64]) -> (Vec<u8>, Vec<usize>) {
        let mut bytes = file_header(KIND, FileHead { number: 1, salt: 7 }).to_vec();
        let mut starts = Vec::new();
        for (index, synced_to) in synced.iter().enumerate() {
            starts.push(bytes.len());
            let mut frame = begin();
            frame.extend(std::iter::repeat_n(index as u8, 10 + index));
            seal(&mut frame, 7, *synced_to, 5);
            bytes.extend(frame);
        }
        (bytes, starts)
    }

    fn count(bytes: &[u8], end: End) -> Result<(usize, u64), Damage> {
        let mut frames = 0;
        scan(bytes, 7, end, |_| {
            frames += 1;
            Ok(())
        })
        .map(|end| (frames, end))
    }

    #[test]
    fn a_file_cut_anywhere_gives_the_whole_frames_before_the_cut() {
        let (bytes, starts) = file(&[0, 0, 0, 0]);
        for cut in starts[1]..bytes.len() {
            let whole = starts.iter().filter(|start| **start <= cut).count() - 1;
            assert_eq!(count(&bytes[..cut], End::Open), Ok((whole, starts[whole] as u64)), "cut at {cut}");
        }
        assert_eq!(count(&bytes, End::Open), Ok((4, bytes.len() as u64)));
    }

    #[test]
    fn a_flip_is_damage_exactly_when_a_later_frame_knew_it_durable() {
        let (first, starts) = file(&[0, 0]);
        let (bytes, _) = file(&[0, 0, starts[1] as u64, first.len() as u64]);
        for at in starts[0]..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            let durable = at < first.len();
            assert_eq!(count(&flipped, End::Open).is_err(), durable, "flip at {at}");
            assert!(count(&flipped, End::Exactly(bytes.len() as u64)).is_err());
        }
    }

    #[test]
    fn what_the_next_file_gave_up_is_not_read() {
        let (bytes, starts) = file(&[0, 0, 0]);
        assert_eq!(count(&bytes, End::Exactly(starts[2] as u64)), Ok((2, starts[2] as u64)));
        assert!(count(&bytes[..starts[2] - 1], End::Exactly(starts[2] as u64)).is_err());
    }

    #[test]
    fn a_frame_from_another_file_proves_nothing() {
        let (bytes, starts) = file(&[0, 0]);
        let mut forged = begin();
        forged.extend([1; 10]);
        seal(&mut forged, 8, starts[1] as u64 + 1, 5);
        let torn = [&bytes[..starts[1] + 5], &forged].concat();
        assert_eq!(count(&torn, End::Open), Ok((1, starts[1] as u64)));
    }

    #[test]
    fn a_later_version_and_a_damaged_header_are_different_errors() {
        let mut head = file_header(KIND, FileHead { number: 3, salt: 9 });
        assert_eq!(parse_file_header(KIND, &head), Ok(FileHead { number: 3, salt: 9 }));
        head[8] = 5;
        assert_eq!(parse_file_header(KIND, &head), Err(HeadError::Bad));
        let crc = crc32c::crc32c(&head[..HEADER_CRC_AT]);
        head[HEADER_CRC_AT..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(parse_file_header(KIND, &head), Err(HeadError::Newer(5)));
        assert_eq!(parse_file_header(*b"another\0", &head), Err(HeadError::Bad));
    }
}
