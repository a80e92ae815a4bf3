//! Tracks the messages in the child's stdin that it has not read. No I/O.
//!
//! Most programs read all that a pipe has into a buffer, and lose it when they are stopped. So the pipe gets only as
//! many messages as the child has lately handled in a moment: one at a time for a slow child, thousands for a fast one.

use std::collections::VecDeque;
use std::time::Duration;

/// The child's speed is measured over this time. The pipe holds what it reads in half of it.
const WINDOW: Duration = Duration::from_millis(20);
/// The shortest and the longest pause between two looks at the pipe. Linux does not report that a pipe was read.
const PAUSES: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(20));

/// The messages between the runner and its child.
#[derive(Debug, Default)]
pub(super) struct Unread {
    /// For each, the position of its end in the stream, and its number.
    messages: VecDeque<(u64, u64)>,
    /// When messages were found to be read within the [`WINDOW`], and how many.
    reads: VecDeque<(Duration, usize)>,
    /// When the child last read a message, or began to have one.
    waiting_since: Duration,
}

impl Unread {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// How many more messages the child may be given.
    pub(super) fn room(&mut self, now: Duration) -> usize {
        while self.reads.pop_front_if(|(at, _)| *at + WINDOW < now).is_some() {}

        let read_lately: usize = self.reads.iter().map(|(_, count)| count).sum();
        let allowed = (read_lately / 2).max(1);
        allowed.saturating_sub(self.messages.len())
    }

    /// Adds the message `number`, which ends at this position of the stream.
    pub(super) fn add(&mut self, now: Duration, end: u64, number: u64) {
        if self.messages.is_empty() {
            self.waiting_since = now;
        }
        self.messages.push_back((end, number));
    }

    /// The child has read the stream up to `position`. Returns the last message that this completes.
    pub(super) fn read_up_to(&mut self, now: Duration, position: u64) -> Option<u64> {
        let count = self.messages.partition_point(|(end, _)| *end <= position);
        let (_, last) = self.messages.drain(..count).next_back()?;

        self.reads.push_back((now, count));
        self.waiting_since = now;
        Some(last)
    }

    /// When to look at the pipe again: the longer the child has not read, the later.
    pub(super) fn next_look(&self, now: Duration) -> Duration {
        let waited = now.saturating_sub(self.waiting_since);
        now + (waited / 8).clamp(PAUSES.0, PAUSES.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most messages that a child holds at once, if it reads all that the pipe has and needs this long for each.
    fn most_in_hand(each: Duration) -> usize {
        let mut unread = Unread::default();
        let mut now = Duration::ZERO;
        let mut given = 0;
        let mut most = 0;

        for _ in 0..200 {
            let room = unread.room(now);
            for _ in 0..room {
                given += 1;
                unread.add(now, given, given);
            }
            assert_eq!(unread.read_up_to(now, given), Some(given));

            most = most.max(room);
            now += each * u32::try_from(room).unwrap();
        }
        most
    }

    #[test]
    fn a_child_gets_what_it_handles_in_a_moment() {
        assert_eq!(most_in_hand(Duration::from_millis(400)), 1);
        assert_eq!(most_in_hand(Duration::from_millis(10)), 1);
        assert!((5_000..=10_000).contains(&most_in_hand(Duration::from_micros(1))));
    }

    #[test]
    fn a_message_is_read_only_with_its_last_byte() {
        let mut unread = Unread::default();
        unread.add(Duration::ZERO, 10, 1);
        unread.add(Duration::ZERO, 20, 2);

        assert_eq!(unread.read_up_to(Duration::ZERO, 9), None);
        assert_eq!(unread.read_up_to(Duration::ZERO, 19), Some(1));
        assert_eq!(unread.read_up_to(Duration::ZERO, 20), Some(2));
        assert!(unread.is_empty());
    }
}
