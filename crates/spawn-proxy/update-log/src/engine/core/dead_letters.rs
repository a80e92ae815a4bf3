//! Finds a node's dead letters, and counts those that are being retried as part of its queue.
//!
//! Dead letters are stored by slot, but belong to a name. A node that returns without resuming its queue gets a new
//! slot, and keeps the dead letters of its earlier ones. So every search in here goes by [`Core::dead_letter_node`].

use common::node::NodeId;

use super::Core;
use crate::engine::dead_letters::RetriedDeadLetter;
use crate::format::record::{DeliveryKey, Slot};
use crate::{DeadLetter, NodeQueue, Progress};

impl Core {
    /// The current name of a dead letter's node, or its last name if it was removed.
    pub(crate) fn dead_letter_node<'a>(&'a self, slot: Slot, letter: &'a DeadLetter) -> &'a NodeId {
        self.state.node(slot).map_or(&letter.node, |node| &node.name)
    }

    fn is_dead_letter_of(&self, node: &NodeId, key @ (slot, _): DeliveryKey) -> bool {
        self.dead_letters.get(&key).is_some_and(|letter| self.dead_letter_node(slot, letter) == node)
    }

    /// The dead letters of a node that pass `filter`.
    pub(crate) fn dead_letters_of(
        &self,
        node: &NodeId,
        filter: impl Fn(DeliveryKey, &DeadLetter) -> bool,
    ) -> Vec<DeliveryKey> {
        let matching = self.dead_letters.iter().filter(|&(&key @ (slot, _), letter)| {
            filter(key, letter) && self.dead_letter_node(slot, letter) == node
        });
        matching.map(|(key, _)| *key).collect()
    }

    /// The slot of a node's dead letter, whether or not it is being retried.
    pub(crate) fn dead_letter_slot(&self, node: &NodeId, sequence: u64) -> Option<Slot> {
        self.find_slot(self.dead_letters.keys(), node, sequence)
    }

    /// The slot of a node's dead letter that is being retried.
    pub(crate) fn retried_slot(&self, node: &NodeId, sequence: u64) -> Option<Slot> {
        self.find_slot(self.retried.keys(), node, sequence)
    }

    fn find_slot<'a>(
        &self,
        keys: impl Iterator<Item = &'a DeliveryKey>,
        node: &NodeId,
        sequence: u64,
    ) -> Option<Slot> {
        let mut of_write = keys.filter(|(_, candidate)| *candidate == sequence);
        of_write.find(|key| self.is_dead_letter_of(node, **key)).map(|(slot, _)| *slot)
    }

    /// Whether a node has a dead letter that is not yet written to disk.
    pub(crate) fn has_unwritten_dead_letter(&self, node: &NodeId) -> bool {
        let own_slot = self.state.slot(node);
        self.pending_dead_letters.keys().any(|&(slot, sequence)| {
            own_slot == Some(slot) || self.retried_slot(node, sequence) == Some(slot)
        })
    }

    /// A node's dead letters that are being retried, by sequence.
    pub(crate) fn retried_of(&self, node: &NodeId) -> Vec<(DeliveryKey, RetriedDeadLetter)> {
        let own = self.retried.iter().filter(|(key, _)| self.is_dead_letter_of(node, **key));
        let mut retried: Vec<_> = own.map(|(key, retried)| (*key, *retried)).collect();
        retried.sort_unstable_by_key(|((_, sequence), _)| *sequence);
        retried
    }

    /// A node's queue, including dead letters that are being retried.
    pub(crate) fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        let mut queue = self.state.queue(self.state.slot(node)?)?;
        if self.retried.is_empty() {
            return Some(queue);
        }

        for (_, RetriedDeadLetter { bytes, delete, received_ms, .. }) in self.retried_of(node) {
            queue.pending += 1;
            queue.bytes += bytes;
            queue.deletes += u64::from(delete);
            queue.oldest_ms = Some(queue.oldest_ms.map_or(received_ms, |oldest| oldest.min(received_ms)));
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

    /// Forgets a dead letter that the node has now accepted, and returns its slot. The writer removes its file later.
    pub(super) fn dead_letter_delivered(&mut self, node: &NodeId, sequence: u64) -> Option<Slot> {
        let own_slot =
            self.state.slot(node).filter(|slot| self.dead_letters.contains_key(&(*slot, sequence)));
        let slot = own_slot.or_else(|| self.retried_slot(node, sequence))?;

        let key = (slot, sequence);
        self.retried.remove(&key);
        self.dead_letters.remove(&key);
        self.obsolete_dead_letters.push(key);
        Some(slot)
    }
}
