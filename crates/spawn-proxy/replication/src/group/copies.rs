//! Keeps each node's [lineage](crate::lineage) in step with clones and comparisons.

use smallvec::SmallVec;

use super::Step;
use crate::lineage::{CloneMark, Lineage};

impl Step<'_> {
    /// The node has become the source of a clone, whose target will get its record.
    pub(super) fn note_clone_of(&mut self, source: usize) {
        let replica = &mut self.group.replicas[source];
        let clone = CloneMark { time_ms: self.now.as_millis() as u64, last_write: replica.observed.last };
        replica.record.lineage.note_clone(clone);
    }

    /// The node may be a copy of any other, so it counts as one of each.
    pub(super) fn note_unknown_copy(&mut self, node: usize) {
        for other in self.group.nodes().filter(|other| *other != node) {
            // The times only have to differ from pair to pair.
            let pair = node * self.group.replicas.len() + other;
            let time_ms = self.now.as_millis() as u64 + pair as u64;
            let clone = CloneMark { time_ms, last_write: self.ledger.tail() - 1 };

            self.group.replicas[node].record.lineage.note_clone(clone);
            self.group.replicas[other].record.lineage.note_clone(clone);
        }
    }

    /// Release 0.5.0 stored only that a node may be a copy. A node that is alone in the list waits for another.
    pub(super) fn adopt_copies_without_lineage(&mut self) {
        let lacks_lineage = |node: &usize| self.group.replicas[*node].record.lacks_lineage;
        let copies: Vec<usize> = self.group.nodes().filter(lacks_lineage).collect();

        for node in copies {
            self.note_unknown_copy(node);
            let record = &mut self.group.replicas[node].record;
            record.lacks_lineage = record.lineage.is_empty();
        }
    }

    /// These nodes have agreed, so each takes note of the clones among them.
    pub(super) fn note_agreement(&mut self, nodes: &[usize], note: fn(&mut Lineage, CloneMark)) {
        let replicas = &mut self.group.replicas;
        let lineages: SmallVec<&Lineage, 4> =
            nodes.iter().map(|node| &replicas[*node].record.lineage).collect();
        let clones = Lineage::clones_among(&lineages);
        drop(lineages);

        for clone in clones {
            nodes.iter().for_each(|node| note(&mut replicas[*node].record.lineage, clone));
        }
    }
}
