//! The backlog of events for one application, with credit-based flow control. Pure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use cluster::Event;
use zmq_link::Multipart;

use super::frames::{self, FrameArena, Subscription};
use super::{LARGEST, PORTION};
use crate::custody::Claim;
use crate::event::cost;
use crate::ring::{Batch, Resumed, Ring};

/// Bytes of events sent to an application at once.
const PORTION_BYTES: usize = 1 << 20;

/// Limits on one application's buffers, and its stall timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum number of events buffered for it, and of its messages buffered for the cluster.
    pub messages: usize,
    /// Maximum size in bytes of each of those two buffers.
    pub bytes: usize,
    /// How long it may read nothing while its buffer is full.
    pub stall_timeout: Duration,
}

/// The buffered events, in order.
#[derive(Debug)]
pub struct Backlog {
    slices: VecDeque<BatchSlice>,
    /// New events in all slices.
    count: usize,
    bytes: usize,
    /// The number of the first new event. Earlier ones arrived while the application was disconnected.
    new_from: u64,
    /// Number of events that the application can take.
    credit: u64,
    /// The credit that it granted last.
    last_credit: u64,
    /// It accepts several messages combined into one.
    in_batches: bool,
    marks_direct: bool,
    /// `None` until the application has subscribed, by granting credit.
    claim: Option<Claim>,
    /// Gaps and states that it was sent and has not granted credit for. They are no events of the ring.
    unconfirmed_notices: u64,
    left_out: u64,
    /// The messages lost before the next one were reported.
    reported_missed: bool,
    /// Since when the backlog has been full without the application reading anything.
    full_since: Option<Instant>,
    /// Whether the application has stalled, and so no longer causes back-pressure.
    stalled: bool,
    /// The number of the next event to be offered; earlier ones are ignored if offered again.
    next: u64,
    /// If the application counts events: the number that it will assign to the next one.
    counts: Option<u64>,
    ring: Ring,
    arena: FrameArena,
}

/// Consecutive events of a batch.
#[derive(Debug)]
struct BatchSlice {
    batch: Arc<Batch>,
    next: usize,
    end: usize,
    /// Only new events count towards the limits; otherwise a replay would block the other applications.
    is_new: bool,
    /// It reports a gap, and its numbers belong to other events.
    is_notice: bool,
}

impl Backlog {
    /// The backlog of an application that subscribes to this ring and resumes at `resumed`. `missed` is a
    /// number of further events to report as lost.
    pub fn new(
        subscription: &Subscription,
        ring: &Ring,
        resumed: Resumed,
        missed: u64,
        claim: Option<Claim>,
    ) -> Self {
        let Resumed { batches, from, next, .. } = resumed;
        let mut backlog = Self {
            slices: VecDeque::new(),
            count: 0,
            bytes: 0,
            new_from: next,
            credit: subscription.credit.unwrap_or(0),
            last_credit: 0,
            in_batches: subscription.in_batches,
            marks_direct: subscription.marks_direct,
            claim,
            unconfirmed_notices: 0,
            left_out: missed + resumed.missed,
            reported_missed: false,
            full_since: None,
            stalled: false,
            next,
            counts: subscription.cursor.is_some().then_some(from),
            ring: ring.clone(),
            arena: FrameArena::default(),
        };
        if let Some(claim) = &backlog.claim {
            claim.skip(from..from + resumed.missed);
        }
        for (batch, at) in batches {
            backlog.close_gap(batch.at, batch.first + at as u64);
            let end = batch.events.len();
            backlog.add(batch, at, end);
        }
        backlog
    }

    /// Whether it counts its events, to resume after a reconnect.
    pub fn is_counted(&self) -> bool {
        self.counts.is_some()
    }

    /// Adds credit that the application granted. That confirms as many of the events that it was sent.
    pub fn add_credit(&mut self, credit: u64) {
        let for_notices = credit.min(self.unconfirmed_notices);
        self.unconfirmed_notices -= for_notices;
        self.claim.get_or_insert_with(|| self.ring.custody().claim().0).confirm(credit - for_notices);

        self.credit = self.credit.saturating_add(credit);
        if credit > 0 {
            self.last_credit = credit;
            self.note_progress();
        }
    }

    /// How many events the node should take from the cluster at once. While the application is behind, this
    /// is half of its last credit: larger portions would be acknowledged so rarely that senders would
    /// consider this node stalled.
    pub fn portion(&self) -> usize {
        let is_behind = !self.stalled && self.count as u64 > self.credit;
        if is_behind { usize::try_from(self.last_credit / 2).unwrap_or(usize::MAX) } else { usize::MAX }
    }

    /// The application is reading, so it causes back-pressure again.
    fn note_progress(&mut self) {
        (self.stalled, self.full_since) = (false, None);
    }

    fn is_full(&self, bounds: &Bounds) -> bool {
        self.count >= bounds.messages || self.bytes >= bounds.bytes
    }

    /// Until when this application blocks new events; `None` if it does not.
    pub fn holds_until(&mut self, bounds: &Bounds, now: Instant) -> Option<Instant> {
        if !self.is_full(bounds) {
            self.full_since = None;
            return None;
        }
        if self.stalled {
            return None;
        }
        let until = *self.full_since.get_or_insert(now) + bounds.stall_timeout;
        if until <= now {
            self.stalled = true;
            return None;
        }
        Some(until)
    }

