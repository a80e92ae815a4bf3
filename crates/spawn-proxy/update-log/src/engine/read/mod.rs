//! Reads writes for deliverers and for the API.
//!
//! Each read has two halves. It finds its writes under the core's lock, and fetches them without that. What it
//! has found holds the segments open, so a trim in between does no harm.

mod fetch;

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;

use self::fetch::{Located, Source, fetch, locate};
use super::core::Core;
use super::shared::Shared;
use crate::format::record::Slot;
use crate::{DeliveryState, LogError, PendingWrite, Progress, Write, WriteFilter, WriteStatus};

/// Memory limit of a batch; only a single write may exceed it.
const BATCH_BYTES: u64 = 4 << 20;
/// The number of writes that a search for an id reads at a time.
const SEARCH_STEP: usize = 64;

/// A node's name, its progress with a write, and its last error.
type NodeStatus = (NodeId, Progress, Option<String>);

/// See [`UpdateLog::read`](crate::UpdateLog::read).
pub(crate) async fn pending(
    shared: Arc<Shared>,
    node: &NodeId,
    from: Sequence,
    max: usize,
) -> Result<Vec<PendingWrite>, LogError> {
    let batch = plan_batch(&shared.core(), node, from.0, max)?;
    let (sources, progress): (Vec<_>, Vec<_>) = batch.into_iter().unzip();

    let writes = fetch(shared, sources).await?;
    Ok(writes.into_iter().zip(progress).map(|(write, progress)| PendingWrite { write, progress }).collect())
}

/// Where a node's next writes are, and its progress with each.
fn plan_batch(
    core: &Core,
    node: &NodeId,
    from: u64,
    max: usize,
) -> Result<Vec<(Source, Progress)>, LogError> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;

    for (sequence, slot) in queued_writes(core, node, from, max)? {
        if batch.len() == max {
            break;
        }
        // The state has it as pending only until its dead letter is written.
        if core.pending_dead_letters.contains_key(&(slot, sequence)) {
            continue;
        }

        let retried = core.retried.get(&(slot, sequence));
        let located = match retried {
            Some(retried) => {
                Some(Located { source: Source::DeadLetter(slot, sequence), bytes: retried.bytes })
            }
            None => locate(core, sequence),
        };
        let Some(Located { source, bytes }) = located else { continue };

        batch_bytes += bytes;
        if batch_bytes > BATCH_BYTES && !batch.is_empty() {
            break;
        }

        let mut progress = core.progress(slot, sequence).unwrap_or_default();
        if retried.is_some() {
            progress.state = DeliveryState::Dead;
        }
        batch.push((source, progress));
    }
    Ok(batch)
}

/// The front of a node's queue, with its retried dead letters at their old positions. Those may have another slot.
fn queued_writes(core: &Core, node: &NodeId, from: u64, max: usize) -> Result<Vec<(u64, Slot)>, LogError> {
    let slot = core.slot_of(node)?;
    let first_held = core.state.held_from(slot).unwrap_or(u64::MAX);

    // More than `max`: the caller skips writes that are being dead-lettered, and a short list would look like the end.
    let pending = core.state.pending(slot, from, max.saturating_add(core.pending_dead_letters.len()));
    let not_held = pending.into_iter().take_while(|sequence| *sequence < first_held);
    let mut queued: Vec<_> = not_held.map(|sequence| (sequence, slot)).collect();

    if !core.retried.is_empty() {
        let retried = core.retried_of(node).into_iter().map(|((slot, sequence), _)| (sequence, slot));
        queued.extend(retried.filter(|(sequence, _)| *sequence >= from));
        queued.sort_unstable();
    }
    Ok(queued)
}

/// The sequence of the first write from `since` on that has this id.
pub(crate) async fn find(shared: &Arc<Shared>, id: &str, since: u64) -> Result<Option<Sequence>, LogError> {
    let sequences = {
        let core = shared.core();
        core.state.first().max(since)..core.state.next()
    };

    for start in sequences.clone().step_by(SEARCH_STEP) {
        let sources = {
            let core = shared.core();
            let step = (start..sequences.end).take(SEARCH_STEP);
            step.filter_map(|sequence| Some(locate(&core, sequence)?.source)).collect()
        };

        let writes = fetch(shared.clone(), sources).await?;
        if let Some(write) = writes.iter().find(|write| *write.id == *id) {
            return Ok(Some(write.sequence));
        }
    }
    Ok(None)
}

/// See [`UpdateLog::list`](crate::UpdateLog::list).
pub(crate) async fn list(shared: Arc<Shared>, filter: WriteFilter) -> Result<Vec<WriteStatus>, LogError> {
    let mut matching = Vec::new();
    let mut searched_from = u64::MAX;

    // One segment at a time, so that a long search does not keep the lock from the writer.
    while matching.len() < filter.limit {
        let core = shared.core();
        let Some(segment) = core.state.segments().iter().rev().find(|segment| segment.first < searched_from)
        else {
            break;
        };

        let newest_first = (segment.first..segment.end().min(searched_from)).rev();
        let missing = filter.limit - matching.len();
        matching.extend(newest_first.filter(|sequence| matches(&core, *sequence, &filter)).take(missing));
        searched_from = segment.first;
    }
    statuses(shared, matching).await
}

fn matches(core: &Core, sequence: u64, filter: &WriteFilter) -> bool {
    if filter.node.is_none() && filter.state.is_none() {
        return true;
    }

    core.state.nodes_of(sequence).any(|(slot, stored)| {
        let has_name = |name: &NodeId| core.state.node(slot).is_some_and(|node| node.name == *name);
        let has_state = |state| core.progress(slot, sequence).unwrap_or(stored).state == state;
        filter.node.as_ref().is_none_or(has_name) && filter.state.is_none_or(has_state)
    })
}

/// The status of these writes on each node; writes that are not in the log are omitted.
pub(crate) async fn statuses(shared: Arc<Shared>, sequences: Vec<u64>) -> Result<Vec<WriteStatus>, LogError> {
    let (sources, nodes): (Vec<_>, Vec<_>) = {
        let core = shared.core();
        let look_up = |sequence| Some((locate(&core, sequence)?.source, node_statuses(&core, sequence)));
        sequences.into_iter().filter_map(look_up).unzip()
    };

    let writes = fetch(shared, sources).await?;
    Ok(writes.iter().zip(nodes).map(|(write, nodes)| write_status(write, nodes)).collect())
}

fn write_status(write: &Write, nodes: Vec<NodeStatus>) -> WriteStatus {
    WriteStatus {
        sequence: write.sequence,
        id: write.id.to_string(),
        method: write.method.clone(),
        target: write.target.to_string(),
        bytes: write.body.len(),
        received_ms: write.received_ms,
        nodes,
    }
}

fn node_statuses(core: &Core, sequence: u64) -> Vec<NodeStatus> {
    let statuses = core.state.nodes_of(sequence).filter_map(|(slot, stored)| {
        let name = core.state.node(slot)?.name.clone();
        let mut progress = core.progress(slot, sequence).unwrap_or(stored);
        let mut error = core.state.error(slot, sequence).map(str::to_owned);

        // A dead letter shows as one before its file is written.
        if let Some(dead_letter) = core.pending_dead_letters.get(&(slot, sequence)) {
            progress.state = DeliveryState::Dead;
            progress.attempts = dead_letter.attempts;
            progress.status = dead_letter.status;
            error = Some(dead_letter.error.clone());
        }
        Some((name, progress, error))
    });
    statuses.collect()
}
