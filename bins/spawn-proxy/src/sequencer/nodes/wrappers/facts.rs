//! What the log and the state machine say about a node, in the terms of [`beside::admission`].

use beside::admission::{self, Sight, Standing};
use common::node::NodeId;
use common::queue::Sequence;
use replication::Status;
use update_log::{DeliveryState, NodeOutcome};

use crate::sequencer::nodes::Nodes;
use crate::upstream::table::NodeEntry;

/// No node has more writes open at a time.
const WINDOW: usize = 1024;

impl Nodes {
    /// `newest_delivered` must be from before the report in `sight`, and all else is from after it. So writes in between
    /// make a node look neither restored nor ahead.
    pub(super) fn facts(&self, listed: &NodeEntry, sight: Sight, newest_delivered: u64) -> admission::Node {
        let id = &listed.node.id;
        let declared_state = self.wrappers.0.lock().declared.get(id).copied();
        let is_declared = matches!(&sight, Sight::Wrapper(report) if Some(report.state) == declared_state);

        admission::Node {
            sight,
            entry: self.entry(id),
            standing: self.standing(listed),
            cursor: self.cursor(id),
            newest_delivered,
            lacks_decided_write: self.sequencer.driver.lacks_decided_write(id),
            is_serving: listed.serves_clients() && listed.node_state.has_been_checked(),
            is_primary: listed.node_state.role.is_primary(),
            in_maintenance: listed.node.maintenance || listed.draining,
            is_declared_right: is_declared && listed.node.active,
        }
    }

    pub(super) fn standing(&self, listed: &NodeEntry) -> Standing {
        if !listed.node.active {
            return Standing::Incomplete;
        }

        let report = self.sequencer.driver.inspect(|group| group.report(&listed.node.id));
        let Some(report) = report else { return Standing::InSync };
        match report.out_of_sync {
            Some(known) if known.finding.reason.is_lack_of_writes() => Standing::Incomplete,
            Some(_) => Standing::Differs,
            None if report.may_have_lost_data || report.status == Status::Probation => Standing::Unchecked,
            None => Standing::InSync,
        }
    }

    /// The first write that the node has not finished.
    fn cursor(&self, id: &NodeId) -> u64 {
        self.sequencer.log.queue(id).map_or(Sequence::FIRST, |queue| queue.cursor.low()).0
    }

    /// The write after the newest that the node has finished.
    pub(super) fn end_of_finished(&self, id: &NodeId) -> u64 {
        let newest = self.sequencer.log.queue(id).and_then(|queue| queue.cursor.above().last());
        newest.map_or_else(|| self.cursor(id), |newest| newest.0 + 1)
    }

    /// The newest write that the record under the node's tickets must know of; 0 if there is none.
    pub(super) fn newest_delivered(&self, id: &NodeId) -> u64 {
        let Some(entry) = self.entry(id) else { return 0 };
        let was_skipped = |own: &NodeOutcome<'_>| own.progress.state != DeliveryState::Delivered;

        let mut finished = (entry.first_write..self.end_of_finished(id)).rev().take(WINDOW);
        finished.find(|sequence| !self.has_outcome(id, *sequence, was_skipped)).unwrap_or(0)
    }

    /// The pending writes that the node may have been sent.
    pub(super) fn writes_in_doubt(&self, id: &NodeId) -> Vec<u64> {
        let is_in_doubt = |own: &NodeOutcome<'_>| {
            own.progress.state == DeliveryState::Pending && (own.in_flight || own.progress.evidence.in_doubt)
        };

        let end = self.sequencer.tail().0.min(self.end_of_finished(id) + WINDOW as u64);
        (self.cursor(id)..end).filter(|sequence| self.has_outcome(id, *sequence, is_in_doubt)).collect()
    }

    fn has_outcome(&self, id: &NodeId, sequence: u64, test: impl Fn(&NodeOutcome<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.sequencer.log.outcomes(Sequence(sequence), &mut |own| is_found |= own.node == id && test(&own));
        is_found
    }
}
