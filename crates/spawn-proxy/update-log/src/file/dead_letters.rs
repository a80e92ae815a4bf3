//! Dead-letter storage: one file per write and node, so that the write's segment can be deleted.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use common::queue::Sequence;

use super::files::{self, RecoverError};
use super::frame::{self, End, FileHead, HeadError, Kind};
use super::journal::random;
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};
use crate::disk::{self, Disk, write_all};
use crate::format::decode;
use crate::format::encode::{self, WriteFields};
use crate::format::record::{DecodedWrite, Slot, SpoolRef};
use crate::{DeadLetter, LogError, Progress, SpooledBody, Write, WriteBody};

/// The folder of the dead letters.
pub(crate) const FOLDER: &str = "dead";
const KIND: Kind = *b"MUSTERDL";

/// The file of a dead letter.
pub(crate) fn name(slot: Slot, sequence: u64) -> String {
    format!("{FOLDER}/{slot:010}-{sequence:020}.dead")
}

/// The file of its body, if that is spooled.
pub(crate) fn body_name(slot: Slot, sequence: u64) -> String {
    format!("{FOLDER}/{slot:010}-{sequence:020}.body")
}

/// The mutable state of a dead letter: a second frame in its file, which is rewritten on each change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DeadLetterState {
    /// The first later, conflicting write that the node accepted.
    pub(crate) overtaken: Option<u64>,
    /// While it is being retried: total attempts, and the failures since the retry that count towards the
    /// limit.
    pub(crate) retrying: Option<(u32, u32)>,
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

impl RetriedDeadLetter {
    /// After `attempts` attempts in all; `failures` of those since the retry began count towards the limit.
    pub(crate) fn new(stored: &StoredDeadLetter, attempts: u32, failures: u32) -> Self {
        let progress = Progress { attempts, failures, status: stored.letter.status, ..Progress::default() };
        let delete = stored.write.method == http::Method::DELETE;
        Self { progress, bytes: stored.bytes, delete, received_ms: stored.write.received_ms }
    }
}

fn parse_name(file: &str) -> Option<(Slot, u64)> {
    let (slot, sequence) =
        file.strip_suffix(".dead").or_else(|| file.strip_suffix(".body"))?.split_once('-')?;
    Some((slot.parse().ok()?, sequence.parse().ok()?))
}

/// Writes a dead letter; durable when this returns.
pub(crate) fn write(
    disk: &dyn Disk,
    slot: Slot,
    letter: &DeadLetter,
    write: &Write,
    retrying: Option<(u32, u32)>,
) -> io::Result<()> {
    let state = DeadLetterState { overtaken: letter.overtaken.map(|by| by.0), retrying };
    let sequence = letter.sequence.0;
    let mut body = write.body.clone();
    if let WriteBody::Spooled(spooled) = &mut body {
        let to = body_name(slot, sequence);
        copy_body(disk, spooled, &to)?;
        spooled.path = disk.path(&to);
    }
    let mut write = encode::encode_append(&WriteFields { body: &body, ..WriteFields::from(write) })
        .ok_or_else(|| io::Error::other("the write is too large for a record"))?;
    encode::set_sequence(&mut write, sequence);
    let mut payload = frame::begin();
    put_bytes(&mut payload, letter.node.as_str().as_bytes());
    put_number(&mut payload, letter.attempts.into());
    put_number(&mut payload, letter.status.into());
    put_bytes(&mut payload, letter.error.as_bytes());
    put_number(&mut payload, letter.since_ms);
    payload.extend_from_slice(&write);
    let salt = random();
    frame::seal(&mut payload, salt, 0, letter.since_ms);
    let mut bytes = frame::file_header(KIND, FileHead { number: sequence, salt }).to_vec();
    bytes.extend_from_slice(&payload);
    if state != DeadLetterState::default() {
        let mut payload = frame::begin();
        put_number(&mut payload, state.overtaken.unwrap_or_default());
        let (attempts, failures) =
            state.retrying.map_or((0, 0), |(sent, failed)| (u64::from(sent) + 1, failed));
        put_number(&mut payload, attempts);
        put_number(&mut payload, failures.into());
        frame::seal(&mut payload, salt, 0, letter.since_ms);
        bytes.extend_from_slice(&payload);
    }
    let name = name(slot, sequence);
    let new = format!("{name}.new");
    let file = disk.create(&new)?;
    write_all(&*file, &bytes, 0)?;
    file.sync()?;
    disk.rename(&new, &name)?;
    disk.sync_folder(FOLDER)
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
    let (from, to) = (disk.open(from)?, disk.create(to)?);
    let mut at = 0;
    while at < spooled.len {
        let chunk = disk::read(&*from, at, 1 << 20)?;
        if chunk.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        write_all(&*to, &chunk, at)?;
        at += chunk.len() as u64;
    }
    to.sync()
}

