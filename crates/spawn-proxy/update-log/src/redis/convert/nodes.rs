//! The nodes of format 1, and what they have done with each write.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use super::Attempt;
use super::decode::Packed;
use crate::engine::import::Subscription;
use crate::format::dead_letter::RetryCounts;
use crate::format::record::{CloneSource, Slot};
use crate::redis::options::StoreError;
use crate::{DeliveryState, Progress};

/// The fields of a hash.
pub(super) struct Fields(pub(super) HashMap<String, String>);

impl Fields {
    pub(super) fn get<T: std::str::FromStr>(&self, field: &str) -> Option<T> {
        self.0.get(field)?.parse().ok()
    }
}

/// One subscription, from `slot:SLOT`.
pub(super) struct OldNode {
    pub(super) subscription: Subscription,
    /// Its count of pending writes.
    pub(super) pending: u64,
    /// The fencing token of its last lease.
    pub(super) token: u64,
    /// It has finished all writes before this one.
    low: u64,
    /// The log's next sequence at each time when attempts may have gone unrecorded.
    interruptions: Vec<u64>,
    /// The writes that an unfinished sync has yet to make pending.
    pub(super) resyncing: Range<u64>,
    /// The dead letters that are being retried, by their field in `dead`.
    pub(super) retried: BTreeMap<String, RetryCounts>,
}

/// The subscribed nodes, then the removed ones. `writes` are those that the log holds.
pub(super) async fn load(attempt: &Attempt<'_>, writes: &Range<u64>) -> Result<Vec<OldNode>, StoreError> {
    let lists = [attempt.command("HVALS", "names"), attempt.command("SMEMBERS", "ended")];
    let slots: Vec<Vec<Slot>> = attempt.query_all(lists).await?;

    let mut nodes = Vec::new();
    for slot in slots.concat() {
        let reads = ["slot", "t", "q"].map(|kind| attempt.command("HGETALL", &format!("{kind}:{slot}")));
        let hashes: Vec<HashMap<String, Vec<u8>>> = attempt.query_all(reads).await?;
        let node = OldNode::new(slot, &hashes, writes);
        nodes.push(node.ok_or_else(|| attempt.damaged(format!("the state of node {slot} is invalid")))?);
    }
    Ok(nodes)
}

/// The subscriptions that the new log has. In it a name stands for one node at a time, so the history of a removed
/// node is left out if a sync or a rename has given its name the same writes.
pub(super) fn subscriptions(nodes: &[OldNode], first: u64) -> Vec<Subscription> {
    let mut kept: Vec<Subscription> = Vec::new();
    for candidate in nodes.iter().map(|node| &node.subscription) {
        let reaches_into_log = end_of(candidate) > candidate.since.max(first);
        if reaches_into_log && !kept.iter().any(|other| overlap(candidate, other)) {
            kept.push(candidate.clone());
        }
    }
    kept
}

/// The first write at which a subscription no longer has its name. A parked node keeps that.
fn end_of(subscription: &Subscription) -> u64 {
    subscription.until.filter(|_| subscription.is_removed).unwrap_or(u64::MAX)
}

/// Whether two subscriptions have the same name at the same time.
fn overlap(one: &Subscription, other: &Subscription) -> bool {
    one.name == other.name && other.since < end_of(one) && one.since < end_of(other)
}

impl OldNode {
    /// From the hashes `slot`, `t` and `q` of a slot: its state, its retried dead letters and its requests.
    fn new(slot: Slot, hashes: &[HashMap<String, Vec<u8>>], writes: &Range<u64>) -> Option<Self> {
        let [state, retried, requests] = hashes else { return None };
        let as_text =
            |(name, value): (&String, &Vec<u8>)| (name.clone(), String::from_utf8_lossy(value).into());
        let fields = Fields(state.iter().map(as_text).collect());

        // A proxy that still had the node's lease may have had attempts in flight.
        let is_held = fields.0.get("holder").is_some_and(|holder| !holder.is_empty());
        let recorded = fields.0.get("bumps").map_or("", String::as_str).split(',');
        let interruptions =
            recorded.filter_map(|next| next.parse().ok()).chain(is_held.then_some(writes.end));

        let mut subscription = subscription(slot, &fields)?;
        let mut resyncing = 0..0;
        for value in requests.values() {
            // A request that has not begun is dropped: its caller got no response.
            let request = Packed::new(value).ok()?;
            if subscription.until.is_none()
                && let Some(from) = request.get(1)
                && let Some(reached) = request.get(3)
            {
                resyncing = writes.start.max(from)..reached;
                subscription.since = subscription.since.min(resyncing.start).min(request.get(4)?);
            }
        }

        let retry = |value: &Vec<u8>| {
            let packed = Packed::new(value).ok()?;
            let field = packed.get(0)?;
            let attempts = packed.get::<u32>(1)? + u32::from(is_held);
            Some((field, RetryCounts { attempts, failures: packed.get(2)? }))
        };

        Some(Self {
            subscription,
            pending: fields.get("pending").unwrap_or_default(),
            token: fields.get("token").unwrap_or_default(),
            low: fields.get("low")?,
            interruptions: interruptions.collect(),
            resyncing,
            retried: retried.values().map(retry).collect::<Option<_>>()?,
        })
    }

    /// Its progress with a write, from the write's `cell`; `None` if the write is not for it. `is_sendable` is false
    /// for writes that were lost or refused.
    pub(super) fn progress(&self, sequence: u64, cell: Progress, is_sendable: bool) -> Option<Progress> {
        let Subscription { since, until, .. } = self.subscription;
        if sequence < since || until.is_some_and(|until| sequence >= until) {
            return None;
        }

        let mut progress = cell;
        if self.resyncing.contains(&sequence) && is_sendable {
            if cell.state == DeliveryState::Delivered && !cell.is_refused() {
                // What the node has accepted must not be rejected.
                progress.first_status = 0;
            }
            progress.state = DeliveryState::Pending;
            progress.failures = 0;
            progress.digest = 0;
        } else if cell.state != DeliveryState::Pending {
            return Some(cell);
        } else if sequence < self.low || until.is_some() || self.resyncing.contains(&sequence) {
            // Format 1 discarded a bounded number at a time, and would not have sent the rest either.
            progress.state = DeliveryState::Discarded;
        }

        // Each interruption after the write's append may hide one attempt, which the node may have applied.
        let unrecorded = self.interruptions.iter().filter(|next| **next > sequence).count() as u32;
        if unrecorded > 0 {
            progress.attempts += unrecorded;
            progress.first_status = 0;
        }
        Some(progress)
    }
}

fn subscription(slot: Slot, fields: &Fields) -> Option<Subscription> {
    let source = fields.get("source").zip(fields.get("source_at"));

    Some(Subscription {
        slot,
        name: fields.get("name")?,
        since: fields.get("since")?,
        until: fields.get("until").or_else(|| fields.get("parked")),
        is_removed: fields.get::<u64>("until").is_some(),
        source: source.map(|(slot, begun_ms)| CloneSource { slot, begun_ms }),
    })
}
