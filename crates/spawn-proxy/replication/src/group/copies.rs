//! Keeps each node's [lineage](crate::lineage) in step with clones and comparisons.

use super::Step;
use crate::lineage::{CloneMark, Lineage};

impl Step<'_> {
    /// The node has become the source of a clone, whose target will get its record.
    pub(super) fn note_clone_of(&mut self, source: usize) {
        let replica = &mut self.group.replicas[source];
        let clone = CloneMark { time_ms: self.now.as_millis() as u64, last_write: replica.observed.last };
        replica.record.lineage.note_clone(clone);
    }

    /// An operator vouches for a node that differed, and may have copied any node in sync to it.
    pub(super) fn note_copy_by_hand(&mut self) {
        let clone = CloneMark { time_ms: self.now.as_millis() as u64, last_write: self.ledger.tail() - 1 };
        for replica in self.group.replicas.iter_mut().filter(|replica| !replica.is_out_of_sync()) {
            replica.record.lineage.note_clone(clone);
        }
    }

    /// Release 0.5.0 stored only that a node may be a copy. It now counts as one of each other node.
    pub(super) fn adopt_unknown_lineage(&mut self, node: usize) {
        let joined_ms = std::mem::take(&mut self.group.replicas[node].record.joined_ms);
        if joined_ms == 0 {
            return;
        }

        for other in self.group.nodes().filter(|other| *other != node) {
            // The times only have to differ from pair to pair.
            let pair = node * self.group.replicas.len() + other;
            let clone = CloneMark { time_ms: joined_ms + pair as u64, last_write: self.ledger.tail() - 1 };
            self.group.replicas[node].record.lineage.note_clone(clone);
            self.group.replicas[other].record.lineage.note_clone(clone);
        }
    }

    /// These nodes have agreed, so each takes note of the others' clones.
    pub(super) fn share_lineages(&mut self, nodes: &[usize], note: fn(&mut Lineage, &Lineage)) {
        let replicas = &mut self.group.replicas;
        for &node in nodes {
            let mut own = std::mem::take(&mut replicas[node].record.lineage);
            for &other in nodes {
                note(&mut own, &replicas[other].record.lineage);
            }
            replicas[node].record.lineage = own;
        }
    }
}
