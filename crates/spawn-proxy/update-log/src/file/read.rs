//! Reads writes: recent ones from the cache, others from disk in large runs.

use std::sync::Arc;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;

use super::core::Core;
use super::dead_letters;
use super::files::LOG;
use super::shared::{Shared, disk_error};
use crate::disk::{self, DiskFile};
use crate::format::decode;
use crate::format::record::Slot;
use crate::{
    DeliveryState, LogError, PendingWrite, Progress, SpooledBody, Tracker, Write, WriteBody, WriteFilter,
    WriteStatus,
};

/// Memory limit of a batch; only a single write may exceed it.
const BATCH_BYTES: u64 = 4 << 20;
/// Writes further apart than this are read one by one.
const GAP: u64 = 64 << 10;

/// A write's location on disk, with its body and tracker.
struct RecordLocation {
    sequence: u64,
    segment: u64,
    file: Arc<dyn DiskFile>,
    offset: u64,
    len: u64,
    body: Option<SpooledBody>,
    tracker: Option<Arc<Tracker>>,
}

enum Item {
    /// In a dead letter's file.
    DeadLetter(Slot, u64),
    Here(Arc<Write>),
    There(RecordLocation),
}

/// See [`FileLog::read`](crate::FileLog::read).
pub(crate) async fn pending(
    shared: Arc<Shared>,
    node: &NodeId,
    from: Sequence,
    max: usize,
) -> Result<Vec<PendingWrite>, LogError> {
    let plan = plan(&shared.core(), node, from, max)?;
    let (items, progress): (Vec<_>, Vec<_>) = plan.into_iter().unzip();
    let writes = fetch(shared, items).await?;
    Ok(writes.into_iter().zip(progress).map(|(write, progress)| PendingWrite { write, progress }).collect())
}

fn plan(core: &Core, node: &NodeId, from: Sequence, max: usize) -> Result<Vec<(Item, Progress)>, LogError> {
    let slot = core.state.slot(node).ok_or_else(|| LogError::Node(node.clone()))?;
    let mut plan = Vec::new();
    let mut bytes = 0;
    // Read extra: writes that are being dead-lettered are skipped below, and a short list would look like the
    // end.
    let pending = core.state.pending(slot, from.0, max.saturating_add(core.pending_dead_letters.len()));
    let end = core.state.held_from(slot).unwrap_or(u64::MAX);
    let pending = pending.into_iter().take_while(|sequence| *sequence < end);
    let mut pending: Vec<(u64, Slot)> = pending.map(|sequence| (sequence, slot)).collect();
    if !core.retried.is_empty() {
        let retried = core.retried_of(node).into_iter().filter(|((_, sequence), _)| *sequence >= from.0);
        pending.extend(retried.map(|((slot, sequence), _)| (sequence, slot)));
        pending.sort_unstable();
    }
    for (sequence, slot) in pending {
        if plan.len() == max {
            break;
        }
        if core.pending_dead_letters.contains_key(&(slot, sequence)) {
            continue;
        }
        let found = match core.retried.get(&(slot, sequence)) {
            Some(retried) => Some((Item::DeadLetter(slot, sequence), retried.bytes)),
            None => locate(core, sequence),
        };
        let Some((item, len)) = found else { continue };
        bytes += len;
        if bytes > BATCH_BYTES && !plan.is_empty() {
            break;
        }
        let progress = core.progress(slot, sequence).unwrap_or_default();
        let letter = matches!(item, Item::DeadLetter(..));
        let state = if letter { DeliveryState::Dead } else { progress.state };
        plan.push((item, Progress { state, ..progress }));
    }
    Ok(plan)
}

fn locate(core: &Core, sequence: u64) -> Option<(Item, u64)> {
    let segment = core.state.segment(sequence)?;
    let entry = segment.entries.get((sequence - segment.first) as usize)?;
    let len = u64::from(entry.len);
    if let Some(write) = core.cache.get(sequence) {
        return Some((Item::Here(write.clone()), len));
    }
    let place = RecordLocation {
        sequence,
        segment: segment.number,
        file: core.files.get(&segment.number)?.clone(),
        offset: entry.offset.into(),
        len,
        body: core.bodies.get(&sequence).cloned(),
        tracker: core.find_tracker(sequence),
    };
    Some((Item::There(place), len))
}

async fn fetch(shared: Arc<Shared>, items: Vec<Item>) -> Result<Vec<Arc<Write>>, LogError> {
    let mut writes = Vec::with_capacity(items.len());
    if items.iter().all(|item| matches!(item, Item::Here(_))) {
        writes.extend(items.into_iter().filter_map(|item| match item {
            Item::Here(write) => Some(write),
            Item::There(_) | Item::DeadLetter(..) => None,
        }));
        return Ok(writes);
    }
    threads::blocking(move || {
        let mut items = items.into_iter().peekable();
        while let Some(item) = items.next() {
            let first = match item {
                Item::Here(write) => {
                    writes.push(write);
                    continue;
                }
                Item::DeadLetter(slot, sequence) => {
                    writes.push(
                        dead_letters::read(&*shared.disk, slot, sequence)
                            .map_err(dead_letters::log_error)?
                            .write,
                    );
                    continue;
                }
                Item::There(place) => place,
            };
            let mut run = vec![first];
            while let Some(Item::There(next)) =
                items.next_if(|item| matches!(item, Item::There(next) if near(&run, next)))
            {
                run.push(next);
            }
            read_run(&shared, run, &mut writes)?;
        }
        Ok(writes)
    })
    .await
}