    /// Offers a batch of events. Returns how many of them are dropped.
    pub fn offer(&mut self, batch: &Arc<Batch>, bounds: &Bounds) -> u64 {
        if self.claim.is_none() || batch.first < self.next {
            return 0;
        }
        self.next = batch.end();
        let all = batch.events.len();
        let fitting = if self.stalled { self.fitting(&batch.events, bounds) } else { all };
        if fitting > 0 {
            self.close_gap(batch.at, batch.first);
            self.add(Arc::clone(batch), 0, fitting);
        }
        let left_out = (all - fitting) as u64;
        if let Some(claim) = self.claim.as_ref().filter(|_| left_out > 0) {
            claim.skip(batch.end() - left_out..batch.end());
        }
        self.left_out += left_out;
        left_out
    }

    /// How many events a stalled application gets.
    fn fitting(&self, events: &[Event], bounds: &Bounds) -> usize {
        // Let it drain half of its buffer first, so that it sees occasional gaps, not one per event.
        if self.left_out > 0 && self.count > bounds.messages / 2 {
            return 0;
        }
        let mut bytes = self.bytes;
        let fits = |event: &&Event| {
            let fits = bytes < bounds.bytes;
            bytes += cost(event);
            fits
        };
        events.iter().take(bounds.messages.saturating_sub(self.count)).take_while(fits).count()
    }

    fn add(&mut self, batch: Arc<Batch>, next: usize, end: usize) {
        let is_new = batch.first + next as u64 >= self.new_from;
        if is_new {
            self.count += end - next;
            self.bytes += batch.events[next..end].iter().map(cost).sum::<usize>();
        }
        self.slices.push_back(BatchSlice { batch, next, end, is_new, is_notice: false });
    }

    /// Adds a gap for the events dropped before event `before`, then an empty gap as a placeholder for the
    /// members and quorum, whose changes may have been dropped. The gap takes the number of the preceding
    /// event, so that an application that reconnects between the two can still read the dropped events.
    fn close_gap(&mut self, at: SystemTime, before: u64) {
        if self.left_out > 0 {
            let first = before.saturating_sub(self.left_out + 1);
            let gap = [Event::Gap(std::mem::take(&mut self.left_out)), Event::Gap(0)];
            self.add(Arc::new(Batch::new(at, first, Box::new(gap))), 0, 2);
            if let Some(slice) = self.slices.back_mut() {
                slice.is_notice = true;
            }
        }
    }

    /// Sends a cursor if the application would count its next event differently.
    fn count_from(counts: &mut Option<u64>, ring: &Ring, number: u64, messages: &mut Vec<Multipart>) {
        if let Some(counts) = counts
            && *counts != number
        {
            *counts = number;
            messages.push(frames::cursor(ring.id(number.saturating_sub(1))));
        }
    }

    /// Number of buffered events, plus dropped ones that were not reported yet.
    pub fn waiting(&self) -> u64 {
        let of = |event: &Event| if let Event::Gap(count) = event { *count } else { 1 };
        let slices = self.slices.iter().flat_map(|slice| &slice.batch.events[slice.next..slice.end]);
        slices.map(of).sum::<u64>() + self.left_out
    }

    /// Number of events that the application loses if it starts over at event `next`.
    pub fn lost_before(&self, next: u64) -> u64 {
        let coming = if self.claim.is_some() { next.saturating_sub(self.next) } else { 0 };
        self.waiting() + coming
    }

    /// Appends the messages that can be sent to the application now. Returns the number of events.
    pub fn take(&mut self, now: SystemTime, messages: &mut Vec<Multipart>) -> u64 {
        if self.slices.is_empty() && self.credit > 0 {
            self.close_gap(now, self.next);
        }
        let most = self.credit.min(PORTION as u64);
        let (mut taken, mut bytes) = (0, 0);
        while taken < most
            && bytes < PORTION_BYTES
            && let Some(slice) = self.slices.front_mut()
        {
            let (events, at) = (&slice.batch.events[slice.next..slice.end], slice.batch.at);
            let number = slice.batch.first + slice.next as u64;
            // The gap is a separate event, and may use up the credit.
            if let Event::Message(message) = &events[0]
                && message.missed > 0
                && !std::mem::replace(&mut self.reported_missed, true)
            {
                // Number the gap like the preceding event, so that the message itself is still unread.
                Self::count_from(&mut self.counts, &self.ring, number.saturating_sub(1), messages);
                messages.push(frames::missed(&message.node, message.missed, at));
                self.counts = self.counts.map(|counts| counts + 1);
                self.unconfirmed_notices += 1;
                taken += 1;
                continue;
            }
            self.reported_missed = false;
            Self::count_from(&mut self.counts, &self.ring, number, messages);
            let arena = &mut self.arena;
            let (message, count) = match &events[0] {
                Event::Message(first) if self.in_batches && first.content_type.is_none() => {
                    frames::combine(first, events, most - taken, self.marks_direct, arena)
                }
                Event::Message(message) => (frames::of_message(message, self.marks_direct, arena), 1),
                Event::Gap(0) => (frames::membership(&self.ring.membership(), now), 1),
                event => (frames::of_event(event, &slice.batch.data(slice.next)), 1),
            };
            // JSON can be several times as long as the data of a call.
            let fits = message.byte_len() <= LARGEST;
            messages.push(if fits { message } else { frames::gap(1, now) });
            let cost = events[..count].iter().map(cost).sum::<usize>();
            (bytes, taken) = (bytes + cost, taken + count as u64);
            self.counts = self.counts.map(|counts| counts + count as u64);
            match &mut self.claim {
                Some(claim) if !slice.is_notice => claim.hand(number..number + count as u64),
                _ => self.unconfirmed_notices += count as u64,
            }
            if slice.is_new {
                (self.bytes, self.count) = (self.bytes - cost, self.count - count);
            }
            slice.next += count;
            if slice.next == slice.end {
                self.slices.pop_front();
            }
        }
        self.credit -= taken;
        if taken > 0 {
            self.note_progress();
        }
        taken
    }
}

#[cfg(test)]
mod tests;
