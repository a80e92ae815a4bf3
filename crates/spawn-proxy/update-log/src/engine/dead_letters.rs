//! Dead-letter storage: one file per write and node, so that the write's segment can be deleted.
//!
//! **The `.dead` file decides whether a dead letter exists.** Its spooled body is put in place before it and removed
//! after it, so a crash leaves at worst a body that belongs to nothing, which [`load`] removes. Every change
//! replaces the whole file.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;

use super::files::{self, RecoverError};
use super::frame::{self, End, FileHead, HeadError, Kind};
use super::journal::random;
use crate::disk::{self, Disk, write_all};
use crate::format::dead_letter::{self, DeadLetterState, RetryCounts};
use crate::format::encode::{self, WriteFields};
use crate::format::record::{DecodedWrite, DeliveryKey, Slot, SpoolRef};
use crate::{DeadLetter, LogError, Progress, SpooledBody, Write, WriteBody};

/// The folder of the dead letters.
pub(crate) const FOLDER: &str = "dead";
const KIND: Kind = *b"MUSTERDL";
/// Bytes of a body that are copied at once.
const COPY_BYTES: usize = 1 << 20;

/// The file of a dead letter.
pub(crate) fn name(slot: Slot, sequence: u64) -> String {
    format!("{FOLDER}/{slot:010}-{sequence:020}.dead")
}

/// The file of its body, if that is spooled.
pub(crate) fn body_name(slot: Slot, sequence: u64) -> String {
    format!("{FOLDER}/{slot:010}-{sequence:020}.body")
}

/// What a dead letter's file holds.
pub(crate) struct StoredDeadLetter {
    pub(crate) letter: DeadLetter,
    pub(crate) write: Arc<Write>,
    pub(crate) state: DeadLetterState,
    /// Size of the file plus that of a spooled body.
    pub(crate) bytes: u64,
}

/// A dead letter that is not yet written to disk.
pub(crate) struct PendingDeadLetter {
    pub(crate) write: Arc<Write>,
    pub(crate) attempts: u32,
    pub(crate) status: u16,
    pub(crate) error: String,
}

/// A dead letter that is pending again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetriedDeadLetter {
    pub(crate) progress: Progress,
    pub(crate) bytes: u64,
    pub(crate) delete: bool,
    pub(crate) received_ms: u64,
}

impl PendingDeadLetter {
    /// The dead letter that it becomes.
    pub(crate) fn to_letter(&self, node: NodeId, since_ms: u64) -> DeadLetter {
        DeadLetter {
            node,
            sequence: self.write.sequence,
            id: self.write.id.to_string(),
            method: self.write.method.clone(),
            target: self.write.target.to_string(),
            attempts: self.attempts,
            status: self.status,
            error: self.error.clone(),
            since_ms,
            overtaken: None,
        }
    }
}

impl RetriedDeadLetter {
    pub(crate) fn new(stored: &StoredDeadLetter, RetryCounts { attempts, failures }: RetryCounts) -> Self {
        Self {
            progress: Progress { attempts, failures, status: stored.letter.status, ..Progress::default() },
            bytes: stored.bytes,
            delete: stored.write.method == http::Method::DELETE,
            received_ms: stored.write.received_ms,
        }
    }
}

/// The slot and sequence in the name of either file.
fn parse_name(file: &str) -> Option<DeliveryKey> {
    let stem = file.strip_suffix(".dead").or_else(|| file.strip_suffix(".body"))?;
    let (slot, sequence) = stem.split_once('-')?;
    Some((slot.parse().ok()?, sequence.parse().ok()?))
}

/// Writes or replaces a dead letter; durable when this returns.
pub(crate) fn write(
    disk: &dyn Disk,
    slot: Slot,
    letter: &DeadLetter,
    write: &Write,
    retrying: Option<RetryCounts>,
) -> io::Result<()> {
    let sequence = letter.sequence.0;

    let mut body = write.body.clone();
    if let WriteBody::Spooled(spooled) = &mut body {
        let own_file = body_name(slot, sequence);
        copy_body(disk, spooled, &own_file)?;
        spooled.path = disk.path(&own_file);
    }

    let mut record = encode::encode_append(&WriteFields { body: &body, ..WriteFields::from(write) })
        .ok_or_else(|| io::Error::other("the write is too large for a record"))?;
    encode::set_sequence(&mut record, sequence);

    // The sync of the folder makes the body's name durable too.
    let content = file_content(letter, &record, retrying);
    disk::create_durably(disk, FOLDER, &name(slot, sequence), &content).map(drop)
}

fn file_content(letter: &DeadLetter, record: &[u8], retrying: Option<RetryCounts>) -> Vec<u8> {
    let salt = random();
    let mut content = frame::file_header(KIND, FileHead { number: letter.sequence.0, salt }).to_vec();

    let mut letter_frame = frame::begin();
    dead_letter::encode(&mut letter_frame, letter, record);
    frame::seal(&mut letter_frame, salt, 0, letter.since_ms);
    content.extend_from_slice(&letter_frame);

    let state = DeadLetterState { overtaken: letter.overtaken.map(|by| by.0), retrying };
    if state != DeadLetterState::default() {
        let mut state_frame = frame::begin();
        dead_letter::encode_state(&mut state_frame, state);
        frame::seal(&mut state_frame, salt, 0, letter.since_ms);
        content.extend_from_slice(&state_frame);
    }
    content
}

