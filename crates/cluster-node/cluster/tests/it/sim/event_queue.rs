//! The simulation's queue of future events, in time order.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};

use cluster::core::Time;

use super::world::SimEvent;

/// Length of a slot in microseconds; the events of a slot are kept together.
const SLOT: u128 = 50;

/// A scheduled event. Ordered by time, then by insertion.
struct Due(Time, u64, SimEvent);

impl Ord for Due {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.0, other.1).cmp(&(self.0, self.1))
    }
}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Due {}

/// Events are bucketed by time slot, which keeps the heaps small even with millions of frames in flight.
#[derive(Default)]
pub(crate) struct EventQueue {
    slots: BTreeMap<u128, BinaryHeap<Due>>,
    count: u64,
}

impl EventQueue {
    pub(crate) fn add(&mut self, time: Time, event: SimEvent) {
        self.count += 1;
        self.slots.entry(time.as_micros() / SLOT).or_default().push(Due(time, self.count, event));
    }

    pub(crate) fn next_until(&mut self, until: Time) -> Option<(Time, SimEvent)> {
        let mut slot = self.slots.first_entry()?;
        let due = slot.get().peek().is_some_and(|due| due.0 <= until);
        let next = due.then(|| slot.get_mut().pop()).flatten();
        if slot.get().is_empty() {
            slot.remove();
        }
        next.map(|Due(time, _, event)| (time, event))
    }
}
