//! Queries of the log's state. Pure.

use std::collections::VecDeque;

use common::node::NodeId;
use common::queue::Sequence;

use super::{Node, Segment, State};
use crate::format::record::Slot;
use crate::{DeliveryState, NodeQueue, Progress};

impl State {
    /// The sequence that the next append gets.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// The slot that the next subscription gets.
    pub(crate) fn next_slot(&self) -> Slot {
        self.next_slot
    }

    /// Segments numbered below this are no longer needed.
    pub(crate) fn trimmed(&self) -> u64 {
        self.trim
    }

    /// The first sequence that the log holds.
    pub(crate) fn first(&self) -> u64 {
        self.segments.front().map_or(self.next, |segment| segment.first)
    }

    /// The slot of a subscribed node.
    pub(crate) fn slot(&self, name: &NodeId) -> Option<Slot> {
        self.names.get(name).copied()
    }

    /// A node that is or was subscribed.
    pub(crate) fn node(&self, slot: Slot) -> Option<&Node> {
        self.nodes.get(&slot)
    }

    /// The nodes that get new writes.
    pub(crate) fn live(&self) -> impl Iterator<Item = (Slot, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.is_live()).map(|(slot, node)| (*slot, node))
    }

    /// The names of the subscribed nodes, including parked ones but not clone targets.
    pub(crate) fn subscribed(&self) -> Vec<NodeId> {
        let subscribed = self.nodes.values().filter(|node| node.is_subscribed() && node.source.is_none());
        subscribed.map(|node| node.name.clone()).collect()
    }

    /// The segments, oldest first.
    pub(crate) fn segments(&self) -> &VecDeque<Segment> {
        &self.segments
    }

    /// The segment that takes the next write.
    pub(crate) fn last_segment(&self) -> Option<&Segment> {
        self.segments.back()
    }

    /// The segment of a write that the log holds.
    pub(crate) fn segment(&self, sequence: u64) -> Option<&Segment> {
        self.segment_index(sequence).map(|index| &self.segments[index])
    }

    pub(super) fn segment_index(&self, sequence: u64) -> Option<usize> {
        let index = self.segments.partition_point(|segment| segment.first <= sequence).checked_sub(1)?;
        (sequence < self.segments[index].end()).then_some(index)
    }

    /// Bytes that a node still needs, each counted once.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// The length of the shortest queue.
    pub(crate) fn least_pending(&self) -> u64 {
        self.live().map(|(_, node)| node.pending).min().unwrap_or(0)
    }

    /// Whether a node still needs a write.
    pub(crate) fn is_open(&self, sequence: u64) -> bool {
        self.segment(sequence).is_some_and(|segment| segment.entry(sequence).needed > 0)
    }

    /// Whether a write is finished everywhere, and no node applied it or ever will.
    pub(crate) fn is_refused(&self, sequence: u64) -> bool {
        let mut nodes = self.nodes_of(sequence).peekable();
        nodes.peek().is_some() && nodes.all(|(_, progress)| progress.is_refused())
    }

    /// A write's progress on a node; `None` if it was not for that node or is not in the log.
    pub(crate) fn progress(&self, slot: Slot, sequence: u64) -> Option<Progress> {
        if !self.nodes.get(&slot)?.gets(sequence) {
            return None;
        }
        Some(self.segment(sequence)?.progress(slot, sequence))
    }

    /// A write's progress on a node, if the write is pending there.
    pub(crate) fn pending_progress(&self, slot: Slot, sequence: u64) -> Option<Progress> {
        self.progress(slot, sequence).filter(|progress| progress.state == DeliveryState::Pending)
    }

    pub(crate) fn is_pending(&self, slot: Slot, sequence: u64) -> bool {
        self.pending_progress(slot, sequence).is_some()
    }

    /// Every node that a write was for.
    pub(crate) fn nodes_of(&self, sequence: u64) -> impl Iterator<Item = (Slot, Progress)> {
        self.nodes.keys().filter_map(move |slot| Some((*slot, self.progress(*slot, sequence)?)))
    }

    /// The last error of a write on a node.
    pub(crate) fn error(&self, slot: Slot, sequence: u64) -> Option<&str> {
        self.errors.get(&(sequence, slot)).map(String::as_str)
    }

    /// Up to `max` sequences from `from` on that a node has not finished.
    pub(crate) fn pending(&self, slot: Slot, from: u64, max: usize) -> Vec<u64> {
        let Some(node) = self.nodes.get(&slot).filter(|node| node.is_live()) else { return Vec::new() };
        let start = from.max(node.first_unfinished());
        let earlier_segments = self.segments.partition_point(|segment| segment.end() <= start);

        let mut pending = Vec::new();
        for segment in self.segments.iter().skip(earlier_segments) {
            let cells = segment.cells(slot);
            for sequence in segment.first.max(start)..segment.end() {
                // A write without a cell is untouched, and so pending.
                let cell = cells.get((sequence - segment.first) as usize);
                if cell.is_some_and(|cell| cell.state != DeliveryState::Pending) {
                    continue;
                }
                if pending.len() == max {
                    return pending;
                }
                pending.push(sequence);
            }
        }
        pending
    }

    /// Every sequence that a node has not finished.
    pub(crate) fn all_pending(&self, slot: Slot) -> Vec<u64> {
        self.pending(slot, 0, usize::MAX)
    }

    /// See [`UpdateLog::unjudged`](crate::UpdateLog::unjudged).
    pub(crate) fn unjudged(&self, slot: Slot) -> Vec<Sequence> {
        let cells = self.segments.iter().flat_map(|segment| (segment.first..).zip(segment.cells(slot)));
        let unjudged = cells.filter(|(_, cell)| {
            let evidence = cell.evidence();
            evidence.open || (evidence.in_doubt && cell.state == DeliveryState::Pending)
        });
        unjudged.map(|(sequence, _)| Sequence(sequence)).collect()
    }

    /// The queue of a subscribed node.
    pub(crate) fn queue(&self, slot: Slot) -> Option<NodeQueue> {
        let node = self.nodes.get(&slot)?;

        // The cursor of a parked node points at a write that is not for it.
        let oldest = node.first_unfinished();
        let segment = self.segment(oldest).filter(|_| node.pending > 0);

        Some(NodeQueue {
            cursor: node.cursor.clone(),
            pending: node.pending,
            deletes: node.deletes,
            bytes: node.bytes,
            oldest_ms: segment.and_then(|segment| segment.received_ms(oldest)),
        })
    }

    /// Segments numbered below the result can be removed: no node needs them, and they exceed the retention
    /// time or size.
    pub(crate) fn trimmable(&self, now_ms: u64, retain_ms: u64, retain_bytes: u64) -> u64 {
        let mut retained_bytes: u64 = self.unneeded_segments().map(Segment::disk_bytes).sum();
        let mut first_kept = self.trim;

        for segment in self.unneeded_segments() {
            let has_expired = segment.last_needed_ms.saturating_add(retain_ms) < now_ms;
            if !has_expired && retained_bytes <= retain_bytes {
                break;
            }
            retained_bytes -= segment.disk_bytes();
            first_kept = segment.number + 1;
        }
        first_kept
    }

    /// The oldest segments, up to the first that a node needs. The last segment is never among them.
    fn unneeded_segments(&self) -> impl Iterator<Item = &Segment> {
        let closed = self.segments.iter().take(self.segments.len().saturating_sub(1));
        closed.take_while(|segment| segment.open == 0)
    }

    /// Whether the last segment should end because its first write was appended before `before_ms`. Not while a
    /// node needs an earlier one: none could be removed, and an outage would pile up files.
    pub(crate) fn last_segment_is_old(&self, before_ms: u64) -> bool {
        let mut newest_first = self.segments.iter().rev();
        newest_first.next().is_some_and(|last| !last.entries.is_empty() && last.begun_ms < before_ms)
            && newest_first.all(|segment| segment.open == 0)
    }

    /// A write's record plus its spooled body, in bytes.
    pub(super) fn size(&self, sequence: u64) -> u64 {
        let Some(segment) = self.segment(sequence) else { return 0 };
        let spooled = self.spooled.get(&sequence).copied().unwrap_or_default();
        u64::from(segment.entry(sequence).len) + spooled
    }
}
