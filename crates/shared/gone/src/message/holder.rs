//! Receiving side for one id: decides what the child gets, and what may be acknowledged.
//!
//! Pure: frames and the child's progress come in, deliveries and answers go out. `R` is the route back to a sender.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::message::error::LinkUpError;
use crate::message::frame::{About, Body, Frame, Refusal, SenderId};
use crate::message::stdin::Form;
pub use crate::message::stdin::{Delivery, Origin};

/// Limits of a holder, for each id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderLimits {
    /// Maximum number of unacknowledged messages. At the limit, none is accepted until the child acknowledges
    /// some. A child that acknowledges messages itself must do so at least once per this many messages.
    pub in_flight: usize,
    /// Maximum size of unacknowledged messages. Both limits can be exceeded by one frame: 64 KiB, or one
    /// message.
    pub in_flight_bytes: usize,
    /// Maximum message size, in bytes.
    pub max_message: usize,
    /// Maximum number of senders tracked. If an evicted sender resends a message because the acknowledgement
    /// was lost, the child gets that message twice.
    pub senders: usize,
}

impl Default for HolderLimits {
    fn default() -> Self {
        Self { in_flight: 1024, in_flight_bytes: 16 << 20, max_message: 1 << 20, senders: 10_000 }
    }
}

impl HolderLimits {
    /// # Errors
    /// [`LinkUpError::Limits`] for limits that allow no message, or too few senders.
    pub fn check(&self) -> Result<(), LinkUpError> {
        let problem = if self.in_flight == 0 || self.in_flight_bytes == 0 || self.max_message == 0 {
            "limits must be greater than 0"
        } else if self.senders < self.in_flight.saturating_mul(2) {
            "the sender limit must be at least twice the limit of messages in flight"
        } else if self.max_message > 1 << 30 {
            "the maximum message size must not exceed 1 GiB"
        } else {
            return Ok(());
        };
        Err(LinkUpError::Limits(problem))
    }
}

/// An answer to a sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A frame, to a sender that uses the native protocol.
    Frame(Frame),
    /// The empty reply to a legacy node.
    Empty,
}

/// The child acknowledged a message that it was not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command acknowledged message {n}, but has been given only {given} so far")]
pub struct NotGiven {
    /// The number that it acknowledged.
    pub n: u64,
    /// The last number that it was given.
    pub given: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderPhase {
    NotHolder,
    Holding,
    /// There is a child, but it takes no more messages, for this reason.
    Refusing(Refusal),
}

#[derive(Debug)]
struct SenderProgress<R> {
    /// All messages up to here were given to this child, acknowledged elsewhere, or given up.
    taken: u64,
    acked: u64,
    attempt: u32,
    route: R,
    /// When it last sent something. The least recently active senders are evicted first.
    used: u64,
}

#[derive(Debug)]
enum MessageSource<R> {
    Sender(SenderId, u64),
    Legacy(R),
}

#[derive(Debug)]
struct UnackedDelivery<R> {
    n: u64,
    from: MessageSource<R>,
    cost: usize,
}

/// The receiver's state machine for one id on one node.
#[derive(Debug)]
pub struct Holder<R> {
    id: Arc<str>,
    limits: HolderLimits,
    form: Form,
    phase: HolderPhase,
    token: u64,
    n: u64,
    senders: HashMap<SenderId, SenderProgress<R>>,
    clock: u64,
    /// Given to the child, not acknowledged, in the child's order.
    pending: VecDeque<UnackedDelivery<R>>,
    pending_bytes: usize,
    answers: Vec<(R, Answer)>,
}

impl<R: Clone + PartialEq> Holder<R> {
    /// Starts without a lease.
    pub fn new(id: Arc<str>, limits: HolderLimits) -> Self {
        Self {
            id,
            limits,
            form: Form::default(),
            phase: HolderPhase::NotHolder,
            token: 0,
            n: 0,
            senders: HashMap::new(),
            clock: 0,
            pending: VecDeque::new(),
            pending_bytes: 0,
            answers: Vec::new(),
        }
    }

    /// Starts a new child, which gets messages in this format with this token.
    pub fn begin(&mut self, token: u64, form: Form) {
        self.end_child(HolderPhase::Holding, Refusal::Stopping);
        (self.token, self.form, self.n) = (token, form, 0);
    }

    /// Refuses all messages from now on, and acknowledges nothing, because the child is being stopped or closed its
    /// stdin.
    pub fn refuse_all(&mut self, why: Refusal) {
        if self.phase != HolderPhase::NotHolder {
            self.end_child(HolderPhase::Refusing(why), why);
        }
    }

