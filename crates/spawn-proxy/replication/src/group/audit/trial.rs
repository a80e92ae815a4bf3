//! Finds out whether a GET uses a resource up, before all nodes are asked for it (invariant 2).
//!
//! One node after the other is asked twice, until one has the resource. Those that serve nobody come first. The copy that
//! clients depend on is spared, so a download that works once costs at most one other node.

use super::{Audit, Part};
use crate::finding::{Finding, Reason};
use crate::group::Step;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::row::{Cell, Row};

impl Step<'_> {
    pub(super) fn begin_trial(&mut self, audit: &mut Audit) {
        audit.tasters = audit.participants().collect();
        audit.tasters.sort_by_key(|node| std::cmp::Reverse(self.value_to_clients(*node)));
        self.begin_next_round(audit);
    }

    /// The last of the tasters has responded, or has left the audit.
    pub(super) fn continue_trial(&mut self, audit: &mut Audit) {
        let Some(taster) = audit.tasters.pop() else { return };
        if audit.parts[taster] != Part::Absent {
            audit.parts[taster] = Part::Due;
        }

        for index in std::mem::take(&mut audit.asked) {
            let row = &mut audit.rows[index];
            let Some(seen) = row.cells[taster].found() else { continue };

            if seen.is_used_up {
                self.used_up(taster, row);
                audit.rows.retain(|row| !row.probe.needs_trial());
                break;
            }
            row.probe.is_harmless = true;
            self.group.sample.note_harmless(&row.probe);
        }
        self.begin_next_round(audit);
    }

    /// Goes on with the next taster that has something to try, or else with the first round for all nodes.
    fn begin_next_round(&mut self, audit: &mut Audit) {
        self.group.audits.round += 1;

        while let Some(&taster) = audit.tasters.last() {
            let is_tried = |probe: &Probe| probe.needs_trial() && !self.is_spared(taster, probe);
            audit.asked = (0..audit.rows.len()).filter(|index| is_tried(&audit.rows[*index].probe)).collect();

            // A probe that is used up ends the trial, and this one costs no node.
            let missing = self.group.audits.missing.as_ref();
            audit.asked.sort_by_key(|index| Some(&audit.rows[*index].probe.target) != missing);

            if !audit.asked.is_empty() {
                return;
            }
            audit.tasters.pop();
        }

        audit.asked = (0..audit.rows.len()).filter(|index| !audit.rows[*index].probe.needs_trial()).collect();
        for index in &audit.asked {
            audit.rows[*index].cells.fill(Cell::Silent);
        }
    }

    fn value_to_clients(&self, node: usize) -> impl Ord + use<> {
        let replica = &self.group.replicas[node];
        (!replica.is_out_of_sync(), is_needed_now(replica), replica.record.primary)
    }

    /// Whether the node has the copy that clients depend on. It is asked all the same if the owner has nodes overwritten
    /// by what the probes show, or if another resource of the collection has passed.
    fn is_spared(&self, node: usize, probe: &Probe) -> bool {
        let group = &*self.group;
        let is_most_valued = group.nodes().max_by_key(|other| self.value_to_clients(*other)) == Some(node);
        let is_needed = is_most_valued && is_needed_now(&group.replicas[node]);

        is_needed && !group.policy.heals && !group.sample.has_harmless_sibling(probe)
    }

    fn used_up(&mut self, taster: usize, row: &Row) {
        let probe = &row.probe;
        self.advise(
            "a probe has used up a resource that the service gives out only once: add the path of such resources to \
             reads.verify-except, and to updates.match if a client's GET is to use them up on all nodes",
        );
        self.group.sample.remove(Probe::needs_trial);

        // If a client has used it up at another node, the two are equal now.
        if self.group.audits.missing.as_ref() != Some(&probe.target) {
            self.take_out(taster, Finding::new(Reason::UsedUp, Some(probe.sequence)));
            self.take_out_those_back_without(row, taster);
        }
    }

    /// The probe is dropped, so no later audit could show that a node has returned without what the `holder` had.
    fn take_out_those_back_without(&mut self, row: &Row, holder: usize) {
        let status = |node: usize| row.cells[node].known().map(|seen| seen.status);
        let other = status(holder).map(|status| (self.group.replicas[holder].id.to_string(), status));

        for node in self.group.nodes() {
            if self.group.replicas[node].is_returning() && row.is_lacked_by(node) {
                let finding = Finding::new(Reason::Data, None);
                self.take_out(node, Finding { status: status(node), other: other.clone(), ..finding });
            }
        }
    }
}

/// Whether the node serves, or will as soon as the first audit after a start has ended.
fn is_needed_now(replica: &Replica) -> bool {
    replica.is_available() && !replica.writes.doubts_decided_write
}
