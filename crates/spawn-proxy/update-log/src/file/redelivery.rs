//! Dead-letter retries. A dead letter stays in its own file until it is delivered, even if its segment is
//! gone.

use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

use super::core::Core;
use super::dead_letters::{self, RetriedDeadLetter, StoredDeadLetter};
use super::shared::{Shared, disk_error};
use crate::format::record::{DeliveryKey, Slot};
use crate::{DeadLetter, DeliveryState, FailedAttempt, LogError, NodeQueue, Progress, RetryResult};

/// Interval for checking whether a dead letter is written.
const DEAD_LETTER_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Core {
    /// The current name of a dead letter's node, or its last name if it was removed.
    pub(crate) fn dead_letter_node<'a>(&'a self, slot: Slot, letter: &'a DeadLetter) -> &'a NodeId {
        self.state.node(slot).map_or(&letter.node, |node| &node.name)
    }

    /// The dead letters of a name that pass `filter`, including those from its earlier subscriptions.
    pub(crate) fn dead_letters_of(
        &self,
        node: &NodeId,
        filter: impl Fn(DeliveryKey, &DeadLetter) -> bool,
    ) -> Vec<DeliveryKey> {
        let matching = self
            .dead_letters
            .iter()
            .filter(|(key, letter)| filter(**key, letter) && self.dead_letter_node(key.0, letter) == node);
        matching.map(|(key, _)| *key).collect()
    }

    /// The slot of a node's dead letter, whether or not it is being retried.
    pub(crate) fn dead_letter_slot(&self, node: &NodeId, sequence: u64) -> Option<Slot> {
        let mut letters = self.dead_letters.iter().filter(|((_, dead), _)| *dead == sequence);
        letters
            .find(|((slot, _), letter)| self.dead_letter_node(*slot, letter) == node)
            .map(|((slot, _), _)| *slot)
    }

    /// The slot of a node's dead letter that is being retried.
    pub(crate) fn retried_slot(&self, node: &NodeId, sequence: u64) -> Option<Slot> {
        let mut tried = self.retried.keys().filter(|(_, retried)| *retried == sequence);
        let own = |key: &&DeliveryKey| {
            self.dead_letters.get(*key).is_some_and(|dead| self.dead_letter_node(key.0, dead) == node)
        };
        tried.find(own).map(|(slot, _)| *slot)
    }

    /// Whether a node has a dead letter that is not yet written to disk.
    pub(crate) fn has_unwritten_dead_letter(&self, node: &NodeId) -> bool {
        let own = self.state.slot(node);
        let of_node = |(slot, sequence): &DeliveryKey| {
            own == Some(*slot) || self.retried_slot(node, *sequence) == Some(*slot)
        };
        self.pending_dead_letters.keys().any(of_node)
    }

    /// A node's dead letters that are being retried, by sequence.
    pub(crate) fn retried_of(&self, node: &NodeId) -> Vec<(u64, Slot, RetriedDeadLetter)> {
        let own = |(slot, sequence): &DeliveryKey| {
            self.dead_letters
                .get(&(*slot, *sequence))
                .is_some_and(|letter| self.dead_letter_node(*slot, letter) == node)
        };
        let found = self.retried.iter().filter(|(key, _)| own(key));
        let mut found: Vec<_> =
            found.map(|((slot, sequence), retried)| (*sequence, *slot, *retried)).collect();
        found.sort_unstable_by_key(|(sequence, ..)| *sequence);
        found
    }

    /// A node's queue, including dead letters that are being retried.
    pub(crate) fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        let mut queue = self.state.queue(self.state.slot(node)?)?;
        if !self.retried.is_empty() {
            for (_, _, retried) in self.retried_of(node) {
                queue.pending += 1;
                queue.bytes += retried.bytes;
                queue.deletes += u64::from(retried.delete);
                queue.oldest_ms =
                    Some(queue.oldest_ms.map_or(retried.received_ms, |ms| ms.min(retried.received_ms)));
            }
        }
        Some(queue)
    }

    /// A write's progress on a node, taking a dead-letter retry into account.
    pub(crate) fn progress(&self, slot: Slot, sequence: u64) -> Option<Progress> {
        match self.retried.get(&(slot, sequence)) {
            Some(retried) => Some(retried.progress),
            None => self.state.progress(slot, sequence),
        }
    }

    /// Forgets a dead letter that the node has now accepted. The writer removes its file later.
    pub(crate) fn dead_letter_delivered(&mut self, node: &NodeId, sequence: u64) -> Option<Slot> {
        let own = self.state.slot(node).filter(|slot| self.dead_letters.contains_key(&(*slot, sequence)));
        let slot = own.or_else(|| self.retried_slot(node, sequence))?;
        self.retried.remove(&(slot, sequence));
        self.dead_letters.remove(&(slot, sequence));
        self.obsolete_dead_letters.push((slot, sequence));
        Some(slot)
    }
}

