//! Sending side for one id: decides what to send where, when to resend it, and when it has failed.
//!
//! Pure: messages, answers, lookup results and the time come in; [`Action`]s come out. `T` is a value that
//! the caller gets back with the outcome of a message. Times count from any fixed moment.

mod action;
mod availability;
mod window;

pub use action::{Action, Delivered, SendOptions, Whereabouts};

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::Backoff;

use crate::message::error::SendError;
use crate::message::frame::{About, Body, Frame, Refusal, SenderId};
use crate::message::sender::availability::HolderAvailability;
use crate::message::sender::window::{MessageBatch, UnackedMessage, Window};

/// Back-off between attempts without progress; the first attempt is immediate.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// Interval between lookups of a holder that has not answered yet.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);
/// A holder that has sent nothing for this long is looked up again and probed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum interval between probes of a silent holder.
const LONGEST_PROBE: Duration = Duration::from_secs(10);

/// The sender's state machine for one id. The caller must limit the number of messages.
#[derive(Debug)]
pub struct Sender<T> {
    id: Arc<str>,
    me: SenderId,
    next: u64,
    window: Window<T>,
    actions: VecDeque<Action<T>>,
    holder: Option<Whereabouts>,
    /// There is a connection to the holder, or one is being established.
    has_connection: bool,
    availability: HolderAvailability,
    /// Sending is paused until the holder has been looked up again.
    halted: bool,
    /// All messages must be sent again over the same connection.
    restart: bool,
    attempt: u32,
    /// The next sequence to send in this attempt.
    cursor: u64,
    /// The first frame of this attempt was sent.
    tried: bool,
    /// The holder has answered in this attempt, so that the rest may follow.
    answered: bool,
    looking_up: bool,
    look_at: Duration,
    probe_at: Duration,
    probe_pause: Duration,
    pauses: u32,
    last_problem: String,
    /// The holder's last refusal, if there was no lookup since.
    refused: Option<Refusal>,
    /// A lookup was pending when the holder refused, so its result may be outdated.
    outdated: bool,
}

impl<T> Sender<T> {
    /// A sender that has sent nothing.
    pub fn new(id: Arc<str>, me: SenderId) -> Self {
        Self {
            id,
            me,
            next: 1,
            window: Window::new(),
            actions: VecDeque::new(),
            holder: None,
            has_connection: false,
            availability: HolderAvailability::default(),
            halted: true,
            restart: false,
            attempt: 0,
            cursor: 1,
            tried: false,
            answered: false,
            looking_up: false,
            look_at: Duration::ZERO,
            probe_at: Duration::ZERO,
            probe_pause: SILENCE_TIMEOUT,
            pauses: 0,
            last_problem: "the lock store has not responded to the holder lookup".into(),
            refused: None,
            outdated: false,
        }
    }

    /// Queues a message and returns its sequence number; [`Sender::tick`] then sends it.
    pub fn offer(&mut self, now: Duration, data: Bytes, ticket: T, options: SendOptions) -> u64 {
        let sequence = self.next;
        self.next += 1;
        if self.window.is_empty() {
            // No answer was expected so far, so earlier silence or refusals do not count.
            self.availability.refusing = None;
            self.probe_at = now + SILENCE_TIMEOUT;
            self.look_at = if self.halted { self.look_at } else { now + SILENCE_TIMEOUT };
        }
        self.window.push(now, sequence, data, ticket, options);
        sequence
    }

    /// The id of this sender.
    pub fn identity(&self) -> SenderId {
        self.me
    }

    /// Number of unacknowledged messages.
    pub fn unsettled(&self) -> usize {
        self.window.len()
    }

    /// When [`Sender::tick`] must be called at the latest.
    pub fn due(&self) -> Option<Duration> {
        if self.window.is_empty() {
            return None;
        }
        let look = if self.looking_up { Duration::MAX } else { self.look_at };
        Some(look.min(self.window.earliest))
    }

    /// The next action. Must be called until it returns `None`.
    pub fn next_action(&mut self) -> Option<Action<T>> {
        self.actions.pop_front()
    }

    /// Handles timeouts, lookups and sending. Call it when it is due, and after offering messages.
    pub fn tick(&mut self, now: Duration) {
        if now >= self.window.earliest {
            self.fail_timed_out(now);
        }
        if self.window.is_empty() {
            return;
        }
        if !self.looking_up && now >= self.look_at {
            self.looking_up = true;
            self.actions.push_back(Action::LookUp);
        }
        if self.restart && !self.halted {
            self.begin(now);
        }
        self.send(now);
    }

