//! Reads nodes, writes and stored responses from Redis.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use redis::RedisError;
use redis::aio::MultiplexedConnection;

use super::cells;
use super::claimed_node::{ClaimedNode, LoadedNode, PendingEntry};
use super::core::{bare, report, report_once};
use super::progress_rows::{ProgressRows, cells_of};
use super::shared::Inner;
use super::spooled_body;
use super::view;
use crate::codec::{Decoded, Input};
use crate::format::answers;
use crate::format::encode;
use crate::format::record::{self, DecodedWrite};
use crate::{
    Appended, ClientKey, DeliveryState, LogError, PendingWrite, Progress, Report, Tracker, Unanswered, Write,
    WriteBody, WriteResponse,
};

/// Writes read at once.
const RUN: usize = 128;

type LoadReply = (Vec<String>, Vec<(u64, Vec<u8>)>, Vec<(u64, u32, u32, u16, String)>);

/// Parses one reply; also returns the chunk at which to continue, if any.
fn loaded((head, chunks, again): LoadReply) -> Option<(LoadedNode, Option<u64>)> {
    let [slot, low, next, interruptions, token, till, requests, more, held_from] = &head[..] else {
        return None;
    };
    let retried = again.into_iter().map(|(sequence, attempts, failures, status, field)| {
        let state = DeliveryState::Dead;
        (sequence, (Progress { state, attempts, failures, status, ..Progress::default() }, field))
    });
    let loaded = LoadedNode {
        retried: retried.collect(),
        till: till.parse().unwrap_or(u64::MAX),
        held_from: held_from.parse().ok(),
        admin_requests: requests != "0",
        slot: slot.clone(),
        low: low.parse().ok()?,
        next: next.parse().ok()?,
        interruptions: cells::parse_interruptions(interruptions),
        token: token.parse().ok()?,
        chunks,
    };
    Some((loaded, more.parse().ok()))
}

/// Loads a node's progress; `None` if it is not subscribed.
pub(super) async fn load(inner: &Inner, node: &NodeId) -> Result<Option<LoadedNode>, LogError> {
    let mut tried = false;
    loop {
        let mut connection = inner.bulk().await?;
        match load_over(inner, &mut connection, node).await {
            Ok(loaded) => return Ok(loaded),
            Err(error) => inner.reads_again(&error, &mut tried).await?,
        }
    }
}

/// Loads in parts, so as not to block Redis: many finished writes may follow one that is pending.
async fn load_over(
    inner: &Inner,
    connection: &mut MultiplexedConnection,
    node: &NodeId,
) -> Result<Option<LoadedNode>, RedisError> {
    let (mut whole, mut begin): (Option<LoadedNode>, u64) = (None, 0);
    loop {
        let mut call = inner.scripts.load.prepare_invoke();
        call.key(inner.options.key("meta")).arg(node.as_str()).arg(begin);
        let Some((mut part, more)) = loaded(call.invoke_async(connection).await?) else { return Ok(None) };
        if let Some(before) = whole {
            if before.slot != part.slot {
                (whole, begin) = (None, 0);
                continue;
            }
            // The node may have advanced meanwhile; the earlier parts are still a valid lower bound.
            part.chunks.splice(0..0, before.chunks);
            part.low = part.low.min(before.low);
        }
        match more {
            Some(next) => (whole, begin) = (Some(part), next),
            None => return Ok(Some(part)),
        }
    }
}

/// Reloads a claimed node. Only the driver may call this, between batches, so that the result is never older
/// than this process's records. The deliverer is notified unless it will re-read its queue anyway
/// (`will_reread`).
pub(super) async fn reload(
    inner: &Inner,
    connection: &mut MultiplexedConnection,
    node: &NodeId,
    will_reread: bool,
) -> Result<(), String> {
    let read = load_over(inner, connection, node).await.map_err(|error| error.to_string())?;
    let mut core = inner.core();
    let Some(claimed_node) = core.claimed_nodes.get_mut(node) else { return Ok(()) };
    match read {
        Some(loaded) if loaded.slot == claimed_node.slot && loaded.token == claimed_node.token => {
            let opened = claimed_node.reload(&loaded);
            if (loaded.admin_requests || opened && !will_reread) && core.admin_requests.insert(node.clone()) {
                drop(core);
                inner.claims.send_modify(|changes| *changes += 1);
            }
        }
        _ => {
            let token = claimed_node.token;
            drop(core);
            inner.lose_claim(node, token);
        }
    }
    Ok(())
}