    /// This node does not hold the lease any more.
    pub fn end(&mut self) {
        self.end_child(HolderPhase::NotHolder, Refusal::NotHolder);
    }

    /// Whether the limits are reached, so that no message can be accepted until the child acknowledges some.
    pub fn is_full(&self) -> bool {
        self.phase == HolderPhase::Holding
            && (self.pending.len() >= self.limits.in_flight
                || self.pending_bytes >= self.limits.in_flight_bytes)
    }

    /// Messages given to the child and not acknowledged, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        (self.pending.len(), self.pending_bytes)
    }

    /// Handles a frame of the native protocol, and passes messages for the child to `deliver`, in order.
    pub fn take(&mut self, from: R, frame: Frame, mut deliver: impl FnMut(Delivery)) {
        let about = frame.about;
        if let Some(why) = self.refusal(&about) {
            return self.refuse(from, &about, why, 0);
        }
        match frame.body {
            Body::Data { previous, first, messages } => {
                self.take_data(from, &about, previous, (first, messages), &mut deliver);
            }
            Body::Probe { sent } => {
                let progress = self.senders.get(&about.sender);
                let (acked, taken) = progress.map_or((0, 0), |progress| (progress.acked, progress.taken));
                let body = Body::Ack { acked, taken, probed: sent };
                self.answer(from, Frame { about: self.about(about.sender, about.attempt), body });
            }
            // Only holders send these.
            Body::Ack { .. } | Body::Refused { .. } => {}
        }
    }

    /// Handles a message from a legacy node. Without a child it is dropped: that node gets no reply, and looks up the
    /// holder again.
    pub fn take_original(&mut self, from: R, data: Bytes, deliver: impl FnOnce(Delivery)) {
        if self.phase != HolderPhase::Holding
            || !self.form.takes(&data)
            || data.len() > self.limits.max_message
        {
            return;
        }
        let n = self.add_pending(MessageSource::Legacy(from), data.len());
        deliver(Delivery { n, origin: Origin::Original, data });
    }

    /// The child has accepted its messages up to `n`; `held` is whether the lease is held at this moment.
    ///
    /// # Errors
    /// [`NotGiven`], and nothing is acknowledged.
    pub fn acknowledge(&mut self, n: u64, held: bool) -> Result<(), NotGiven> {
        if self.phase != HolderPhase::Holding {
            return Ok(());
        }
        if !held {
            self.end();
            return Ok(());
        }
        if n > self.n {
            return Err(NotGiven { n, given: self.n });
        }
        // Consecutive messages usually come from one sender, so each run of them gets one entry.
        let mut rows: Vec<(SenderId, u64)> = Vec::new();
        while self.pending.front().is_some_and(|next| next.n <= n) {
            let Some(done) = self.pending.pop_front() else { break };
            self.pending_bytes -= done.cost;
            match (done.from, rows.last_mut()) {
                (MessageSource::Legacy(route), _) => self.answers.push((route, Answer::Empty)),
                (MessageSource::Sender(sender, sequence), Some((same, last))) if *same == sender => {
                    *last = sequence
                }
                (MessageSource::Sender(sender, sequence), _) => rows.push((sender, sequence)),
            }
        }
        for (sender, sequence) in &rows {
            if let Some(progress) = self.senders.get_mut(sender) {
                progress.acked = progress.acked.max(*sequence);
            }
        }
        rows.sort_unstable_by_key(|(sender, _)| sender.0);
        rows.dedup_by_key(|(sender, _)| *sender);
        rows.iter().for_each(|(sender, _)| self.send_ack(*sender));
        Ok(())
    }

    /// The answers since the last call.
    pub fn answers(&mut self) -> impl Iterator<Item = (R, Answer)> {
        self.answers.drain(..)
    }

    fn refusal(&self, about: &About) -> Option<Refusal> {
        match self.phase {
            HolderPhase::NotHolder => Some(Refusal::NotHolder),
            _ if about.token > self.token => Some(Refusal::NotHolder),
            HolderPhase::Refusing(why) => Some(why),
            // Another holder may have acknowledged this message since.
            HolderPhase::Holding if about.token < self.token => Some(Refusal::Turn),
            HolderPhase::Holding => None,
        }
    }