/// Removes dead letters, or the remains of an earlier partial removal. One failure does not stop the others.
/// Returns those that are gone, and `Ok` if all were removed durably.
pub(crate) fn remove(disk: &dyn Disk, letters: &[(Slot, u64)]) -> (Vec<(Slot, u64)>, io::Result<()>) {
    let (mut gone, mut removed) = (Vec::new(), Ok(()));
    for letter @ (slot, sequence) in letters {
        match disk.remove(&name(*slot, *sequence)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => removed = Err(error),
            _ => {
                let _ = disk.remove(&body_name(*slot, *sequence));
                gone.push(*letter);
            }
        }
    }
    // A single sync for all: the writer may be waiting for this, and all writes wait for the writer.
    (gone, removed.and(disk.sync_folder(FOLDER)))
}

/// Reads all dead letters, and removes what a crash left of unfinished ones.
pub(crate) fn load(disk: &dyn Disk) -> Result<BTreeMap<(Slot, u64), StoredDeadLetter>, RecoverError> {
    let failed = |error| files::io_error(disk, "read", FOLDER, error);
    let files = disk.list(FOLDER).map_err(failed)?;
    let mut letters = BTreeMap::new();
    for file in files.iter().filter(|file| file.ends_with(".dead")) {
        let Some((slot, sequence)) = parse_name(file) else { continue };
        letters.insert((slot, sequence), read(disk, slot, sequence)?);
    }
    for file in files {
        let has_letter = parse_name(&file).is_some_and(|key| letters.contains_key(&key));
        if file.ends_with(".new") || file.ends_with(".body") && !has_letter {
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
    let mut found: Option<StoredDeadLetter> = None;
    let end = End::Exactly(bytes.len() as u64);
    frame::scan(&bytes, head.salt, end, |frame| {
        if let Some(stored) = &mut found {
            stored.state = decode_state(frame.payload)?;
            stored.letter.overtaken = stored.state.overtaken.map(Sequence);
            return Ok(());
        }
        let (letter, whole) = decode(frame.payload, sequence)?;
        let spooled = whole.head.spooled_len();
        let write = Arc::new(stored_write(disk, slot, whole));
        let bytes = bytes.len() as u64 + spooled;
        found = Some(StoredDeadLetter { letter, write, state: DeadLetterState::default(), bytes });
        Ok(())
    })
    .map_err(|damage| files::damaged(disk, &name, damage.offset, damage.what))?;
    found.ok_or_else(|| files::damaged(disk, &name, 0, "the file is empty"))
}

fn decode_state(payload: &[u8]) -> Decoded<DeadLetterState> {
    let mut input = Input(payload);
    let (overtaken, attempts, failures) = (input.number()?, input.small::<u32>()?, input.small()?);
    let retrying = attempts.checked_sub(1).map(|attempts| (attempts, failures));
    Ok(DeadLetterState { overtaken: (overtaken != 0).then_some(overtaken), retrying })
}

fn decode(payload: &[u8], sequence: u64) -> Decoded<(DeadLetter, DecodedWrite)> {
    let mut input = Input(payload);
    let node = input.text()?.parse().map_err(|_| Corrupt("invalid node name"))?;
    let (attempts, status) = (input.small()?, input.small()?);
    let (error, since_ms) = (input.text()?.to_owned(), input.number()?);
    let whole = decode::decode_write(&Bytes::copy_from_slice(input.0), Sequence(sequence))?;
    let letter = DeadLetter {
        node,
        sequence: Sequence(sequence),
        id: whole.id.to_string(),
        method: whole.method.clone(),
        target: whole.target.to_string(),
        attempts,
        status,
        error,
        since_ms,
        overtaken: None,
    };
    Ok((letter, whole))
}

/// The write of a dead letter, with a spooled body in the dead letter's own file.
pub(super) fn stored_write(disk: &dyn Disk, slot: Slot, whole: DecodedWrite) -> Write {
    let key = whole.key();
    let body = match whole.head.spooled {
        None => WriteBody::Memory(whole.body),
        Some(SpoolRef { len, crc, .. }) => {
            let path = disk.path(&body_name(slot, whole.head.sequence));
            WriteBody::Spooled(SpooledBody { path, len, crc, guard: None })
        }
    };
    Write {
        sequence: Sequence(whole.head.sequence),
        id: whole.id,
        key,
        received_ms: whole.head.received_ms,
        method: whole.method,
        target: whole.target,
        headers: whole.headers,
        body,
        unanswered: whole.unanswered,
        appended: None,
        tracker: None,
    }
}

/// Builds the metadata of a new dead letter.
pub(crate) fn letter(
    node: common::node::NodeId,
    dead_letter: &PendingDeadLetter,
    since_ms: u64,
) -> DeadLetter {
    DeadLetter {
        node,
        sequence: dead_letter.write.sequence,
        id: dead_letter.write.id.to_string(),
        method: dead_letter.write.method.clone(),
        target: dead_letter.write.target.to_string(),
        attempts: dead_letter.attempts,
        status: dead_letter.status,
        error: dead_letter.error.clone(),
        since_ms,
        overtaken: None,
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