/// Rewrites a dead letter after `change`, then updates the state in memory. False when there is none.
fn rewrite(
    shared: &Shared,
    (slot, sequence): DeliveryKey,
    change: impl FnOnce(&mut StoredDeadLetter),
    apply: impl FnOnce(&mut Core, &StoredDeadLetter),
) -> Result<bool, LogError> {
    let _files_locked = shared.lock_dead_letter_files();
    if !shared.core().dead_letters.contains_key(&(slot, sequence)) {
        return Ok(false);
    }
    let mut stored = dead_letters::read(&*shared.disk, slot, sequence).map_err(dead_letters::log_error)?;
    change(&mut stored);
    dead_letters::write(&*shared.disk, slot, &stored.letter, &stored.write, stored.state.retrying)
        .map_err(|error| disk_error(&*shared.disk, "write", &dead_letters::name(slot, sequence), error))?;
    apply(&mut shared.core(), &stored);
    Ok(true)
}

/// See [`FileLog::retry_dead_letter`](crate::FileLog::retry_dead_letter).
pub(crate) async fn retry(
    shared: Arc<Shared>,
    node: NodeId,
    sequence: u64,
    reorder: bool,
) -> Result<RetryResult, LogError> {
    let slot = {
        let core = shared.core();
        match core.state.slot(&node) {
            None => return Err(LogError::Node(node)),
            Some(slot) if core.state.held_from(slot).is_some() => return Err(LogError::Copied(node)),
            Some(_) => {}
        }
        let Some(slot) = core.dead_letter_slot(&node, sequence) else { return Ok(RetryResult::Unknown) };
        if core.retried.contains_key(&(slot, sequence)) {
            return Ok(RetryResult::Back);
        }
        let overtaken = core.dead_letters.get(&(slot, sequence)).and_then(|letter| letter.overtaken);
        if let Some(by) = overtaken.filter(|_| !reorder) {
            return Ok(RetryResult::Overtaken(by));
        }
        slot
    };
    threads::blocking(move || {
        let back = rewrite(
            &shared,
            (slot, sequence),
            |stored| stored.state.retrying = Some((stored.letter.attempts, 0)),
            |core, stored| {
                core.retried
                    .insert((slot, sequence), RetriedDeadLetter::new(stored, stored.letter.attempts, 0));
            },
        )?;
        Ok(if back { RetryResult::Back } else { RetryResult::Unknown })
    })
    .await
}

/// Waits until all dead letters of a node are on disk.
pub(crate) async fn wait_for_dead_letters(shared: &Shared, node: &NodeId) {
    while shared.core().has_unwritten_dead_letter(node) {
        tokio::time::sleep(DEAD_LETTER_POLL_INTERVAL).await;
    }
}

/// See [`FileLog::overtake_dead_letters`](crate::FileLog::overtake_dead_letters).
pub(crate) async fn overtake(
    shared: Arc<Shared>,
    node: NodeId,
    letters: Vec<u64>,
    by: Sequence,
) -> Result<(), LogError> {
    wait_for_dead_letters(&shared, &node).await;
    threads::blocking(move || {
        for sequence in letters {
            let slot = {
                let core = shared.core();
                let fresh = |slot: &Slot| {
                    core.dead_letters.get(&(*slot, sequence)).is_some_and(|dead| dead.overtaken.is_none())
                };
                core.dead_letter_slot(&node, sequence).filter(fresh)
            };
            let Some(slot) = slot else { continue };
            set_overtaken(&shared, (slot, sequence), by)?;
        }
        Ok(())
    })
    .await
}

