//! The unacknowledged messages of a sender.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::message::error::SendError;
use crate::message::frame::MAX_MESSAGES;
use crate::message::sender::SendOptions;

/// Messages are packed together up to this many bytes.
const PACK: usize = 64 << 10;
/// Every holder reads frames up to this size, and answers with a refusal if a message exceeds its limit.
const ALWAYS_READ: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct UnackedMessage<T> {
    pub(super) sequence: u64,
    data: Bytes,
    pub(super) ticket: T,
    /// The timeout, for the error message.
    pub(super) timeout: Option<Duration>,
    pub(super) deadline: Duration,
    only_absence: bool,
    pub(super) wait: bool,
    /// An attempt may have reached the child.
    pub(super) sent: bool,
}

/// Ordered by sequence, with gaps where messages were given up.
#[derive(Debug)]
pub(super) struct Window<T> {
    entries: VecDeque<UnackedMessage<T>>,
    /// The earliest deadline.
    pub(super) earliest: Duration,
}

/// Messages that go into one frame.
pub(super) struct MessageBatch {
    pub(super) previous: u64,
    pub(super) first: u64,
    pub(super) messages: Vec<Bytes>,
}

impl<T> Window<T> {
    pub(super) fn new() -> Self {
        Self { entries: VecDeque::new(), earliest: Duration::MAX }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn push(
        &mut self,
        now: Duration,
        sequence: u64,
        data: Bytes,
        ticket: T,
        options: SendOptions,
    ) {
        let SendOptions { timeout, only_absence, wait } = options;
        let deadline = timeout.map_or(Duration::MAX, |timeout| now.saturating_add(timeout));
        self.earliest = self.earliest.min(deadline);
        self.entries.push_back(UnackedMessage {
            sequence,
            data,
            ticket,
            timeout,
            deadline,
            only_absence,
            wait,
            sent: false,
        });
    }

    /// Removes the oldest message if `acked` covers it.
    pub(super) fn pop_acknowledged(&mut self, acked: u64) -> Option<UnackedMessage<T>> {
        self.entries.pop_front_if(|entry| entry.sequence <= acked)
    }

    pub(super) fn remove(&mut self, sequence: u64) -> Option<UnackedMessage<T>> {
        let at = self.entries.binary_search_by_key(&sequence, |entry| entry.sequence).ok()?;
        self.entries.remove(at)
    }

    /// The largest message below `cursor`, if a holder may close the connection instead of refusing it.
    pub(super) fn largest_above_limit(&self, cursor: u64) -> Option<u64> {
        let sent = self.entries.iter().take_while(|entry| entry.sequence < cursor);
        let largest = sent.max_by_key(|entry| entry.data.len())?;
        (largest.data.len() > ALWAYS_READ).then_some(largest.sequence)
    }

    /// Whether the holder, which has accepted everything up to `taken`, is missing a message up to `probed`.
    pub(super) fn misses(&self, taken: u64, probed: u64) -> bool {
        let sent = self.entries.iter().take_while(|entry| entry.sequence <= probed);
        sent.into_iter().any(|entry| entry.sequence > taken)
    }

    /// A holder was last available at `available_at`. Messages with `only_absence` count their timeout from then.
    pub(super) fn count_from(&mut self, available_at: Duration) {
        for entry in self.entries.iter_mut().filter(|entry| entry.only_absence) {
            let timeout = entry.timeout.unwrap_or(Duration::MAX);
            entry.deadline = entry.deadline.max(available_at.saturating_add(timeout));
        }
    }

    /// Removes the messages for which `why` returns an error.
    pub(super) fn give_up(
        &mut self,
        why: impl Fn(&UnackedMessage<T>) -> Option<SendError>,
    ) -> Vec<(T, SendError)> {
        let mut given_up = Vec::new();
        for _ in 0..self.entries.len() {
            let Some(entry) = self.entries.pop_front() else { break };
            match why(&entry) {
                Some(error) => given_up.push((entry.ticket, error)),
                None => self.entries.push_back(entry),
            }
        }
        self.earliest = self.entries.iter().map(|entry| entry.deadline).min().unwrap_or(Duration::MAX);
        given_up
    }

    /// The next consecutive messages from `cursor` on; advances the cursor past them.
    pub(super) fn pack(&mut self, cursor: &mut u64) -> Option<MessageBatch> {
        let from = self.entries.partition_point(|entry| entry.sequence < *cursor);
        let first = self.entries.get(from)?.sequence;
        let previous = if from == 0 { 0 } else { self.entries[from - 1].sequence };
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for (sequence, entry) in (first..).zip(self.entries.range_mut(from..)) {
            bytes += entry.data.len();
            let full = messages.len() == MAX_MESSAGES || (bytes > PACK && !messages.is_empty());
            if full || entry.sequence != sequence {
                break;
            }
            entry.sent = true;
            messages.push(entry.data.clone());
            *cursor = sequence + 1;
        }
        Some(MessageBatch { previous, first, messages })
    }
}
