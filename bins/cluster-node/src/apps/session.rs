//! The session of one application: its events, its queued messages and their answers. Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use cluster::{Payload, Receipt, SendError, Target};
use zmq_link::Multipart;

use super::PORTION;
use super::backlog::{Backlog, Bounds};
use super::frames::{self, Outcome};

/// The error for a message that exceeds the limits in the welcome.
const OVER: &str = "too many messages await a response (see the limits in the welcome): wait for \
                    responses, then resend this one";

/// At shutdown, an application that reads nothing for this long gets no more messages.
const PAUSE: Duration = Duration::from_secs(1);

/// The wait for the last events at shutdown: it lasts while applications keep reading, up to a deadline.
#[derive(Debug)]
pub struct LastEvents {
    limit: Instant,
    left: u64,
    until: Instant,
}

impl LastEvents {
    /// A wait that ends by `limit` at the latest.
    pub fn new(limit: Instant) -> Self {
        Self { limit, left: u64::MAX, until: limit }
    }

    /// Until when to wait, given `left` remaining events; `None` to stop waiting.
    pub fn wait(&mut self, left: u64, now: Instant) -> Option<Instant> {
        if left < self.left {
            (self.left, self.until) = (left, self.limit.min(now + PAUSE));
        }
        Some(self.until).filter(|until| left > 0 && now < *until)
    }
}

/// An application that has said hello.
#[derive(Debug)]
pub struct Session {
    /// Its events.
    pub backlog: Backlog,
    /// Sent before everything else.
    welcome: Option<Multipart>,
    /// The limits on unanswered messages that the welcome announced.
    bounds: Bounds,
    pending: VecDeque<(Target, Payload)>,
    pending_bytes: usize,
    over: u64,
    outcomes: Vec<Outcome>,
    /// When something was last sent to it.
    pub last_sent: Instant,
}

impl Session {
    /// A session that starts with this welcome and backlog. `bounds` are the limits in the welcome.
    pub fn new(welcome: Multipart, backlog: Backlog, bounds: Bounds, now: Instant) -> Self {
        Self {
            backlog,
            welcome: Some(welcome),
            bounds,
            pending: VecDeque::new(),
            pending_bytes: 0,
            over: 0,
            outcomes: Vec::new(),
            last_sent: now,
        }
    }

    /// Queues a message from the application, or refuses it, in order, when too many are unanswered.
    pub fn send(&mut self, target: Target, payload: Payload) {
        let cost = payload.bytes.len();
        // Answers that it does not read count too.
        let fits = self.pending.len() + self.outcomes.len() < self.bounds.messages
            && (self.pending.is_empty() || self.pending_bytes + cost <= self.bounds.bytes);
        if self.over > 0 || !fits {
            self.over += 1;
            // The refusal is sent after the answers to the queued messages, if there are any.
            return self.sent(Vec::new());
        }
        self.pending_bytes += cost;
        self.pending.push_back((target, payload));
    }

    /// The next messages for the cluster.
    pub fn to_send(&mut self) -> &[(Target, Payload)] {
        let slice = self.pending.make_contiguous();
        &slice[..slice.len().min(PORTION)]
    }