    /// Handles the result of a lookup.
    pub fn looked_up(&mut self, now: Duration, found: Result<Option<Whereabouts>, String>) {
        self.availability.last_available(now);
        self.looking_up = false;
        if std::mem::take(&mut self.outdated) {
            return self.tick(now);
        }
        let found = match found {
            Err(problem) => {
                self.last_problem = problem;
                self.look_at = now + self.pause();
                return self.tick(now);
            }
            Ok(None) => {
                self.last_problem = "nobody holds it".into();
                self.availability.vacant = true;
                self.look_at = now + self.pause();
                self.refused = None;
                let id = self.id.to_string();
                self.fail_unless_waiting(|maybe_taken| SendError::NoHolder { id: id.clone(), maybe_taken });
                return self.tick(now);
            }
            Ok(Some(found)) => found,
        };
        self.availability.vacant = false;
        let same_place = self.holder.as_ref().is_some_and(|holder| holder.is_same_place(&found));
        let newer = self.holder.as_ref().is_none_or(|holder| found.token > holder.token || !same_place);
        if newer {
            self.availability.cut_off = (0, 0);
        }
        let refused = self.refused.take();
        if let Some(why) = refused.filter(|why| !newer && !self.availability.is_starting(now, *why)) {
            let (id, address) = (self.id.to_string(), found.address.clone());
            self.fail_unless_waiting(|maybe_taken| SendError::Refused {
                id: id.clone(),
                address: address.clone(),
                why: why.text().into(),
                maybe_taken,
            });
        }
        if self.halted || newer {
            if !same_place || !self.has_connection {
                (self.has_connection, self.availability.up) = (true, false);
                self.actions.push_back(Action::Connect(found.clone()));
            }
            // The lock may lag behind the token that the holder sent, unless the holder has refused because it lost the
            // lease.
            let trusted = same_place && refused != Some(Refusal::NotHolder);
            let known = self.holder.as_ref().filter(|_| trusted).map_or(0, |holder| holder.token);
            self.holder = Some(Whereabouts { token: found.token.max(known), ..found });
            self.availability.refusing = self.availability.refusing.filter(|_| !newer);
            self.begin(now);
        } else {
            self.look_at = now + if self.answered { SILENCE_TIMEOUT } else { LOOKUP_INTERVAL };
            if now >= self.probe_at && self.tried {
                self.probe_pause = (self.probe_pause * 2).min(LONGEST_PROBE);
                self.probe(now);
            }
        }
        self.tick(now);
    }

    /// Reports that the connection is established.
    pub fn line_up(&mut self, now: Duration) {
        self.availability.last_available(now);
        if !self.availability.up {
            self.availability.up_since = now;
        }
        self.availability.up = self.has_connection;
    }

    /// Reports that the connection ended. The next one is made after a new lookup.
    pub fn line_down(&mut self, now: Duration, why: &str) {
        if self.has_connection {
            if let Some(largest) = self.window.largest_above_limit(self.cursor)
                && self.availability.is_cut_off(now, largest)
            {
                self.fail_content(largest, Refusal::TooLarge);
            }
            self.availability.last_available(now);
            (self.has_connection, self.availability.up) = (false, false);
            let address = self.holder.as_ref().map_or("", |holder| &holder.address);
            self.last_problem = format!("the connection to {address} ended: {why}");
            self.halt(now);
            self.tick(now);
        }
    }

    /// Reports that the handshake with the holder failed. The socket keeps retrying.
    pub fn line_refused(&mut self, now: Duration, why: &str) {
        self.availability.last_available(now);
        self.availability.up = false;
        let address = self.holder.as_ref().map_or(String::new(), |holder| holder.address.clone());
        self.last_problem = format!("no connection to {address}: {why}");
        let id = self.id.to_string();
        self.fail_unless_waiting(|maybe_taken| SendError::Refused {
            id: id.clone(),
            address: address.clone(),
            why: why.into(),
            maybe_taken,
        });
        self.tick(now);
    }

    /// Handles a frame from the holder. Call [`Sender::tick`] after a batch of these.
    pub fn received(&mut self, now: Duration, frame: Frame) {
        self.line_up(now);
        let about = frame.about;
        let current = about.attempt == self.attempt;
        if about.sender != self.me || about.id != self.id {
            if let Body::Refused { why: Refusal::Version, .. } = frame.body {
                self.refused_by_holder(now, Refusal::Version);
            }
            return;
        }
        match frame.body {
            Body::Ack { acked, taken, probed } => {
                self.acknowledged(acked, about.token);
                if !current {
                    return;
                }
                (self.answered, self.availability.refusing) = (true, None);
                self.answer_received(now);
                self.restart |= self.window.misses(taken, probed);
                if taken >= self.availability.cut_off.0 {
                    self.availability.cut_off = (0, 0);
                }
            }
            Body::Refused { why: why @ (Refusal::Newline | Refusal::TooLarge), sequence } => {
                if self.fail_content(sequence, why) {
                    // The holder refused later messages too, because of the gap.
                    self.restart |= sequence < self.cursor;
                    self.answer_received(now);
                }
            }
            Body::Refused { why, .. } if current && !self.halted => match why {
                Refusal::Turn => {
                    self.answer_received(now);
                    if let Some(holder) = &mut self.holder {
                        holder.token = holder.token.max(about.token);
                    }
                    self.restart = true;
                }
                Refusal::Gap if self.pauses == 0 => {
                    self.answer_received(now);
                    self.pauses = 1;
                    self.restart = true;
                }
                _ => self.refused_by_holder(now, why),
            },
            Body::Refused { .. } | Body::Data { .. } | Body::Probe { .. } => {}
        }
    }