/// Reports what happened to tracked writes while there was no connection.
pub(super) async fn catch_up(inner: &Inner) {
    let followed = inner.core().followed(u64::MAX);
    for sequence in followed {
        follow_up(inner, sequence).await;
    }
    view::text(inner).await;
}

/// Reports to a write's tracker any progress that it has missed.
pub(super) async fn follow_up(inner: &Inner, sequence: u64) {
    let Some(tracker) = inner.core().tracker(sequence) else { return };
    if let Ok(rows) = cells_of(inner, sequence, sequence).await {
        report_rows(inner, sequence, &tracker, &rows).await;
    }
}

async fn report_rows(inner: &Inner, sequence: u64, tracker: &Tracker, rows: &ProgressRows) {
    let answer = answer_with_rank(inner, sequence).await;
    for (node, progress) in rows.of(sequence) {
        let finished = progress.state != DeliveryState::Pending;
        if !finished && progress.attempts == 0 {
            continue;
        }
        let answers = matches!(progress.state, DeliveryState::Delivered | DeliveryState::Rejected);
        let node_report = Report {
            digest: progress.digest,
            rejected: progress.state == DeliveryState::Rejected,
            caught_up: answers && answer.as_ref().is_some_and(|(_, last)| *last),
            answer: match &answer {
                Some((answer, _)) if answers => Some(answer.clone()),
                _ => bare(progress.status),
            },
            ..report(&node, progress.attempts, finished)
        };
        report_once(tracker, node_report);
    }
}

/// What a repeated request gets.
pub(super) async fn known(
    inner: &Arc<Inner>,
    sequence: u64,
    key: Option<ClientKey>,
    open: bool,
    last: bool,
) -> Result<Appended, LogError> {
    let place = Sequence(sequence);
    if last || !open {
        let answer = kept(inner, sequence, key).await?.map(|(answer, _)| answer);
        return Ok(Appended::Known { sequence: place, answer, tracker: None });
    }
    if let Some(tracker) = inner.core().tracker(sequence) {
        tracker.expect_repeat();
        return Ok(Appended::Known { sequence: place, answer: None, tracker: Some(tracker) });
    }
    let rows = cells_of(inner, sequence, sequence).await?;
    let tracker = Arc::new(Tracker::new(rows.of(sequence).into_iter().map(|(node, _)| node).collect()));
    // Register the tracker first and then re-read, so that no report is missed in between.
    inner.core().follow(sequence, &tracker);
    let rows = cells_of(inner, sequence, sequence).await?;
    report_rows(inner, sequence, &tracker, &rows).await;
    Ok(Appended::Known { sequence: place, answer: None, tracker: Some(tracker) })
}

fn scope_key(inner: &Inner, scope: &[u8]) -> Vec<u8> {
    let mut key = inner.options.key("k:").into_bytes();
    key.extend_from_slice(scope);
    key
}

/// The stored response to a write.
pub(super) async fn answer(inner: &Inner, sequence: u64) -> Option<Arc<WriteResponse>> {
    answer_with_rank(inner, sequence).await.map(|(answer, _)| answer)
}

async fn answer_with_rank(inner: &Inner, sequence: u64) -> Option<(Arc<WriteResponse>, bool)> {
    let cached = inner.core().cache.get(sequence).cloned();
    let key = match cached {
        Some(write) => write.key,
        None => fetch(inner, &[sequence]).await.ok()?.remove(&sequence)?.key,
    };
    kept(inner, sequence, key).await.ok()?
}

