//! Retries, overtakes and drops dead letters.
//!
//! A dead letter stays in its own file until it is delivered, even if its segment is gone. The state of its retry is
//! in that file too, not in the log's records. **Each change reaches the file first, and memory afterwards.**

use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

use super::core::{Core, clip};
use super::dead_letters::{self, Removal, RetriedDeadLetter, StoredDeadLetter};
use super::shared::{Shared, disk_error};
use crate::format::dead_letter::RetryCounts;
use crate::format::record::{DeliveryKey, Slot};
use crate::{DeliveryState, FailedAttempt, LogError, Progress, RetryResult};

/// Interval for checking whether a dead letter is written.
const DEAD_LETTER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Replaces the file of a dead letter, then updates the state in memory. False when there is no such dead letter.
fn rewrite(
    shared: &Shared,
    key @ (slot, sequence): DeliveryKey,
    change_file: impl FnOnce(&mut StoredDeadLetter),
    change_memory: impl FnOnce(&mut Core, &StoredDeadLetter),
) -> Result<bool, LogError> {
    // Checked under this lock, so that the new file cannot bring back a dead letter that was just dropped.
    let _files_locked = shared.lock_dead_letter_files();
    if !shared.core().dead_letters.contains_key(&key) {
        return Ok(false);
    }

    let disk = &*shared.disk;
    let mut stored = dead_letters::read(disk, slot, sequence).map_err(dead_letters::log_error)?;
    change_file(&mut stored);
    dead_letters::write(disk, slot, &stored.letter, &stored.write, stored.state.retrying)
        .map_err(|error| disk_error(disk, "write", &dead_letters::name(slot, sequence), error))?;

    change_memory(&mut shared.core(), &stored);
    Ok(true)
}

/// See [`UpdateLog::retry_dead_letter`](crate::UpdateLog::retry_dead_letter).
pub(crate) async fn retry(
    shared: Arc<Shared>,
    node: NodeId,
    sequence: u64,
    reorder: bool,
) -> Result<RetryResult, LogError> {
    let key = {
        let core = shared.core();
        if core.state.held_from(core.slot_of(&node)?).is_some() {
            return Err(LogError::Copied(node));
        }

        let Some(slot) = core.dead_letter_slot(&node, sequence) else { return Ok(RetryResult::Unknown) };
        let key = (slot, sequence);
        if core.retried.contains_key(&key) {
            return Ok(RetryResult::Back);
        }
        if !reorder && let Some(by) = core.dead_letters.get(&key).and_then(|letter| letter.overtaken) {
            return Ok(RetryResult::Overtaken(by));
        }
        key
    };

    threads::blocking(move || begin_retry(&shared, key)).await
}

fn begin_retry(shared: &Shared, key: DeliveryKey) -> Result<RetryResult, LogError> {
    // Attempt numbers continue, while the limit of failures applies anew.
    let counts = |stored: &StoredDeadLetter| RetryCounts { attempts: stored.letter.attempts, failures: 0 };

    let exists = rewrite(
        shared,
        key,
        |stored| stored.state.retrying = Some(counts(stored)),
        |core, stored| {
            core.retried.insert(key, RetriedDeadLetter::new(stored, counts(stored)));
        },
    )?;
    Ok(if exists { RetryResult::Back } else { RetryResult::Unknown })
}

/// Records a failed retry of a dead letter. Durable when it resolves.
pub(crate) async fn failed(
    shared: Arc<Shared>,
    node: NodeId,
    key @ (_, sequence): DeliveryKey,
    failure: FailedAttempt,
) -> Result<(), LogError> {
    let FailedAttempt { attempt: attempts, failures, status, error, .. } = failure;
    let error = clip(error);

    let change_file = move |stored: &mut StoredDeadLetter| {
        // The retry may have been cancelled during the attempt.
        stored.state.retrying = stored.state.retrying.map(|_| RetryCounts { attempts, failures });
        stored.letter.attempts = attempts;
        stored.letter.status = status;
        stored.letter.error = error;
    };
    let change_memory = move |core: &mut Core, stored: &StoredDeadLetter| {
        if let Some(retried) = core.retried.get_mut(&key) {
            retried.progress =
                Progress { state: DeliveryState::Pending, attempts, failures, status, ..retried.progress };
        }
        core.dead_letters.insert(key, stored.letter.clone());
    };

    threads::blocking(move || {
        let rewritten = rewrite(&shared, key, change_file, change_memory);
        // The attempt is over even if its failure could not be recorded.
        shared.core().end_attempt(&node, sequence);
        rewritten.map(drop)
    })
    .await
}

/// Cancels the dead-letter retries of a node that is removed, or whose queue is discarded or rewound.
pub(crate) fn end_dead_letter_retries(shared: &Shared, node: &NodeId) -> Result<(), LogError> {
    let retried = shared.core().retried_of(node);
    retried.into_iter().try_for_each(|(key, _)| end_retry(shared, key))
}

fn end_retry(shared: &Shared, key: DeliveryKey) -> Result<(), LogError> {
    let change_memory = |core: &mut Core, _: &StoredDeadLetter| {
        core.retried.remove(&key);
    };
    rewrite(shared, key, |stored| stored.state.retrying = None, change_memory).map(drop)
}