    fn take_data(
        &mut self,
        from: R,
        about: &About,
        mut previous: u64,
        (first, messages): (u64, Vec<Bytes>),
        deliver: &mut impl FnMut(Delivery),
    ) {
        let mut taken = self.note_sender(&from, about);
        let (mut again, mut gap) = (false, false);
        for (sequence, data) in (first..).zip(messages) {
            if sequence <= taken {
                again = true;
            } else if data.len() > self.limits.max_message {
                self.refuse(from.clone(), about, Refusal::TooLarge, sequence);
            } else if !self.form.takes(&data) {
                self.refuse(from.clone(), about, Refusal::Newline, sequence);
            } else if previous > taken {
                // Check the rest too, so that messages that can never be accepted are refused immediately.
                gap = true;
            } else {
                taken = sequence;
                let n = self.add_pending(MessageSource::Sender(about.sender, sequence), data.len());
                deliver(Delivery { n, origin: Origin::Sender { sender: about.sender, sequence }, data });
            }
            previous = sequence;
        }
        if let Some(progress) = self.senders.get_mut(&about.sender) {
            progress.taken = taken;
        }
        if gap {
            self.refuse(from, about, Refusal::Gap, taken + 1);
        } else if again {
            self.send_ack(about.sender);
        }
    }

    /// Records the sender of a frame. Returns the last of its messages that was accepted.
    fn note_sender(&mut self, from: &R, about: &About) -> u64 {
        self.clock += 1;
        if !self.senders.contains_key(&about.sender) && self.senders.len() >= self.limits.senders {
            self.forget();
        }
        let progress = self.senders.entry(about.sender).or_insert_with(|| SenderProgress {
            taken: 0,
            acked: 0,
            attempt: 0,
            route: from.clone(),
            used: 0,
        });
        progress.used = self.clock;
        // A frame from an earlier connection can arrive late. Answers go to the latest one.
        if about.attempt >= progress.attempt {
            (progress.attempt, progress.route) = (about.attempt, from.clone());
        }
        progress.taken
    }

    /// Evicts the least recently active quarter of the senders, except those with unacknowledged messages.
    fn forget(&mut self) {
        let mut ages: Vec<u64> = self.senders.values().map(|progress| progress.used).collect();
        let quarter = ages.len() / 4;
        let (_, limit, _) = ages.select_nth_unstable(quarter);
        let limit = *limit;
        self.senders.retain(|_, progress| progress.used > limit || progress.taken != progress.acked);
    }

    fn add_pending(&mut self, from: MessageSource<R>, bytes: usize) -> u64 {
        self.n += 1;
        // An empty message takes memory too.
        let cost = bytes + 64;
        self.pending_bytes += cost;
        self.pending.push_back(UnackedDelivery { n: self.n, from, cost });
        self.n
    }

    /// Ends delivery to this child. Refuses what it has not acknowledged, so that the senders send it again.
    fn end_child(&mut self, to: HolderPhase, why: Refusal) {
        self.phase = to;
        self.pending_bytes = 0;
        for pending in std::mem::take(&mut self.pending) {
            let MessageSource::Sender(sender, _) = pending.from else { continue };
            let Some(progress) =
                self.senders.get_mut(&sender).filter(|progress| progress.taken != progress.acked)
            else {
                continue;
            };
            progress.taken = progress.acked;
            let (route, attempt) = (progress.route.clone(), progress.attempt);
            let about = self.about(sender, attempt);
            self.refuse(route, &about, why, 0);
        }
        // Also for messages that were skipped, because another holder acknowledged them or they were given up.
        self.senders.values_mut().for_each(|progress| progress.taken = progress.acked);
    }

    fn send_ack(&mut self, sender: SenderId) {
        if let Some(progress) = self.senders.get(&sender) {
            let (route, attempt) = (progress.route.clone(), progress.attempt);
            let body = Body::Ack { acked: progress.acked, taken: progress.taken, probed: 0 };
            self.answer(route, Frame { about: self.about(sender, attempt), body });
        }
    }

    fn refuse(&mut self, to: R, about: &About, why: Refusal, sequence: u64) {
        let about = self.about(about.sender, about.attempt);
        self.answer(to, Frame { about, body: Body::Refused { why, sequence } });
    }

    /// Queues an answer, unless it repeats the last one.
    fn answer(&mut self, to: R, frame: Frame) {
        let answer = (to, Answer::Frame(frame));
        if self.answers.last() != Some(&answer) {
            self.answers.push(answer);
        }
    }

    fn about(&self, sender: SenderId, attempt: u32) -> About {
        About { id: Arc::clone(&self.id), sender, token: self.token, attempt }
    }
}