/// Looks for the response under the idempotency key, then under the sequence: the write may have had no key,
/// or its key may have been reused.
async fn kept(
    inner: &Inner,
    sequence: u64,
    key: Option<ClientKey>,
) -> Result<Option<(Arc<WriteResponse>, bool)>, LogError> {
    if let Some(key) = key
        && let Some(found) = stored(inner, &scope_key(inner, &key.scope), sequence).await?
    {
        return Ok(Some(found));
    }
    stored(inner, inner.options.key(&format!("w:{sequence}")).as_bytes(), sequence).await
}

async fn stored(
    inner: &Inner,
    key: &[u8],
    sequence: u64,
) -> Result<Option<(Arc<WriteResponse>, bool)>, LogError> {
    let command = redis::cmd("HMGET").arg(key).arg("answer").arg("last").arg("seq").clone();
    let (answer, last, of): (Option<Vec<u8>>, Option<String>, Option<u64>) = inner.query(&command).await?;
    let Some(bytes) = answer.filter(|_| of.is_none_or(|of| of == sequence)) else { return Ok(None) };
    let entry = answers::decode(&mut Input(&bytes)).map_err(|error| inner.unexpected_answer(error.0))?;
    Ok(entry.answer.map(|answer| (answer, last.as_deref() == Some("1"))))
}

/// Up to `max` writes from `from` on that a node has not finished.
pub(super) async fn pending(
    inner: &Inner,
    node: &NodeId,
    from: Sequence,
    max: usize,
) -> Result<Vec<PendingWrite>, LogError> {
    let tail = inner.tail.borrow().0;
    let token = inner.lease.token(node);
    let claimed =
        inner.core().claimed(node, token).map(|claimed_node| claimed_node.pending(from.0, tail, max));
    let open = match claimed {
        Some(open) => open,
        None => {
            let Some(loaded) = load(inner, node).await? else { return Err(LogError::Node(node.clone())) };
            ClaimedNode::new(&loaded, 0).pending(from.0, tail, max)
        }
    };
    let open: Vec<PendingEntry> = open.into_iter().take(4 * RUN).collect();
    let held = open.iter().filter(|one| one.letter.is_none());
    let writes = fetch(inner, &held.map(|one| one.sequence).collect::<Vec<u64>>()).await?;
    let mut found = Vec::new();
    for PendingEntry { sequence, progress, letter } in open {
        let write = match &letter {
            None => writes.get(&sequence).cloned(),
            Some(field) => dead_letter_write(inner, sequence, field).await?,
        };
        let write = write.ok_or_else(|| damaged(inner, sequence, "it is missing"))?;
        found.push(PendingWrite { write, progress });
    }
    Ok(found)
}

fn damaged(inner: &Inner, sequence: u64, what: &'static str) -> LogError {
    LogError::DamagedWrite { log: inner.options.address(), sequence, what }
}

/// The write of a dead letter, which the log itself may have removed.
async fn dead_letter_write(
    inner: &Inner,
    sequence: u64,
    field: &str,
) -> Result<Option<Arc<Write>>, LogError> {
    let key = inner.options.key(&format!("d:{field}"));
    let record: Option<Vec<u8>> = inner.query(redis::cmd("GET").arg(key)).await?;
    let Some(record) = record else { return Ok(None) };
    Ok(Some(Arc::new(decode(inner, sequence, record, None).await?)))
}

/// These writes, from memory or from Redis; those that the log does not hold are left out.
pub(super) async fn fetch(inner: &Inner, sequences: &[u64]) -> Result<BTreeMap<u64, Arc<Write>>, LogError> {
    let mut found = BTreeMap::new();
    let mut missing = Vec::new();
    {
        let core = inner.core();
        for sequence in sequences {
            match core.cache.get(*sequence) {
                Some(write) => drop(found.insert(*sequence, write.clone())),
                None => missing.push(*sequence),
            }
        }
    }
    missing.sort_unstable();
    while let Some(first) = missing.first().copied() {
        // Fetch nearby writes with one range read, including those in between.
        let end = missing.partition_point(|sequence| *sequence < first + RUN as u64);
        let last = missing[end - 1];
        read_run(inner, first, last, &missing[..end], &mut found).await?;
        missing.drain(..end);
    }
    Ok(found)
}

