//! Queries of the log's state. Pure.

use std::collections::VecDeque;

use common::node::NodeId;

use super::segment::Segment;
use super::state::{Node, State};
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

    /// The subscribed nodes.
    pub(crate) fn live(&self) -> impl Iterator<Item = (Slot, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.until.is_none()).map(|(slot, node)| (*slot, node))
    }

    /// The names of the subscribed nodes, including parked ones but not clone targets.
    pub(crate) fn subscribed(&self) -> Vec<NodeId> {
        let known = self.nodes.values().filter(|node| node.until.is_none() || node.parked);
        known.filter(|node| node.source.is_none()).map(|node| node.name.clone()).collect()
    }

    /// The segments, oldest first.
    pub(crate) fn segments(&self) -> &VecDeque<Segment> {
        &self.segments
    }

    /// The segment that takes the next write.
    pub(crate) fn last_segment(&mut self) -> Option<&mut Segment> {
        self.segments.back_mut()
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
        let Some(segment) = self.segment(sequence) else { return false };
        segment.entries[(sequence - segment.first) as usize].needed > 0
    }

    /// Whether a write is finished everywhere, and no node applied it or ever will.
    pub(crate) fn is_refused(&self, sequence: u64) -> bool {
        let mut nodes = self.nodes_of(sequence).peekable();
        nodes.peek().is_some() && nodes.all(|(_, progress)| progress.is_refused())
    }

    /// A write's progress on a node; `None` if it was not for that node or is not in the log.
    pub(crate) fn progress(&self, slot: Slot, sequence: u64) -> Option<Progress> {
        let node = self.nodes.get(&slot)?;
        if sequence < node.since || node.until.is_some_and(|until| sequence >= until) {
            return None;
        }
        Some(self.segment(sequence)?.progress(slot, sequence))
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
        let Some(node) = self.nodes.get(&slot).filter(|node| node.until.is_none()) else { return Vec::new() };
        let from = from.max(node.cursor.low().0);
        let begin = self.segments.partition_point(|segment| segment.end() <= from);
        let mut found = Vec::new();
        for segment in self.segments.iter().skip(begin) {
            let cells = segment.cells(slot);
            for sequence in segment.first.max(from)..segment.end() {
                let cell = cells.get((sequence - segment.first) as usize);
                if cell.is_some_and(|cell| cell.state != DeliveryState::Pending) {
                    continue;
                }
                if found.len() == max {
                    return found;
                }
                found.push(sequence);
            }
        }
        found
    }

    /// The queue of a subscribed node.
    pub(crate) fn queue(&self, slot: Slot) -> Option<NodeQueue> {
        let node = self.nodes.get(&slot)?;
        let low = node.cursor.low().0;
        // Writes after a node's parking are not for it.
        let segment = self.segment(low).filter(|_| node.pending > 0);
        let oldest_ms = segment.and_then(|segment| segment.received_ms(low));
        let Node { cursor, pending, deletes, bytes, .. } = node;
        Some(NodeQueue {
            cursor: cursor.clone(),
            pending: *pending,
            deletes: *deletes,
            bytes: *bytes,
            oldest_ms,
        })
    }

    /// The writes that became finished everywhere since the last call.
    pub(crate) fn take_completed(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.completed)
    }

    /// Segments numbered below the result can be removed: no node needs them, and they exceed the retention
    /// time or size.
    pub(crate) fn trimmable(&self, now_ms: u64, retain_ms: u64, retain_bytes: u64) -> u64 {
        let done =
            || self.segments.iter().take(self.segments.len().saturating_sub(1)).take_while(|s| s.open == 0);
        let mut kept: u64 = done().map(|segment| segment.len + segment.spooled).sum();
        let mut before = self.trim;
        for segment in done() {
            let old = segment.last_needed_ms.saturating_add(retain_ms) < now_ms;
            if !old && kept <= retain_bytes {
                break;
            }
            kept -= segment.len + segment.spooled;
            before = segment.number + 1;
        }
        before
    }

    /// Whether the last segment should end because its first write was appended before `before_ms`. Not while a
    /// node needs an earlier one: none could be removed, and an outage would pile up files.
    pub(crate) fn last_segment_is_old(&self, before_ms: u64) -> bool {
        let mut newest_first = self.segments.iter().rev();
        newest_first.next().is_some_and(|last| !last.entries.is_empty() && last.begun_ms < before_ms)
            && newest_first.all(|segment| segment.open == 0)
    }

    pub(super) fn size(&self, sequence: u64) -> u64 {
        let Some(segment) = self.segment(sequence) else { return 0 };
        let spooled = self.spooled.get(&sequence).copied().unwrap_or_default();
        u64::from(segment.entries[(sequence - segment.first) as usize].len) + spooled
    }
}