/// Before the node in `slot` is renamed: counts one more attempt for each retried dead letter, since one may be in
/// flight to the old name. Those of earlier subscriptions stay with the old name and are no longer retried.
pub(crate) fn prepare_rename(shared: &Shared, node: &NodeId, slot: Slot) -> Result<(), LogError> {
    let retried = shared.core().retried_of(node);

    for (key @ (owner, _), RetriedDeadLetter { progress, .. }) in retried {
        if owner != slot {
            end_retry(shared, key)?;
            continue;
        }

        let counts = RetryCounts { attempts: progress.attempts + 1, failures: progress.failures };
        let change_memory = |core: &mut Core, _: &StoredDeadLetter| {
            if let Some(retried) = core.retried.get_mut(&key) {
                retried.progress.attempts = counts.attempts;
            }
        };
        rewrite(shared, key, |stored| stored.state.retrying = Some(counts), change_memory)?;
    }
    Ok(())
}

/// Writes a node's new address into its dead letters, which go by that once the log has forgotten their slot.
pub(crate) fn readdress(shared: &Shared, letters: &[DeliveryKey], new: &NodeId) -> Result<(), LogError> {
    for &key in letters {
        let change_memory = |core: &mut Core, _: &StoredDeadLetter| {
            if let Some(letter) = core.dead_letters.get_mut(&key) {
                letter.node = new.clone();
            }
        };
        rewrite(shared, key, |stored| stored.letter.node = new.clone(), change_memory)?;
    }
    Ok(())
}

/// Waits until all dead letters of a node are on disk.
pub(crate) async fn wait_for_dead_letters(shared: &Shared, node: &NodeId) {
    while shared.core().has_unwritten_dead_letter(node) {
        tokio::time::sleep(DEAD_LETTER_POLL_INTERVAL).await;
    }
}

/// See [`UpdateLog::overtake_dead_letters`](crate::UpdateLog::overtake_dead_letters).
pub(crate) async fn overtake(
    shared: Arc<Shared>,
    node: NodeId,
    sequences: Vec<u64>,
    by: Sequence,
) -> Result<(), LogError> {
    wait_for_dead_letters(&shared, &node).await;

    threads::blocking(move || {
        for sequence in sequences {
            let key = not_yet_overtaken(&shared.core(), &node, sequence);
            if let Some(key) = key {
                set_overtaken(&shared, key, by)?;
            }
        }
        Ok(())
    })
    .await
}

/// A node's dead letter, unless it has been overtaken. Only the first write to overtake it is recorded.
fn not_yet_overtaken(core: &Core, node: &NodeId, sequence: u64) -> Option<DeliveryKey> {
    let key = (core.dead_letter_slot(node, sequence)?, sequence);
    core.dead_letters.get(&key)?.overtaken.is_none().then_some(key)
}

/// Before a node whose queue starts at `since` is renamed to `name`: marks that name's earlier dead letters
/// as overtaken, because the node's data may include later writes.
pub(crate) fn overtake_earlier(shared: &Shared, name: &NodeId, since: u64) -> Result<(), LogError> {
    let earlier = shared
        .core()
        .dead_letters_of(name, |(_, sequence), letter| sequence < since && letter.overtaken.is_none());
    earlier.into_iter().try_for_each(|key| set_overtaken(shared, key, Sequence(since)))
}

fn set_overtaken(shared: &Shared, key: DeliveryKey, by: Sequence) -> Result<(), LogError> {
    let change_memory = |core: &mut Core, _: &StoredDeadLetter| {
        if let Some(letter) = core.dead_letters.get_mut(&key) {
            letter.overtaken = Some(by);
        }
    };
    rewrite(shared, key, |stored| stored.letter.overtaken = Some(by), change_memory).map(drop)
}

/// Drops the dead letters from sequence `from` on that `name` had under slots other than `new_slot`. Call it
/// before recording that the name refers to `new_slot`, so that a kill in between leaves none behind.
pub(crate) fn drop_earlier_dead_letters(
    shared: &Shared,
    name: &NodeId,
    new_slot: Slot,
    from: u64,
) -> Result<(), LogError> {
    let earlier =
        shared.core().dead_letters_of(name, |(slot, sequence), _| slot != new_slot && sequence >= from);
    if !earlier.is_empty() {
        drop_dead_letters(shared, &earlier)?;
    }
    Ok(())
}

/// Deletes dead letters; false if there are none. Deleted ones are unlisted even if others cannot be removed.
pub(crate) fn drop_dead_letters(shared: &Shared, letters: &[DeliveryKey]) -> Result<bool, LogError> {
    let _files_locked = shared.lock_dead_letter_files();
    let Removal { removed, result } = dead_letters::remove(&*shared.disk, letters);

    let mut core = shared.core();
    let mut any_existed = false;
    for key in &removed {
        core.retried.remove(key);
        // If its retry has just failed, it would otherwise be written again.
        core.pending_dead_letters.remove(key);
        any_existed |= core.dead_letters.remove(key).is_some();
    }

    result.map_err(|error| disk_error(&*shared.disk, "remove files from", dead_letters::FOLDER, error))?;
    Ok(any_existed)
}