fn near(run: &[RecordLocation], next: &RecordLocation) -> bool {
    let Some(last) = run.last().filter(|last| last.segment == next.segment) else { return false };
    next.offset.checked_sub(last.offset + last.len).is_some_and(|gap| gap < GAP)
}

fn read_run(shared: &Shared, run: Vec<RecordLocation>, writes: &mut Vec<Arc<Write>>) -> Result<(), LogError> {
    let Some((first, last)) = run.first().zip(run.last()) else { return Ok(()) };
    let (begin, end, name) = (first.offset, last.offset + last.len, LOG.name(first.segment));
    let bytes = disk::read(&*first.file, begin, (end - begin) as usize);
    let bytes = Bytes::from(bytes.map_err(|error| disk_error(&*shared.disk, "read", &name, error))?);
    for place in run {
        let at = (place.offset - begin) as usize;
        let damaged = |what: &str| LogError::Damaged {
            path: shared.disk.path(&name).display().to_string(),
            offset: place.offset,
            what: what.to_owned(),
        };
        let range = at..at + place.len as usize;
        let record = (bytes.len() >= range.end).then(|| bytes.slice(range));
        let record = record.ok_or_else(|| damaged("the file is truncated"))?;
        // Copy it, so that one write held for a slow node does not pin the whole run's buffer.
        let record = Bytes::copy_from_slice(&record);
        let whole =
            decode::decode_write(&record, Sequence(place.sequence)).map_err(|error| damaged(error.0))?;
        let key = whole.key();
        let body = match place.body {
            Some(spooled) => WriteBody::Spooled(spooled),
            None => WriteBody::Memory(whole.body),
        };
        writes.push(Arc::new(Write {
            sequence: Sequence(place.sequence),
            id: whole.id,
            key,
            received_ms: whole.head.received_ms,
            method: whole.method,
            target: whole.target,
            headers: whole.headers,
            body,
            unanswered: whole.unanswered,
            appended: None,
            tracker: place.tracker,
        }));
    }
    Ok(())
}

/// The sequence of the first write from `since` on that has this id.
pub(crate) async fn find(shared: &Arc<Shared>, id: &str, since: u64) -> Result<Option<Sequence>, LogError> {
    const AT_A_TIME: usize = 64;
    let (first, end) = {
        let core = shared.core();
        (core.state.first().max(since), core.state.next())
    };
    for from in (first..end).step_by(AT_A_TIME) {
        let items = {
            let core = shared.core();
            (from..end).take(AT_A_TIME).filter_map(|sequence| Some(locate(&core, sequence)?.0)).collect()
        };
        if let Some(write) = fetch(shared.clone(), items).await?.iter().find(|write| *write.id == *id) {
            return Ok(Some(write.sequence));
        }
    }
    Ok(None)
}

/// See [`FileLog::list`](crate::FileLog::list).
pub(crate) async fn list(shared: Arc<Shared>, filter: WriteFilter) -> Result<Vec<WriteStatus>, LogError> {
    let mut matching = Vec::new();
    let mut end = u64::MAX;
    while matching.len() < filter.limit {
        let core = shared.core();
        let segments = core.state.segments();
        let Some(segment) = segments.iter().rev().find(|segment| segment.first < end) else { break };
        let newest = segment.end().min(end);
        end = segment.first;
        let fits = |sequence: &u64| matches(&core, *sequence, &filter);
        matching.extend((segment.first..newest).rev().filter(fits).take(filter.limit - matching.len()));
    }
    statuses(shared, matching).await
}

fn matches(core: &Core, sequence: u64, filter: &WriteFilter) -> bool {
    if filter.node.is_none() && filter.state.is_none() {
        return true;
    }
    core.state.nodes_of(sequence).any(|(slot, progress)| {
        let named = |node: &NodeId| core.state.node(slot).is_some_and(|found| found.name == *node);
        filter.node.as_ref().is_none_or(named) && {
            let now = core.progress(slot, sequence).unwrap_or(progress);
            filter.state.is_none_or(|state| state == now.state)
        }
    })
}

/// The status of these writes on each node; writes that are not in the log are omitted.
pub(crate) async fn statuses(shared: Arc<Shared>, sequences: Vec<u64>) -> Result<Vec<WriteStatus>, LogError> {
    let (items, nodes): (Vec<_>, Vec<_>) = {
        let core = shared.core();
        let found = sequences.into_iter().filter_map(|sequence| {
            let (item, _) = locate(&core, sequence)?;
            Some((item, nodes(&core, sequence)))
        });
        found.unzip()
    };
    let writes = fetch(shared, items).await?;
    let status = |(write, nodes): (Arc<Write>, _)| WriteStatus {
        sequence: write.sequence,
        id: write.id.to_string(),
        method: write.method.clone(),
        target: write.target.to_string(),
        bytes: write.body.len(),
        received_ms: write.received_ms,
        nodes,
    };
    Ok(writes.into_iter().zip(nodes).map(status).collect())
}

fn nodes(core: &Core, sequence: u64) -> Vec<(NodeId, Progress, Option<String>)> {
    let known = core.state.nodes_of(sequence).filter_map(|(slot, stored)| {
        let mut progress = core.progress(slot, sequence).unwrap_or(stored);
        let name = core.state.node(slot)?.name.clone();
        let mut error = core.state.error(slot, sequence).map(str::to_owned);
        if let Some(dead_letter) = core.pending_dead_letters.get(&(slot, sequence)) {
            progress.state = DeliveryState::Dead;
            (progress.attempts, progress.status) = (dead_letter.attempts, dead_letter.status);
            error = Some(dead_letter.error.clone());
        }
        Some((name, progress, error))
    });
    known.collect()
}
