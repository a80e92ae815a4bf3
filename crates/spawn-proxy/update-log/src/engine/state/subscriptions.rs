//! Which node gets which writes: subscribing, renaming, parking and rewinding.
//!
//! **A node gets exactly the writes from its `since` up to its `until`.** It is in one of three conditions:
//!
//! | condition | `until` | `parked` | known by its name |
//! | --- | --- | --- | --- |
//! | live | none | no | yes |
//! | parked | set | yes | yes |
//! | ended | set | no | no |

use std::ops::Range;

use common::node::NodeId;
use common::queue::{Cursor, Sequence};

use super::State;
use crate::codec::{Corrupt, Decoded};
use crate::format::record::{CloneSource, Slot, Snapshot};
use crate::{DeliveryState, Progress};

/// A node that is or was subscribed.
#[derive(Debug)]
pub(crate) struct Node {
    /// Its current name, or its last one if it was removed.
    pub(crate) name: NodeId,
    /// The first sequence that it gets.
    pub(crate) since: u64,
    /// The first sequence that it does not get any more.
    pub(crate) until: Option<u64>,
    /// It gets nothing for now, but is still subscribed.
    pub(crate) parked: bool,
    /// If it is a clone target: where its data comes from.
    pub(crate) source: Option<CloneSource>,
    /// The sequences that rewinds have covered. It starts at 0 while there was none.
    rewound: Range<u64>,
    /// Which writes it has finished.
    pub(crate) cursor: Cursor,
    /// Writes that it has not finished.
    pub(crate) pending: u64,
    /// How many of them are DELETEs.
    pub(crate) deletes: u64,
    /// Their size.
    pub(crate) bytes: u64,
}

impl Node {
    /// Whether it gets new writes.
    pub(crate) fn is_live(&self) -> bool {
        self.until.is_none()
    }

    /// Whether it is live or parked.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.is_live() || self.parked
    }

    pub(super) fn gets(&self, sequence: u64) -> bool {
        sequence >= self.since && self.until.is_none_or(|until| sequence < until)
    }

    /// It has finished every write before this one.
    pub(crate) fn first_unfinished(&self) -> u64 {
        self.cursor.low().0
    }

    fn make_live(&mut self, since: u64, cursor: Cursor) {
        self.since = since;
        self.until = None;
        self.parked = false;
        self.cursor = cursor;
    }

    fn has_been_rewound(&self) -> bool {
        self.rewound.start > 0
    }
}

impl State {
    pub(super) fn subscribe(&mut self, slot: Slot, name: &str) -> Decoded<()> {
        if self.nodes.contains_key(&slot) {
            return self.readmit(slot, name);
        }

        self.insert_node(slot, name, self.next)?;
        self.next_slot = self.next_slot.max(slot + 1);
        Ok(())
    }

    /// Adds a live node with an empty queue.
    pub(super) fn insert_node(&mut self, slot: Slot, name: &str, since: u64) -> Decoded<()> {
        let name = parse_name(name)?;
        self.names.insert(name.clone(), slot);

        let node = Node {
            name,
            since,
            until: None,
            parked: false,
            source: None,
            rewound: 0..0,
            cursor: Cursor::new(Sequence(self.next)),
            pending: 0,
            deletes: 0,
            bytes: 0,
        };
        self.nodes.insert(slot, node);
        Ok(())
    }

    /// Takes an ended subscription up again. It is parked, until the rewind that follows.
    fn readmit(&mut self, slot: Slot, name: &str) -> Decoded<()> {
        let name = parse_name(name)?;
        let ended = self.nodes.get_mut(&slot).filter(|node| !node.is_subscribed());
        let node = ended.ok_or(Corrupt("a slot is subscribed twice"))?;

        node.name = name.clone();
        node.parked = true;
        self.names.insert(name, slot);
        Ok(())
    }