/// Hard-links the body's file, or copies it if that fails.
fn copy_body(disk: &dyn Disk, spooled: &SpooledBody, to: &str) -> io::Result<()> {
    if spooled.path == disk.path(to) {
        // Already in place: the dead letter is being rewritten.
        return Ok(());
    }

    let from = spooled.guard.as_ref().map(|guard| guard.name()).ok_or(io::ErrorKind::NotFound)?;
    let _ = disk.remove(to);
    if disk.link(from, to).is_ok() {
        return Ok(());
    }

    let original = disk.open(from)?;
    let copy = disk.create(to)?;
    let mut copied = 0;
    while copied < spooled.len {
        let chunk = disk::read(&*original, copied, COPY_BYTES)?;
        if chunk.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        write_all(&*copy, &chunk, copied)?;
        copied += chunk.len() as u64;
    }
    copy.sync()
}

/// What [`remove`] has achieved.
pub(crate) struct Removal {
    /// The dead letters that have no file any more.
    pub(crate) removed: Vec<DeliveryKey>,
    /// `Ok` if that holds for all, and is durable.
    pub(crate) result: io::Result<()>,
}

/// Removes dead letters, or the remains of an earlier partial removal. One failure does not stop the others.
pub(crate) fn remove(disk: &dyn Disk, letters: &[DeliveryKey]) -> Removal {
    let mut removed = Vec::new();
    let mut result = Ok(());

    for &(slot, sequence) in letters {
        match disk.remove(&name(slot, sequence)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => result = Err(error),
            _ => {
                let _ = disk.remove(&body_name(slot, sequence));
                removed.push((slot, sequence));
            }
        }
    }

    // A single sync for all: the writer may be waiting for this, and all writes wait for the writer.
    let synced = disk.sync_folder(FOLDER);
    Removal { removed, result: result.and(synced) }
}

/// Reads all dead letters, and removes what a crash left of unfinished ones.
pub(crate) fn load(disk: &dyn Disk) -> Result<BTreeMap<DeliveryKey, StoredDeadLetter>, RecoverError> {
    let files = disk.list(FOLDER).map_err(|error| files::io_error(disk, "read", FOLDER, error))?;

    let mut letters = BTreeMap::new();
    for file in files.iter().filter(|file| file.ends_with(".dead")) {
        let Some((slot, sequence)) = parse_name(file) else { continue };
        letters.insert((slot, sequence), read(disk, slot, sequence)?);
    }

    for file in files {
        let has_letter = parse_name(&file).is_some_and(|key| letters.contains_key(&key));
        if file.ends_with(".new") || (file.ends_with(".body") && !has_letter) {
            let _ = disk.remove(&format!("{FOLDER}/{file}"));
        }
    }
    Ok(letters)
}

/// Reads one dead letter with its write.
pub(crate) fn read(disk: &dyn Disk, slot: Slot, sequence: u64) -> Result<StoredDeadLetter, RecoverError> {
    let name = name(slot, sequence);
    let bytes = files::read_file(disk, &name)?;
    let head = frame::parse_file_header(KIND, &bytes).map_err(|error| match error {
        HeadError::Newer(found) => RecoverError::Newer { path: disk.path(&name), found },
        HeadError::Bad => files::damaged(disk, &name, 0, "invalid file header"),
    })?;

    // The file got its name after its sync, so it cannot have a torn tail.
    let mut found: Option<StoredDeadLetter> = None;
    let end = End::Exactly(bytes.len() as u64);
    frame::scan(&bytes, head.salt, end, |frame| {
        if let Some(stored) = &mut found {
            stored.state = dead_letter::decode_state(frame.payload)?;
            stored.letter.overtaken = stored.state.overtaken.map(Sequence);
            return Ok(());
        }

        let (letter, decoded) = dead_letter::decode(frame.payload, Sequence(sequence))?;
        found = Some(StoredDeadLetter {
            letter,
            bytes: bytes.len() as u64 + decoded.head.spooled_len(),
            write: Arc::new(stored_write(disk, slot, decoded)),
            state: DeadLetterState::default(),
        });
        Ok(())
    })
    .map_err(|damage| files::damaged(disk, &name, damage.offset, damage.what))?;
    found.ok_or_else(|| files::damaged(disk, &name, 0, "the file is empty"))
}

/// The write of a dead letter, with a spooled body in the dead letter's own file.
pub(super) fn stored_write(disk: &dyn Disk, slot: Slot, decoded: DecodedWrite) -> Write {
    let key = decoded.key();
    let body = match decoded.head.spooled {
        None => WriteBody::Memory(decoded.body),
        Some(SpoolRef { len, crc, .. }) => {
            let path = disk.path(&body_name(slot, decoded.head.sequence));
            WriteBody::Spooled(SpooledBody { path, len, crc, guard: None })
        }
    };

    Write {
        sequence: Sequence(decoded.head.sequence),
        id: decoded.id,
        key,
        received_ms: decoded.head.received_ms,
        method: decoded.method,
        target: decoded.target,
        headers: decoded.headers,
        body,
        unanswered: decoded.unanswered,
        appended: None,
        tracker: None,
    }
}

/// Converts an error from reading a dead letter into a [`LogError`].
pub(crate) fn log_error(error: RecoverError) -> LogError {
    match error {
        RecoverError::Io { doing, path, source } => {
            LogError::Disk { doing, path: path.display().to_string(), source: Arc::new(source) }
        }
        RecoverError::Damaged { path, offset, what } => {
            LogError::Damaged { path: path.display().to_string(), offset, what }
        }
        RecoverError::Newer { path, found } => {
            let what = format!("unsupported format version {found}");
            LogError::Damaged { path: path.display().to_string(), offset: 0, what }
        }
    }
}
