//! The outbound stream to a peer: its send window, messages in flight, and losses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::core::Time;
use crate::core::custody::{Entrusted, LostAmong};
use crate::event::Undelivered;
use crate::wire::{BATCH, Batch, Custody, Kind, StreamProgress};

/// A peer that acknowledges nothing for this long no longer causes back-pressure. The usual time of its
/// acknowledgements is added, up to `MAX_USUAL_DELAY`, so that a distant or busy peer does not count as stalled.
const STALL: Duration = Duration::from_millis(50);
const MAX_USUAL_DELAY: Duration = Duration::from_millis(80);
/// Losses are gathered for this long before they are reported.
const REPORT_LOSSES_AFTER: Duration = Duration::from_secs(1);

/// A message on its way to one or more peers.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) sequence: u64,
    pub(crate) kind: Kind,
    pub(crate) label: Option<Arc<str>>,
    pub(crate) payload: Bytes,
    pub(crate) cost: usize,
}

#[derive(Debug)]
struct QueuedMessage {
    position: u64,
    message: Arc<Outgoing>,
}

/// The limits of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) bytes: usize,
    pub(crate) messages: usize,
}

impl Bounds {
    pub(crate) fn of(bytes: u64, messages: u64) -> Self {
        let size = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Self { bytes: size(bytes), messages: size(messages) }
    }
}

/// Messages lost in a row and not reported yet.
#[derive(Debug)]
struct Loss {
    from: u64,
    to: u64,
    count: u64,
    since: Time,
}

/// Send state of the stream to one peer.
#[derive(Debug)]
pub(crate) struct Outbound {
    /// The stream's number, by which the peer tells it from earlier ones.
    stream: u64,
    window: VecDeque<QueuedMessage>,
    bytes: usize,
    /// Temporary allowance above half of the window, built up while the peer was stalled or unreachable.
    beyond: Bounds,
    next_position: u64,
    /// Number of messages in the window that were sent on the current link.
    sent: usize,
    sent_bytes: usize,
    /// All positions below this were sent on some link.
    ever_sent: u64,
    /// End of the last frame on the current link. Positions between it and the next record sent are lost.
    sent_up_to: u64,
    /// The peer's receive window; `None` while there is no link.
    limit: Option<Bounds>,
    /// When the peer last acknowledged something, or the window became non-empty.
    progress_at: Time,
    /// Decaying maximum of the recent intervals between acknowledgements.
    usual: Duration,
    /// When the link went down.
    unreachable_since: Time,
    entrusted: Entrusted,
    loss: Option<Loss>,
    pub(crate) resent: u64,
    pub(crate) undelivered: u64,
}

impl Outbound {
    pub(crate) fn new(stream: u64, now: Time) -> Self {
        Self {
            stream,
            window: VecDeque::new(),
            bytes: 0,
            beyond: Bounds { bytes: 0, messages: 0 },
            next_position: 0,
            sent: 0,
            sent_bytes: 0,
            ever_sent: 0,
            sent_up_to: 0,
            limit: None,
            progress_at: now,
            usual: Duration::ZERO,
            unreachable_since: now,
            entrusted: Entrusted::default(),
            loss: None,
            resent: 0,
            undelivered: 0,
        }
    }

    pub(crate) fn stream(&self) -> u64 {
        self.stream
    }

    /// Whether all positions below `next` were sent on some link.
    pub(crate) fn was_sent(&self, next: u64) -> bool {
        next <= self.ever_sent
    }

    /// Where the last frame on the current link ended.
    pub(crate) fn sent_up_to(&self) -> u64 {
        self.sent_up_to
    }

    pub(crate) fn len(&self) -> usize {
        self.window.len()
    }

