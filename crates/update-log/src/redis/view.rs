//! The state that all processes see, read periodically: nodes, dead letters, and the text shared beside the
//! log.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::node::NodeId;
use common::queue::{Cursor, Sequence};
use redis::aio::MultiplexedConnection;

use super::cells;
use super::core::NodeSnapshot;
use super::shared::{Inner, SharedText};
use crate::{LogError, OngoingClone};

/// The log's counters, its nodes, and its dead letters if they have changed.
type ViewReply = (Vec<u64>, Vec<Vec<String>>, Vec<String>);

/// Reads the state of the nodes.
pub(super) async fn refresh_view(
    inner: &Arc<Inner>,
    connection: &mut MultiplexedConnection,
) -> Result<(), String> {
    let mut call = inner.scripts.view.prepare_invoke();
    let known = inner.core().letters.version();
    call.key(inner.options.key("meta")).arg(known);
    let answer = call.invoke_async::<ViewReply>(connection).await;
    let (numbers, rows, letters) =
        answer.map_err(|error| format!("reading the state of the nodes: {error}"))?;
    let [next, first, pending_bytes, total_bytes, keys, dead, shared, lost, version] = numbers[..] else {
        return Err("the log no longer exists".into());
    };
    let mut nodes = rows_of(rows);
    {
        let mut core = inner.core();
        for (name, row) in &mut nodes {
            // Keep later progress known from notifications, unless the node was rewound.
            if let Some(before) = core.nodes.get(name).filter(|before| before.slot == row.slot)
                && before.cursor.low() <= row.cursor.low()
            {
                for sequence in before.cursor.above() {
                    row.cursor.finish(sequence);
                }
            }
        }
        core.nodes = nodes;
        core.letters.read(known, version, &letters);
        core.usage.pending_bytes = pending_bytes;
        core.usage.disk_bytes = total_bytes;
        core.usage.segments = next.saturating_sub(first).div_ceil(cells::CHUNK);
        (core.usage.keys, core.usage.dead_letters) = (keys, dead);
        core.usage.lost = core.usage.lost.max(lost);
    }
    inner.advance(next);
    // Before the log counts as available, so that the shared text is known by then.
    if inner.text.borrow().version != shared {
        text_over(inner, connection)
            .await
            .map_err(|error| format!("reading the shared node list: {error}"))?;
    }
    Ok(())
}

/// The pending bytes of each node, read from Redis rather than from memory.
pub(super) async fn waiting(inner: &Inner) -> Result<HashMap<NodeId, u64>, LogError> {
    let mut call = inner.scripts.view.prepare_invoke();
    call.key(inner.options.key("meta")).arg(inner.core().letters.version());
    let (_, rows, _) = inner.ask::<ViewReply>(&call).await?;
    Ok(rows_of(rows).into_iter().map(|(node, row)| (node, row.bytes)).collect())
}

/// Re-reads the shared text.
pub(super) async fn text(inner: &Inner) {
    let Ok(mut connection) = inner.bulk().await else { return };
    // On failure the next view tries again, since the version still differs.
    if text_over(inner, &mut connection).await.is_err() {
        inner.drop_bulk().await;
    }
}

async fn text_over(inner: &Inner, connection: &mut MultiplexedConnection) -> Result<(), redis::RedisError> {
    // Read both atomically, so that the version matches the text.
    let mut both = redis::pipe();
    both.atomic().hget(inner.options.key("meta"), "shared").get(inner.options.key("shared"));
    let (version, text) = both.query_async::<(Option<u64>, Option<Vec<u8>>)>(connection).await?;
    let read = SharedText { version: version.unwrap_or(0), text: text.unwrap_or_default().into() };
    inner.text.send_if_modified(|now| {
        let newer = now.version < read.version;
        if newer {
            *now = read;
        }
        newer
    });
    Ok(())
}

fn rows_of(rows: Vec<Vec<String>>) -> BTreeMap<NodeId, NodeSnapshot> {
    let row = |row: Vec<String>| {
        let [slot, name, low, pending, deletes, bytes, oldest, parked, since, from, ready, elapsed] =
            &row[..]
        else {
            return None;
        };
        let number = |text: &String| text.parse().unwrap_or_default();
        let name: NodeId = name.parse().ok()?;
        let cloning = since.parse::<u64>().ok().map(|since| {
            let cloning = OngoingClone {
                to: name.clone(),
                from: from.parse().ok(),
                sequence: Sequence(since - 1),
                ready: ready == "1",
                elapsed: Duration::from_millis(number(elapsed)),
            };
            (cloning, Instant::now())
        });
        let row = NodeSnapshot {
            slot: slot.clone(),
            cursor: Cursor::new(Sequence(number(low))),
            parked: parked == "1",
            pending: number(pending),
            deletes: number(deletes),
            bytes: number(bytes),
            oldest_ms: oldest.parse().ok(),
            cloning,
        };
        Some((name, row))
    };
    rows.into_iter().filter_map(row).collect()
}