    /// Whether messages wait for the cluster.
    pub fn has_to_send(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Number of answers and events still to be sent to it.
    pub fn unsent(&self) -> u64 {
        u64::from(self.welcome.is_some()) + self.outcomes.len() as u64 + self.backlog.waiting()
    }

    /// The final messages for it: a gap for the events that it did not read, and the bye. Unsent answers are
    /// lost.
    pub fn end(&mut self, now: SystemTime) -> Vec<Multipart> {
        let lost = Some(self.backlog.waiting()).filter(|lost| *lost > 0);
        let gap = lost.map(|lost| frames::gap(lost, now));
        gap.into_iter().chain(self.backlog.is_counted().then(frames::bye)).collect()
    }

    /// Records the outcomes of the first pending messages.
    pub fn sent(&mut self, outcomes: Vec<Result<Receipt, SendError>>) {
        for outcome in outcomes {
            if let Some((_, payload)) = self.pending.pop_front() {
                self.pending_bytes -= payload.bytes.len();
            }
            self.note(match outcome {
                Ok(Receipt { sequence, accepted, queued, undelivered }) => {
                    Outcome::Sent { count: 1, sequence, accepted, queued, undelivered }
                }
                Err(error) => Outcome::Refused { count: 1, error: error.to_string() },
            });
        }
        if self.pending.is_empty() && self.over > 0 {
            let count = std::mem::take(&mut self.over);
            self.note(Outcome::Refused { count, error: OVER.to_owned() });
        }
    }

    /// Adds an outcome, merged into the last one where possible.
    fn note(&mut self, outcome: Outcome) {
        let joined = self.outcomes.last_mut().is_some_and(|last| last.join(&outcome));
        if !joined {
            self.outcomes.push(outcome);
        }
    }

    /// The messages that can go to it now, and the number of events among them.
    pub fn take(&mut self, at_now: SystemTime, now: Instant) -> (Vec<Multipart>, u64) {
        let mut messages: Vec<_> = self.welcome.take().into_iter().collect();
        messages.extend(self.outcomes.chunks(PORTION).map(frames::sent));
        self.outcomes.clear();
        let events = self.backlog.take(at_now, &mut messages);
        if !messages.is_empty() {
            self.last_sent = now;
        }
        (messages, events)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::apps::frames::Subscription;
    use crate::ring::Ring;

    const BOUNDS: Bounds = Bounds { messages: 4, bytes: 1 << 20, stall_timeout: Duration::from_millis(250) };

    fn session() -> Session {
        let ring = Ring::new(7);
        let backlog = Backlog::new(&Subscription::default(), &ring, ring.resume("").unwrap(), 0, None);
        let mut session = Session::new(Multipart::single("welcome"), backlog, BOUNDS, Instant::now());
        assert_eq!(session.take(SystemTime::UNIX_EPOCH, session.last_sent).0, [Multipart::single("welcome")]);
        session
    }

    fn answer(session: &mut Session) -> Value {
        let (messages, _) = session.take(SystemTime::UNIX_EPOCH, session.last_sent);
        serde_json::from_slice(&messages[0][1]).unwrap()
    }

    fn counts(answer: &Value) -> Vec<u64> {
        answer.as_array().unwrap().iter().map(|outcome| outcome["count"].as_u64().unwrap()).collect()
    }

    #[test]
    fn the_last_events_are_waited_for_while_some_are_taken() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut last = LastEvents::new(at(2500));
        assert_eq!(last.wait(9, at(0)), Some(at(1000)));
        assert_eq!(last.wait(8, at(900)), Some(at(1900)));
        assert_eq!(last.wait(7, at(1800)), Some(at(2500)), "within the limit");
        assert_eq!(last.wait(0, at(1900)), None);
        assert_eq!(last.wait(7, at(2500)), None);
        assert_eq!(LastEvents::new(at(9000)).wait(1, at(9000)), None);
    }

    #[test]
    fn unread_answers_are_bounded() {
        let mut session = session();
        let none: cluster::Names = [].into();
        for sequence in (1..100).step_by(2) {
            session.send(Target::Cluster, "x".into());
            // As the server does: nothing is offered to the cluster when nothing waits for it.
            let count = session.to_send().len();
            if count > 0 {
                // Non-consecutive numbers, so that no two answers merge.
                let receipt = Receipt {
                    sequence,
                    accepted: none.clone(),
                    queued: none.clone(),
                    undelivered: none.clone(),
                };
                session.sent(vec![Ok(receipt); count]);
            }
        }
        assert!(session.outcomes.len() <= BOUNDS.messages + 1, "{:?}", session.outcomes);
        let answer = answer(&mut session);
        assert_eq!(counts(&answer).iter().sum::<u64>(), 50, "each is answered: {answer}");
    }

    #[test]
    fn messages_are_answered_in_order_and_those_over_the_bound_are_refused() {
        let mut session = session();
        for _ in 0..6 {
            session.send(Target::Cluster, "x".into());
        }
        assert_eq!(session.to_send().len(), 4);
        let none: cluster::Names = [].into();
        let receipt = |sequence| {
            Ok(Receipt { sequence, accepted: none.clone(), queued: none.clone(), undelivered: none.clone() })
        };
        session.sent(vec![receipt(1), receipt(2)]);
        session.send(Target::Cluster, "y".into());
        session.sent(vec![receipt(3), Err(SendError::Unknown("n9".into()))]);
        let answer = answer(&mut session);
        assert_eq!(counts(&answer), [3, 1, 3], "{answer}");
        assert!(answer[2]["error"].as_str().unwrap().contains("await a response"));
        assert!(!session.has_to_send());
    }
}