type StreamEntry = (String, Vec<Vec<u8>>);

async fn read_run(
    inner: &Inner,
    first: u64,
    last: u64,
    requested: &[u64],
    found: &mut BTreeMap<u64, Arc<Write>>,
) -> Result<(), LogError> {
    let command = redis::cmd("XRANGE")
        .arg(inner.options.key("updates"))
        .arg(format!("{first}-0"))
        .arg(format!("{last}-0"))
        .clone();
    let entries: Vec<StreamEntry> = inner.query(&command).await?;
    let nodes: Arc<[NodeId]> = inner.core().nodes.keys().cloned().collect();
    for (id, fields) in entries {
        let sequence = id.split('-').next().and_then(|text| text.parse().ok()).unwrap_or(0);
        if requested.binary_search(&sequence).is_err() {
            continue;
        }
        let fields = fields.chunks_exact(2);
        let field = |name: &[u8]| fields.clone().find(|pair| pair[0] == name).map(|pair| pair[1].clone());
        let bytes = field(b"r").unwrap_or_default();
        let own = field(b"o").is_some_and(|origin| origin == inner.instance.as_bytes());
        let together = field(b"u").and_then(|count| String::from_utf8(count).ok()?.parse::<u64>().ok());
        let len = bytes.len() as u64;
        let mut write = decode(inner, sequence, bytes, Some(&nodes)).await?;
        if let Some(count) = together {
            write.unanswered = Unanswered::from(sequence.saturating_sub(count));
        }
        let mut core = inner.core();
        // The first reader's tracker is kept.
        if let Some(known) = core.cache.get(sequence).cloned() {
            found.insert(sequence, known);
            continue;
        }
        if let Some(tracker) = &write.tracker {
            core.follow(sequence, tracker);
        }
        let write = Arc::new(write);
        core.cache.put(write.clone(), own, len);
        found.insert(sequence, write);
    }
    Ok(())
}

/// Decodes a record. It was encoded without its sequence, which comes from the id that it is stored under.
pub(super) fn whole(mut record: Vec<u8>, sequence: u64) -> Decoded<DecodedWrite> {
    if record.len() > record::RECORD_HEADER + 8 {
        encode::number_append(&mut record, sequence);
    }
    record::decode_whole(&Bytes::from(record), Sequence(sequence))
}

/// Builds a write from its record, downloading a spooled body.
pub(super) async fn decode(
    inner: &Inner,
    sequence: u64,
    record: Vec<u8>,
    nodes: Option<&Arc<[NodeId]>>,
) -> Result<Write, LogError> {
    let whole = whole(record, sequence).map_err(|error| damaged(inner, sequence, error.0))?;
    let key = whole.key();
    let body = match whole.head.spooled {
        Some((name, len, crc)) => {
            let body = spooled_body::fetch(inner, &name, len, crc).await?;
            let wrong = || damaged(inner, sequence, "its body has the wrong length or checksum");
            WriteBody::Spooled(body.ok_or_else(wrong)?)
        }
        // Copy it, so that the body does not pin the whole record.
        None => WriteBody::Memory(Bytes::copy_from_slice(&whole.body)),
    };
    let core = inner.core();
    let tracker = nodes
        .map(|nodes| core.tracker(sequence).unwrap_or_else(|| Arc::new(Tracker::of_another(nodes.clone()))));
    Ok(Write {
        sequence: Sequence(sequence),
        id: whole.id,
        key,
        received_ms: whole.head.received_ms,
        method: whole.method,
        target: whole.target,
        headers: whole.headers,
        body,
        unanswered: whole.unanswered,
        appended: core.arrival(sequence),
        tracker,
    })
}
