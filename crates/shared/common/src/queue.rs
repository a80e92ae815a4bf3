//! Write queues: sequence numbers, a node's delivery cursor, and the state of its queue.

use std::collections::BTreeSet;
use std::fmt;

/// The position of a write in the log. Numbers start at 1 and have no gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Sequence(pub u64);

impl Sequence {
    /// The sequence number of a log's first write.
    pub const FIRST: Self = Self(1);

    /// The next sequence number.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One node's progress through the log.
///
/// Everything before [`low`](Self::low) is finished (delivered, dropped or rejected). Writes that do not
/// conflict can finish out of order; they are tracked above `low` until the gap closes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    low: Sequence,
    above: BTreeSet<Sequence>,
}

impl Cursor {
    /// A cursor that treats everything before `low` as finished.
    pub fn new(low: Sequence) -> Self {
        Self { low, above: BTreeSet::new() }
    }

    /// The first sequence that is not finished.
    pub fn low(&self) -> Sequence {
        self.low
    }

    /// The finished sequences above [`low`](Self::low), ascending; `low` itself is never among them.
    pub fn above(&self) -> impl Iterator<Item = Sequence> + '_ {
        self.above.iter().copied()
    }

    /// Marks `sequence` as finished. Returns false if it already was.
    pub fn finish(&mut self, sequence: Sequence) -> bool {
        if sequence < self.low {
            return false;
        }
        if sequence > self.low {
            return self.above.insert(sequence);
        }
        self.low = self.low.next();
        while self.above.remove(&self.low) {
            self.low = self.low.next();
        }
        true
    }

    /// Whether `sequence` is finished.
    pub fn is_finished(&self, sequence: Sequence) -> bool {
        sequence < self.low || self.above.contains(&sequence)
    }

    /// How many sequences before `end` are not finished.
    pub fn pending(&self, end: Sequence) -> u64 {
        let finished_above = self.above.range(..end).count() as u64;
        end.0.saturating_sub(self.low.0).saturating_sub(finished_above)
    }
}

/// The state of a node's queue of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueState {
    /// Writes are delivered as they arrive.
    Flowing,
    /// The node is unreachable or unhealthy: writes wait until it is back.
    Waiting,
    /// An operator put the node into maintenance: writes wait until it ends.
    Maintenance,
    /// Suspended because the queue filled the log. It keeps no more writes until an operator syncs the node
    /// or discards the queue.
    Parked,
    /// The node is the source or target of a clone: writes wait until it ends.
    Cloning,
    /// The node has other data than the rest. It gets writes, but serves no clients.
    OutOfSync,
}

impl QueueState {
    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Flowing => "flowing",
            Self::Waiting => "waiting",
            Self::Maintenance => "maintenance",
            Self::Parked => "parked",
            Self::Cloning => "cloning",
            Self::OutOfSync => "out-of-sync",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashSet;

    proptest! {
        /// Compares the cursor with a plain set as a model.
        #[test]
        fn a_cursor_is_the_set_of_what_was_finished(start in 1u64..5, finished in proptest::collection::vec(0u64..40, 0..80)) {
            let mut cursor = Cursor::new(Sequence(start));
            let mut model: HashSet<u64> = (0..start).collect();
            for sequence in finished {
                prop_assert_eq!(cursor.finish(Sequence(sequence)), model.insert(sequence));
                let low = (0..).find(|s| !model.contains(s)).unwrap();
                prop_assert_eq!(cursor.low(), Sequence(low));
                for s in 0..42 {
                    prop_assert_eq!(cursor.is_finished(Sequence(s)), model.contains(&s));
                    let open = (0..s).filter(|s| !model.contains(s)).count() as u64;
                    prop_assert_eq!(cursor.pending(Sequence(s)), open);
                }
                prop_assert!(cursor.above().all(|s| s > cursor.low()));
            }
        }
    }
}