    fn refused_by_holder(&mut self, now: Duration, why: Refusal) {
        let address = self.holder.as_ref().map_or("", |holder| &holder.address);
        self.last_problem = format!("the holder at {address} is not accepting messages: {}", why.text());
        // Sending again closes a gap.
        self.refused = Some(why).filter(|why| *why != Refusal::Gap);
        self.availability.last_available(now);
        self.availability.refusing = self.refused.and(self.availability.refusing.or(Some(now)));
        self.outdated = self.looking_up;
        self.halt(now);
    }

    /// Fails a message that the holder rejects; `false` when it is acknowledged or has failed already.
    fn fail_content(&mut self, sequence: u64, why: Refusal) -> bool {
        let Some(entry) = self.window.remove(sequence) else { return false };
        let id = self.id.to_string();
        self.actions.push_back(Action::Settle(entry.ticket, Err(SendError::Content { id, why })));
        true
    }

    /// Pauses sending until the holder has been looked up again.
    fn halt(&mut self, now: Duration) {
        if !self.halted {
            self.halted = true;
            self.look_at = now + self.pause();
        }
    }

    /// The pause before the next attempt; zero before the first.
    fn pause(&mut self) -> Duration {
        let pause = self.pauses.checked_sub(1).map_or(Duration::ZERO, |failures| PAUSES.pause(failures, 1.0));
        self.pauses += 1;
        pause
    }

    fn answer_received(&mut self, now: Duration) {
        self.look_at = now + SILENCE_TIMEOUT;
        self.probe_at = now + SILENCE_TIMEOUT;
        self.probe_pause = SILENCE_TIMEOUT;
    }

    fn acknowledged(&mut self, acked: u64, token: u64) {
        while let Some(entry) = self.window.pop_acknowledged(acked) {
            let delivered = Delivered { sender: self.me, sequence: entry.sequence, token };
            self.actions.push_back(Action::Settle(entry.ticket, Ok(delivered)));
            self.pauses = 0;
        }
    }

    /// Starts a new attempt, which sends all unacknowledged messages.
    fn begin(&mut self, now: Duration) {
        self.attempt = self.attempt.wrapping_add(1);
        self.cursor = 0;
        (self.halted, self.restart, self.tried, self.answered) = (false, false, false, false);
        self.look_at = now + LOOKUP_INTERVAL;
        self.probe_at = now + SILENCE_TIMEOUT;
    }

    /// Sends the first frame of an attempt, and the rest once the holder has answered.
    fn send(&mut self, now: Duration) {
        while !self.halted && (self.answered || !self.tried) {
            let Some(MessageBatch { previous, first, messages }) = self.window.pack(&mut self.cursor) else {
                return;
            };
            let body = Body::Data { previous, first, messages };
            self.actions.push_back(Action::Send(Frame { about: self.about(), body }));
            if !self.tried {
                self.tried = true;
                self.probe(now);
            }
        }
    }

    fn probe(&mut self, now: Duration) {
        let frame = Frame { about: self.about(), body: Body::Probe { sent: self.cursor.saturating_sub(1) } };
        self.probe_at = now + self.probe_pause;
        self.actions.push_back(Action::Send(frame));
    }

    fn about(&self) -> About {
        let token = self.holder.as_ref().map_or(0, |holder| holder.token);
        About { id: Arc::clone(&self.id), sender: self.me, token, attempt: self.attempt }
    }

    /// Fails the messages that do not wait for a holder.
    fn fail_unless_waiting(&mut self, error: impl Fn(bool) -> SendError) {
        self.give_up(|entry| (!entry.wait).then(|| error(entry.sent)));
    }

    fn fail_timed_out(&mut self, now: Duration) {
        self.window.count_from(self.availability.last_available(now));
        let (id, reason) = (self.id.to_string(), self.timeout_reason());
        self.give_up(|entry| {
            (entry.deadline <= now).then(|| SendError::TimedOut {
                id: id.clone(),
                within: entry.timeout.unwrap_or_default(),
                trouble: reason.clone(),
                maybe_taken: entry.sent,
            })
        });
    }

    fn timeout_reason(&self) -> String {
        match &self.holder {
            Some(holder) if !self.halted && self.answered => {
                format!(
                    "its holder at {} is reachable, but the command has not accepted the message",
                    holder.address
                )
            }
            Some(holder) if !self.halted && self.tried && self.availability.refusing.is_none() => {
                // A holder with another key closes the connection without giving a reason.
                let advice = match self.availability.up {
                    true => "",
                    false => "; check that it is reachable and uses the same key",
                };
                format!("no response from its holder at {}{advice}", holder.address)
            }
            _ => self.last_problem.clone(),
        }
    }

    fn give_up(&mut self, why: impl Fn(&UnackedMessage<T>) -> Option<SendError>) {
        for (ticket, error) in self.window.give_up(why) {
            self.actions.push_back(Action::Settle(ticket, Err(error)));
        }
    }
}