fn set_overtaken(shared: &Shared, key: DeliveryKey, by: Sequence) -> Result<(), LogError> {
    rewrite(
        shared,
        key,
        |stored| stored.letter.overtaken = Some(by),
        |core, _| {
            if let Some(letter) = core.dead_letters.get_mut(&key) {
                letter.overtaken = Some(by);
            }
        },
    )
    .map(drop)
}

/// Before a node whose queue starts at `since` is renamed to `name`: marks that name's earlier dead letters
/// as overtaken, because the node's data may include later writes.
pub(crate) fn overtake_earlier(shared: &Shared, name: &NodeId, since: u64) -> Result<(), LogError> {
    let earlier: Vec<DeliveryKey> = {
        let core = shared.core();
        let fresh = core.dead_letters.iter().filter(|((slot, at), letter)| {
            *at < since && letter.overtaken.is_none() && core.dead_letter_node(*slot, letter) == name
        });
        fresh.map(|(key, _)| *key).collect()
    };
    earlier.into_iter().try_for_each(|key| set_overtaken(shared, key, Sequence(since)))
}

/// Records a failed retry of a dead letter. Durable when it resolves.
pub(crate) async fn failed(
    shared: Arc<Shared>,
    node: NodeId,
    (slot, sequence): DeliveryKey,
    failure: FailedAttempt,
) -> Result<(), LogError> {
    let FailedAttempt { attempt, failures, status, error, .. } = failure;
    let error = super::core::clip(error);
    threads::blocking(move || {
        let done = rewrite(
            &shared,
            (slot, sequence),
            |stored| {
                stored.state.retrying = stored.state.retrying.map(|_| (attempt, failures));
                (stored.letter.attempts, stored.letter.status, stored.letter.error) =
                    (attempt, status, error);
            },
            |core, stored| {
                if let Some(retried) = core.retried.get_mut(&(slot, sequence)) {
                    let progress = Progress { attempts: attempt, failures, status, ..retried.progress };
                    retried.progress = Progress { state: DeliveryState::Pending, ..progress };
                }
                core.dead_letters.insert((slot, sequence), stored.letter.clone());
            },
        );
        shared.core().end_attempt(&node, sequence);
        done.map(drop)
    })
    .await
}

/// Before a rename: counts one more attempt for each retried dead letter, since one may be in flight to the
/// old name. Those of earlier subscriptions stay with the old name and are no longer retried.
pub(crate) fn prepare_rename(shared: &Shared, node: &NodeId, slot: Slot) -> Result<(), LogError> {
    let retried = shared.core().retried_of(node);
    for (sequence, owner, RetriedDeadLetter { progress, .. }) in retried {
        let key = (owner, sequence);
        let attempts = progress.attempts + 1;
        let retrying = (owner == slot).then_some((attempts, progress.failures));
        rewrite(
            shared,
            key,
            |stored| stored.state.retrying = retrying,
            |core, _| {
                if retrying.is_none() {
                    core.retried.remove(&key);
                } else if let Some(retried) = core.retried.get_mut(&key) {
                    retried.progress.attempts = attempts;
                }
            },
        )?;
    }
    Ok(())
}

/// Deletes dead letters; false if there are none. Deleted ones are unlisted even if others cannot be removed.
pub(crate) fn drop_dead_letters(shared: &Shared, letters: &[DeliveryKey]) -> Result<bool, LogError> {
    let _files_locked = shared.lock_dead_letter_files();
    let (gone, removed) = dead_letters::remove(&*shared.disk, letters);
    let (mut core, mut found) = (shared.core(), false);
    for letter in &gone {
        core.retried.remove(letter);
        // If its retry has just failed, it would otherwise be written again.
        core.pending_dead_letters.remove(letter);
        found |= core.dead_letters.remove(letter).is_some();
    }
    removed
        .map(|()| found)
        .map_err(|error| disk_error(&*shared.disk, "remove files from", dead_letters::FOLDER, error))
}

/// Cancels the dead-letter retries of a node that is removed or whose queue is discarded; returns how many.
pub(crate) fn end_dead_letter_retries(shared: &Shared, node: &NodeId) -> Result<u64, LogError> {
    let retried = shared.core().retried_of(node);
    for (sequence, slot, _) in &retried {
        let key = (*slot, *sequence);
        rewrite(
            shared,
            key,
            |stored| stored.state.retrying = None,
            |core, _| {
                core.retried.remove(&key);
            },
        )?;
    }
    Ok(retried.len() as u64)
}
