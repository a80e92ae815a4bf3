//! Gets writes from where they are: recent ones from the cache, others from the disk in large runs.

use std::sync::Arc;

use bytes::Bytes;
use common::queue::Sequence;

use crate::codec::{Corrupt, Decoded};
use crate::disk::{self, DiskFile};
use crate::engine::core::Core;
use crate::engine::dead_letters;
use crate::engine::files::LOG;
use crate::engine::shared::{Shared, disk_error};
use crate::format::decode::decode_write;
use crate::format::record::Slot;
use crate::{LogError, SpooledBody, Tracker, Write, WriteBody};

/// Writes further apart than this are read one by one.
const MAX_GAP: u64 = 64 << 10;

/// Where a write is.
pub(super) enum Source {
    Cache(Arc<Write>),
    Segment(RecordLocation),
    /// The file of the dead letter with this slot and sequence.
    DeadLetter(Slot, u64),
}

/// A write's location on disk, with its body and tracker.
pub(super) struct RecordLocation {
    sequence: u64,
    segment: u64,
    file: Arc<dyn DiskFile>,
    offset: u64,
    len: u64,
    body: Option<SpooledBody>,
    tracker: Option<Arc<Tracker>>,
}

pub(super) struct Located {
    pub(super) source: Source,
    /// What the write counts for in a batch.
    pub(super) bytes: u64,
}

/// Where a write is; `None` if it is not in the log.
pub(super) fn locate(core: &Core, sequence: u64) -> Option<Located> {
    let segment = core.state.segment(sequence)?;
    let entry = segment.entry(sequence);
    let len = u64::from(entry.len);

    let source = match core.cache.get(sequence) {
        Some(write) => Source::Cache(write.clone()),
        None => Source::Segment(RecordLocation {
            sequence,
            segment: segment.number,
            file: core.files.get(&segment.number)?.clone(),
            offset: entry.offset.into(),
            len,
            body: core.bodies.get(&sequence).cloned(),
            tracker: core.find_tracker(sequence),
        }),
    };
    Some(Located { source, bytes: len })
}

/// The writes, in the order of their sources.
pub(super) async fn fetch(shared: Arc<Shared>, sources: Vec<Source>) -> Result<Vec<Arc<Write>>, LogError> {
    // For a node that keeps up there is nothing to read, and so no need for another thread.
    if sources.iter().all(|source| matches!(source, Source::Cache(_))) {
        return read_all(&shared, sources);
    }
    threads::blocking(move || read_all(&shared, sources)).await
}

fn read_all(shared: &Shared, sources: Vec<Source>) -> Result<Vec<Arc<Write>>, LogError> {
    let mut writes = Vec::with_capacity(sources.len());
    let mut remaining = sources.into_iter().peekable();

    while let Some(source) = remaining.next() {
        match source {
            Source::Cache(write) => writes.push(write),
            Source::DeadLetter(slot, sequence) => {
                let stored =
                    dead_letters::read(&*shared.disk, slot, sequence).map_err(dead_letters::log_error)?;
                writes.push(stored.write);
            }
            Source::Segment(first) => {
                let mut run = vec![first];
                while let Some(Source::Segment(next)) = remaining.next_if(|source| continues(&run, source)) {
                    run.push(next);
                }
                read_run(shared, run, &mut writes)?;
            }
        }
    }
    Ok(writes)
}

/// Whether a write follows so closely on a run that one read should fetch both.
fn continues(run: &[RecordLocation], source: &Source) -> bool {
    let Source::Segment(next) = source else { return false };
    let Some(last) = run.last().filter(|last| last.segment == next.segment) else { return false };
    next.offset.checked_sub(last.offset + last.len).is_some_and(|gap| gap < MAX_GAP)
}

/// Fetches the writes of a run with one read, and adds them to `writes`.
fn read_run(shared: &Shared, run: Vec<RecordLocation>, writes: &mut Vec<Arc<Write>>) -> Result<(), LogError> {
    let Some((first, last)) = run.first().zip(run.last()) else { return Ok(()) };
    let name = LOG.name(first.segment);
    let start = first.offset;
    let end = last.offset + last.len;

    let bytes = disk::read(&*first.file, start, (end - start) as usize)
        .map_err(|error| disk_error(&*shared.disk, "read", &name, error))?;

    for location in run {
        let offset = location.offset;
        let write = decode_from_run(&bytes, start, location).map_err(|corrupt| LogError::Damaged {
            path: shared.disk.path(&name).display().to_string(),
            offset,
            what: corrupt.0.to_owned(),
        })?;
        writes.push(Arc::new(write));
    }
    Ok(())
}

/// Decodes one write from bytes that were read at `run_start`.
fn decode_from_run(run: &[u8], run_start: u64, location: RecordLocation) -> Decoded<Write> {
    let start = (location.offset - run_start) as usize;
    let record = run.get(start..start + location.len as usize).ok_or(Corrupt("the file is truncated"))?;

    // Copy it, so that one write held for a slow node does not pin the whole run's buffer.
    let decoded = decode_write(&Bytes::copy_from_slice(record), Sequence(location.sequence))?;

    Ok(Write {
        sequence: Sequence(location.sequence),
        key: decoded.key(),
        id: decoded.id,
        received_ms: decoded.head.received_ms,
        method: decoded.method,
        target: decoded.target,
        headers: decoded.headers,
        body: match location.body {
            Some(spooled) => WriteBody::Spooled(spooled),
            None => WriteBody::Memory(decoded.body),
        },
        unanswered: decoded.unanswered,
        appended: None,
        tracker: location.tracker,
    })
}
