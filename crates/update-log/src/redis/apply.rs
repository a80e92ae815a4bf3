//! Applies the results of a batch to memory, and answers the callers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use common::node::NodeId;
use common::queue::Sequence;

use super::op::{Batch, OnResult, Op, PendingAppend};
use super::read;
use super::shared::Inner;
use crate::{AppendError, Appended, LogError, NewWrite, Tracker, Unanswered, Write};

type Fields<'a> = &'a [String];

/// Applies the results of a batch. `missing_replicas` is set if too few replicas acknowledged it.
pub(super) fn apply(
    inner: &Arc<Inner>,
    batch: Batch,
    next: u64,
    nodes: &[String],
    results: &[Vec<String>],
    missing_replicas: Option<&str>,
) {
    let nodes: Arc<[NodeId]> = nodes.iter().filter_map(|name| name.parse().ok()).collect();
    let mut replies = Vec::new();
    let mut lost = Vec::new();
    // The appends of this batch, which the script numbered consecutively.
    let mut together = Unanswered::NONE;
    let number = |fields: Fields<'_>, index: usize| fields.get(index).and_then(|text| text.parse().ok());
    inner.core().usage.commits += 1;
    // Match by id: Redis may have executed an earlier send of the batch, before some operations were
    // abandoned.
    let results: HashMap<u64, &[String]> =
        results.iter().filter_map(|result| Some((result.first()?.parse().ok()?, &result[1..]))).collect();
    for (id, op) in batch.ops {
        let fields = results.get(&id).copied().unwrap_or_default();
        let code = fields.first().map_or("", String::as_str);
        match op.then {
            OnResult::Append(append) => {
                let number = number(fields, 1);
                if let ("new", Some(first), true) = (code, number, together == Unanswered::NONE) {
                    together = Unanswered::from(first);
                }
                if let Some(reply) = appended(inner, *append, code, number, fields, (&nodes, &together)) {
                    replies.push(reply);
                }
            }
            OnResult::Reply(reply) => drop(reply.send(Ok(fields.to_vec()))),
            OnResult::Record { node, token, sequence } => match code {
                "stale" | "gone" => lost.push((node, token)),
                code => {
                    match code {
                        "rejected-before" => tracing::error!(log = %inner.options.address(), %node, sequence,
                            "node applied a write that was already rejected: nodes have diverged"),
                        "differs" | "diverged" => diverged(inner, &node, sequence, code == "differs"),
                        _ => {}
                    }
                    if let Some(claimed_node) = inner
                        .core()
                        .claimed_nodes
                        .get_mut(&node)
                        .filter(|claimed_node| claimed_node.token == token)
                    {
                        claimed_node.recorded(sequence);
                    }
                }
            },
        }
    }
    lost.iter().for_each(|(node, token)| inner.lose_claim(node, *token));
    inner.advance(next);
    for (reply, mut outcome) in replies {
        if let (Some(what), Ok(Appended::New { sequence, .. })) = (missing_replicas, &outcome) {
            let what = format!("write {sequence}: {what}");
            outcome = Err(AppendError::InDoubt { what });
        }
        let _ = reply.send(outcome);
    }
}

/// Puts a write that nodes answered differently on the list of divergences.
fn diverged(inner: &Arc<Inner>, node: &NodeId, sequence: u64, is_new: bool) {
    let (inner, node) = (inner.clone(), node.clone());
    inner.core().usage.divergences += u64::from(is_new);
    inner.handle.clone().spawn(async move {
        let Ok(found) = read::fetch(&inner, &[sequence]).await else { return };
        let Some(write) = found.get(&sequence) else { return };
        if is_new {
            tracing::warn!(sequence, method = %write.method, path = %common::mask_target(&write.target), %node,
                "nodes answered this write differently");
        }
        let args = [sequence.to_string().as_str(), write.method.as_str(), &write.target]
            .map(|arg| arg.as_bytes().to_vec());
        // Not under a claim: token and sequence 0 mean none, so this cannot lose a claim.
        let then = OnResult::Record { node, token: 0, sequence: 0 };
        inner.record(Op { kind: "diverged", args: args.to_vec(), then }, false);
    });
}

type Reply = tokio::sync::oneshot::Sender<Result<Appended, AppendError>>;

/// Caches a new write. The reply is sent later, once readers can see the write.
fn appended(
    inner: &Arc<Inner>,
    append: PendingAppend,
    code: &str,
    number: Option<u64>,
    fields: Fields<'_>,
    beside: (&Arc<[NodeId]>, &Unanswered),
) -> Option<(Reply, Result<Appended, AppendError>)> {
    let PendingAppend { write, size, reply } = append;
    if code == "new" {
        let (sequence, tracker) = remember(inner, write, size, number?, beside);
        return reply.map(|reply| (reply, Ok(Appended::New { sequence, tracker })));
    }
    let reply = reply?;
    let outcome = match (code, number) {
        ("known", Some(sequence)) => {
            let (open, last) =
                (fields.get(2).is_some_and(|f| f == "1"), fields.get(3).is_some_and(|f| f == "1"));
            let inner = inner.clone();
            inner.handle.clone().spawn(async move {
                let known = read::known(&inner, sequence, write.key, open, last).await;
                drop(reply.send(known.map_err(AppendError::Log)));
            });
            return None;
        }
        ("reused", Some(sequence)) => Ok(Appended::KeyReused { sequence: Sequence(sequence) }),
        (code, number) => {
            inner.core().usage.refused += 1;
            Err(match code {
                "no-nodes" => AppendError::NoNodes,
                "full" => {
                    let limit = inner.options.max_pending_bytes;
                    let pending_bytes = number.unwrap_or(limit);
                    // Code that frees space now must not rely on an older value.
                    inner.core().usage.pending_bytes = pending_bytes;
                    AppendError::Full { pending_bytes, limit }
                }
                "keys" => AppendError::TooManyKeys { limit: inner.options.max_keys },
                // Abandoned before the batch was resent, or its spooled body expired in Redis.
                "" | "no-body" => {
                    let what = "the write timed out and was not stored".to_owned();
                    AppendError::Log(LogError::Unavailable { log: inner.options.address(), what })
                }
                other => AppendError::Log(inner.unexpected_answer(other)),
            })
        }
    };
    Some((reply, outcome))
}

fn remember(
    inner: &Inner,
    write: NewWrite,
    size: u64,
    sequence: u64,
    (nodes, unanswered): (&Arc<[NodeId]>, &Unanswered),
) -> (Sequence, Arc<Tracker>) {
    let NewWrite { id, key, received_ms, method, target, headers, body } = write;
    let tracker = Arc::new(Tracker::new(nodes.clone()));
    let write = Write {
        sequence: Sequence(sequence),
        id,
        key,
        received_ms,
        method,
        target,
        headers,
        body,
        unanswered: unanswered.clone(),
        appended: Some(Instant::now()),
        tracker: Some(tracker.clone()),
    };
    let mut core = inner.core();
    core.usage.appends += 1;
    core.follow(sequence, &tracker);
    core.cache.put(Arc::new(write), true, size);
    (Sequence(sequence), tracker)
}