    /// Ends a subscription, and discards its pending writes.
    pub(super) fn unsubscribe(&mut self, slot: Slot) {
        // Before the discard, which would forget the announcements.
        self.doubt_announced(|announced| announced == slot);
        self.discard(slot, self.next);

        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.is_subscribed()) {
            // A parked node got nothing since it was parked.
            node.until = node.until.or(Some(self.next));
            node.parked = false;
            node.source = None;
            self.names.remove(&node.name);
        }
    }

    pub(super) fn rename(&mut self, slot: Slot, name: &str) -> Decoded<()> {
        let name = parse_name(name)?;
        if let Some(node) = self.nodes.get_mut(&slot) {
            self.names.remove(&node.name);
            self.names.insert(name.clone(), slot);
            node.name = name;
        }

        // One attempt to the old name may be in flight; its outcome will never be known.
        self.doubt_announced(|announced| announced == slot);
        for sequence in self.all_pending(slot) {
            let mut progress = self.progress(slot, sequence).unwrap_or_default();
            progress.attempts += 1;
            progress.first_status = 0;
            self.set_progress(slot, sequence, progress);
        }
        Ok(())
    }

    /// Discards a node's pending writes and stops queueing for it.
    pub(super) fn park(&mut self, slot: Slot) {
        self.discard(slot, self.next);

        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.is_live()) {
            node.until = Some(self.next);
            node.parked = true;
        }
    }

    /// Lets a parked node get all writes from now on.
    pub(super) fn unpark(&mut self, slot: Slot) {
        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.parked) {
            node.make_live(self.next, Cursor::new(Sequence(self.next)));
        }
    }

    /// Makes a node live, with all stored writes from `from` on pending, except rejected ones.
    ///
    /// Their state in deleted segments does not matter: this record is only replayed together with all writes that
    /// are still stored.
    pub(super) fn rewind(&mut self, slot: Slot, from: u64) {
        let Some(node) = self.nodes.get(&slot) else { return };
        let first_resent = from.max(self.first());

        // A parked node that resumes beyond its parking point skips the writes in between.
        let leaves_gap = node.until.is_some_and(|until| from > until);
        let since = if leaves_gap { from } else { node.since.min(from) };
        let cursor_start = if leaves_gap {
            first_resent
        } else {
            node.first_unfinished().min(first_resent).max(self.first())
        };

        let cursor = self.requeue(slot, cursor_start, first_resent);

        let Some(node) = self.nodes.get_mut(&slot) else { return };
        node.make_live(since, cursor);
        let first_rewound = if node.has_been_rewound() { node.rewound.start.min(from) } else { from };
        node.rewound = first_rewound..self.next;
    }

    /// Puts the writes from `first_resent` on into a node's queue. Returns its new cursor, for which it has finished
    /// everything before `cursor_start`.
    fn requeue(&mut self, slot: Slot, cursor_start: u64, first_resent: u64) -> Cursor {
        let queued_since = self.node(slot).filter(|node| node.is_live()).map(|node| node.since);
        let mut cursor = Cursor::new(Sequence(cursor_start));

        for sequence in cursor_start..self.next {
            // Straight from the segment, since the write may not have been for this node. Such a write looks pending.
            let segment = self.segment(sequence);
            let before = segment.map_or_else(Progress::default, |segment| segment.progress(slot, sequence));
            let is_rejected = segment.is_some_and(|segment| segment.entry(sequence).rejected);
            let is_queued =
                before.state == DeliveryState::Pending && queued_since.is_some_and(|since| sequence >= since);

            if sequence < first_resent {
                if !is_queued {
                    cursor.finish(Sequence(sequence));
                }
            } else if is_rejected {
                if !before.is_refused() {
                    self.set_progress(slot, sequence, Progress { state: DeliveryState::Rejected, ..before });
                }
                cursor.finish(Sequence(sequence));
            } else if !is_queued {
                self.reenter_queue(slot, sequence, before);
            }
        }
        cursor
    }

    /// Takes the `since` of rewound nodes from a snapshot, because a replay cannot always work it out.
    ///
    /// A node that resumes its queue keeps its old `since` if its ended subscription is still known. Otherwise it begins
    /// at the first write that it lacks. A replay starts from other segments than the running log had, so it may take
    /// the other way. Both give it the same queue, because the writes between the two values have been trimmed.
    pub(crate) fn adopt_queue_starts(&mut self, snapshot: &Snapshot) {
        for stored in &snapshot.nodes {
            if let Some(node) = self.nodes.get_mut(&stored.slot).filter(|node| node.has_been_rewound()) {
                node.since = stored.since;
            }
        }
    }

    /// Whether a rewind in the stored segments covers this write.
    pub(crate) fn is_rewound(&self, slot: Slot, sequence: u64) -> bool {
        self.node(slot).is_some_and(|node| node.has_been_rewound() && node.rewound.contains(&sequence))
    }
}

fn parse_name(name: &str) -> Decoded<NodeId> {
    name.parse().map_err(|_| Corrupt("invalid node name"))
}