    /// Number of messages in flight on the current link.
    pub(crate) fn under_way(&self) -> usize {
        self.sent
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has_capacity(&self, cost: usize, bounds: Bounds) -> bool {
        self.window.len() < bounds.messages && self.bytes + cost <= bounds.bytes
    }

    /// The soft limit on unacknowledged messages while the peer is acknowledging: half of the window, so that
    /// a peer that briefly gets no CPU loses nothing. After a stall the limit starts at the accumulated
    /// backlog and falls by half of what the peer acknowledges, so senders are slowed, not stopped.
    pub(crate) fn usual_bounds(&self, bounds: Bounds) -> Bounds {
        Bounds {
            bytes: (bounds.bytes / 2 + self.beyond.bytes).min(bounds.bytes),
            messages: (bounds.messages / 2 + self.beyond.messages).min(bounds.messages),
        }
    }

    /// Whether the sender of one more message must wait, given that the peer is acknowledging. The last
    /// message may exceed the soft limit; otherwise small messages would take all free capacity and starve a
    /// large one.
    pub(crate) fn exceeds_usual_bounds(&self, cost: usize, bounds: Bounds) -> bool {
        let has_capacity = self.has_capacity(0, self.usual_bounds(bounds)) && self.has_capacity(cost, bounds);
        !self.window.is_empty() && !has_capacity
    }

    /// Whether nothing was acknowledged for too long.
    pub(crate) fn is_stalled(&self, now: Time, lag: Duration) -> bool {
        !self.window.is_empty() && now >= self.stalls_at(lag)
    }

    pub(crate) fn stalls_at(&self, lag: Duration) -> Time {
        self.progress_at + STALL + lag.max(self.usual * 2).min(MAX_USUAL_DELAY)
    }

    /// When the queued messages expire, unless the peer reconnects first.
    pub(crate) fn expires_at(&self, resend_for: Duration) -> Option<Time> {
        let has_messages = !self.window.is_empty() || self.held_by_peer() > 0;
        (self.limit.is_none() && has_messages).then(|| self.unreachable_since + resend_for)
    }

    pub(crate) fn is_expired(&self, now: Time, resend_for: Duration) -> bool {
        self.limit.is_none() && now >= self.unreachable_since + resend_for
    }

    /// Queues a message in a window with these limits.
    pub(crate) fn push(&mut self, message: &Arc<Outgoing>, bounds: Bounds, now: Time) {
        if self.window.is_empty() {
            self.progress_at = now;
        }
        let beyond = &mut self.beyond;
        // Excludes this message, which alone may exceed half of the window.
        beyond.bytes = beyond.bytes.max(self.bytes.saturating_sub(bounds.bytes / 2));
        self.bytes += message.cost;
        self.window.push_back(QueuedMessage { position: self.next_position, message: Arc::clone(message) });
        self.next_position += 1;
        beyond.messages = beyond.messages.max(self.window.len().saturating_sub(bounds.messages / 2));
    }

    /// Skips a message that is not queued: its position stays empty.
    pub(crate) fn lose(&mut self, sequence: u64, now: Time) {
        self.next_position += 1;
        self.note_loss(sequence, now);
    }

    fn note_loss(&mut self, sequence: u64, now: Time) {
        self.note_losses(&LostAmong { from: sequence, to: sequence, count: 1 }, now);
    }

    fn note_losses(&mut self, lost: &LostAmong, now: Time) {
        self.undelivered = self.undelivered.saturating_add(lost.count);

        let loss = self.loss.get_or_insert(Loss { from: lost.from, to: lost.to, count: 0, since: now });
        loss.from = loss.from.min(lost.from);
        loss.to = loss.to.max(lost.to);
        loss.count = loss.count.saturating_add(lost.count);
    }

    /// When the accumulated losses are due to be reported.
    pub(crate) fn losses_due_at(&self) -> Option<Time> {
        self.loss.as_ref().map(|loss| loss.since + REPORT_LOSSES_AFTER)
    }

    /// Takes the accumulated losses, for reporting.
    pub(crate) fn take_losses(&mut self, node: &Arc<str>) -> Option<Undelivered> {
        let Loss { from, to, count, .. } = self.loss.take()?;
        Some(Undelivered { node: Arc::clone(node), from, to, count })
    }

    /// The link is up. `progress` says how much of this stream the peer's current run has received. `None`
    /// means nothing: messages in flight to its previous run may have arrived there, and are not resent.
    pub(crate) fn link_up(&mut self, progress: Option<StreamProgress>, limit: Bounds, now: Time) {
        self.limit = Some(limit);
        self.progress_at = now;
        (self.sent, self.sent_bytes) = (0, 0);
        let Some(progress) = progress else {
            self.abandon_held(now);
            self.entrusted = Entrusted::default();

            let ever_sent = self.ever_sent;
            self.drop_front(|entry| entry.position < ever_sent, now);
            self.sent_up_to = self.start();
            return;
        };
        self.sent_up_to = progress.next;
        self.release(progress.acked);
        self.update_custody(progress.custody, now);
        self.sent = self.window.partition_point(|entry| entry.position < progress.next);
        self.sent_bytes = self.window.iter().take(self.sent).map(|entry| entry.message.cost).sum();
        let again = self.window.partition_point(|entry| entry.position < self.ever_sent);
        self.resent += again.saturating_sub(self.sent) as u64;
    }

    /// The start position for a peer that has nothing of this stream. The peer may acknowledge it.
    pub(crate) fn start(&mut self) -> u64 {
        let start = self.window.front().map_or(self.next_position, |entry| entry.position);
        self.ever_sent = self.ever_sent.max(start);
        start
    }

    /// Updates the peer's receive window.
    pub(crate) fn set_limit(&mut self, limit: Bounds) {
        if self.limit.is_some() {
            self.limit = Some(limit);
        }
    }

    /// The link is down.
    pub(crate) fn link_down(&mut self, now: Time) {
        if self.limit.take().is_some() {
            self.unreachable_since = now;
        }
    }

    /// Number of acknowledged messages that the peer's program does not have yet.
    pub(crate) fn held_by_peer(&self) -> u64 {
        self.entrusted.held()
    }

    /// Takes the report that came with an acknowledgement.
    pub(crate) fn update_custody(&mut self, custody: Custody, now: Time) {
        if let Some(lost) = self.entrusted.update(custody) {
            self.note_losses(&lost, now);
        }
    }

    /// Counts what the peer holds as lost, because we will not hear of it again.
    pub(crate) fn abandon_held(&mut self, now: Time) {
        if let Some(lost) = self.entrusted.abandon() {
            self.note_losses(&lost, now);
        }
    }

    /// Gives up on all messages.
    pub(crate) fn clear(&mut self, now: Time) {
        self.abandon_held(now);
        self.drop_front(|_| true, now);
    }

    fn drop_front(&mut self, lost: impl Fn(&QueuedMessage) -> bool, now: Time) {
        while let Some(entry) = self.window.pop_front_if(|entry| lost(entry)) {
            self.bytes -= entry.message.cost;
            self.note_loss(entry.message.sequence, now);
        }
        (self.sent, self.sent_bytes) = (0, 0);
    }

    /// Removes the messages that the peer has acknowledged, and returns their number.
    fn release(&mut self, acked: u64) -> usize {
        let mut released = 0;
        while let Some(entry) = self.window.pop_front_if(|entry| entry.position < acked) {
            self.bytes -= entry.message.cost;
            if self.sent > 0 {
                self.sent -= 1;
                self.sent_bytes -= entry.message.cost;
            }
            self.entrusted.acknowledged(entry.message.sequence);
            released += 1;
        }
        released
    }

    /// Applies an acknowledgement and returns the number of messages released; `None` if it covers unsent
    /// ones.
    pub(crate) fn ack(&mut self, acked: u64, now: Time) -> Option<usize> {
        if acked > self.ever_sent {
            return None;
        }
        let before = self.bytes;
        let released = self.release(acked);
        if released > 0 {
            self.beyond.bytes = self.beyond.bytes.saturating_sub((before - self.bytes) / 2);
            self.beyond.messages = self.beyond.messages.saturating_sub(released.div_ceil(2));
            let took = now.saturating_sub(self.progress_at).min(MAX_USUAL_DELAY);
            self.usual = took.max(self.usual - self.usual / 16);
            self.progress_at = now;
        }
        Some(released)
    }

    /// Whether there is something to send.
    pub(crate) fn can_send(&self) -> bool {
        let Some(limit) = self.limit else { return false };
        let Some(next) = self.window.get(self.sent) else { return false };
        limit.messages > 0 && self.sent == 0
            || (self.sent < limit.messages && self.sent_bytes + next.message.cost <= limit.bytes)
    }

    /// The next data frame, with as many consecutive messages as the peer's window allows.
    pub(crate) fn frame(&self) -> Option<(Bytes, Sent)> {
        let limit = self.limit?;
        if !self.can_send() {
            return None;
        }
        let first = self.window.get(self.sent)?;
        let capacity = (self.bytes - self.sent_bytes).min(BATCH.max(first.message.cost));
        let mut batch = Batch::new(self.sent_up_to, first.position, capacity);
        let (mut messages, mut bytes) = (0, 0);
        for entry in self.window.range(self.sent..) {
            let message = &*entry.message;
            let over = self.sent + messages >= limit.messages
                || self.sent_bytes + bytes + message.cost > limit.bytes;
            let hole = entry.position != first.position + messages as u64;
            let (label, payload) = (message.label.as_deref(), &message.payload);
            if (messages > 0 || self.sent > 0) && over || hole || !batch.fits(label, payload) {
                break;
            }
            batch.push(message.sequence, message.kind, label, payload);
            (messages, bytes) = (messages + 1, bytes + message.cost);
        }
        Some((batch.finish(), Sent { messages, bytes, up_to: first.position + messages as u64 }))
    }

    /// Records that the link accepted the frame.
    pub(crate) fn sent(&mut self, sent: &Sent) {
        self.sent += sent.messages;
        self.sent_bytes += sent.bytes;
        self.ever_sent = self.ever_sent.max(sent.up_to);
        self.sent_up_to = sent.up_to;
    }
}

/// What a frame carries.
#[derive(Debug)]
pub(crate) struct Sent {
    messages: usize,
    bytes: usize,
    up_to: u64,
}

#[cfg(test)]
mod tests;
