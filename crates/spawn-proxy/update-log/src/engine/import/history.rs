//! Makes up the records whose replay leads to a given state. Pure.

use super::{ImportedDelivery, Subscription};
use crate::engine::state::MAX_UNSYNCED_RECORDS;
use crate::format::record::{CloneTarget, ParkedNode, Record, Slot, Snapshot, SubscribedNode};
use crate::{Evidence, Progress};

/// The subscriptions as they were before the `first` write.
pub(super) fn first_snapshot(first: u64, next_slot: Slot, subscriptions: &[Subscription]) -> Snapshot {
    let mut nodes = Vec::new();
    let mut parked = Vec::new();
    let mut clones = Vec::new();

    for subscription in subscriptions.iter().filter(|subscription| subscription.since < first) {
        let Subscription { slot, since, until, source, .. } = *subscription;
        nodes.push(SubscribedNode { slot, name: subscription.name.to_string(), since });
        if let Some(until) = until.filter(|until| *until < first) {
            parked.push(ParkedNode { slot, until });
        }
        if let Some(source) = source {
            clones.push(CloneTarget { slot, source });
        }
    }

    Snapshot { next: first, next_slot, trim: 0, previous: None, nodes, parked, clones }
}

/// The changes of subscriptions that come just before the write `next`.
pub(super) fn of_subscriptions(subscriptions: &[Subscription], next: u64) -> Vec<Record> {
    let ending = || subscriptions.iter().filter(|subscription| subscription.until == Some(next));
    let mut records = Vec::new();

    // Removals first, so that a name is free before it is used again.
    for removed in ending().filter(|subscription| subscription.is_removed) {
        records.push(Record::Unsubscribe { slot: removed.slot });
    }
    for new in subscriptions.iter().filter(|subscription| subscription.since == next) {
        records.push(Record::Subscribe { slot: new.slot, name: new.name.to_string() });
        if let Some(source) = new.source {
            records.push(Record::Clone { slot: new.slot, from: Some(source.slot), at_ms: source.begun_ms });
        }
    }
    // Parking last, since a node may have been parked before its first write.
    for parked in ending().filter(|subscription| !subscription.is_removed) {
        records.push(Record::Park { slot: parked.slot });
    }
    records
}

/// The records of a write that a node has finished.
pub(super) fn of_finished(sequence: u64, delivery: ImportedDelivery) -> Vec<Record> {
    let ImportedDelivery { slot, progress, error } = delivery;
    let Progress { state, attempts, first_status, status, digest, .. } = progress;

    let mut records = Vec::new();
    if attempts > 1 && first_status != 0 {
        records.push(first_failure(slot, sequence, progress));
    }
    records.push(Record::Finished { slot, sequence, state, attempts, status, digest, error });
    records
}

/// The records of a write that is pending, at this position of the node's queue, counted from 1.
pub(super) fn of_pending(sequence: u64, delivery: ImportedDelivery, position: u64) -> Vec<Record> {
    let ImportedDelivery { slot, progress, error } = delivery;
    let Progress { attempts, failures, status, .. } = progress;
    if attempts == 0 {
        return Vec::new();
    }

    // A second record of attempt 1 would overwrite the first status.
    let last_attempt = if attempts > 1 { attempts } else { 0 };
    let mut records = vec![
        first_failure(slot, sequence, progress),
        Record::Failed { slot, sequence, attempts: last_attempt, failures, status, error },
    ];

    // A failure without a status puts the write in doubt. As after a power cut, that holds only for the front of
    // the queue, which may have been in flight.
    if position > MAX_UNSYNCED_RECORDS as u64 {
        records.push(Record::Evidence { slot, sequence, evidence: Evidence::default() });
    }
    records
}

/// Only a record of attempt 1 sets the first status.
fn first_failure(slot: Slot, sequence: u64, progress: Progress) -> Record {
    Record::Failed {
        slot,
        sequence,
        attempts: 1,
        failures: progress.failures,
        status: progress.first_status,
        error: String::new(),
    }
}
