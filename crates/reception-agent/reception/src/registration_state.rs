//! State machine of a registration or candidate: decides which request comes next. Pure: time, randomness and
//! answers are arguments.
//!
//! Invariants, tested by a seeded simulation (`tests/it/registration_state.rs`):
//!
//! 1. **A term ends before another can begin.** Its deadline is measured from when the last successful
//!    renewal was sent. Only a renewal extends it.
//! 2. **An ended term never resumes.** A leader that fails to renew in time leaves the queue before it
//!    rejoins, so its next token is larger.
//! 3. **A record that may be gone is checked, not written blindly.** It is created again only after the
//!    server has reported its loss.
//! 4. **At most [`LONGEST_PAUSE`] passes between two attempts.** Every failure is retried, without a limit.
//! 5. **An update is retried until it succeeds** or a new record has its values. After a failure, the record
//!    itself is checked.
//! 6. **Repeated losses of a record increase the back-off**, up to [`LONGEST_LOSS_PAUSE`], so two processes
//!    that fight over one id do not overload the store. A record that was renewed at least once is recreated
//!    immediately.

use std::time::Duration;

use common::Backoff;
use supervise::Boottime;

use crate::backend::{Renewal, Standing, StoredRecord, Turn};
use crate::error::Error;

/// The first pause after a failure; it doubles.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause after a failure.
pub const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The longest pause before recreating a record that keeps getting lost before its first renewal. This pause
/// doubles too.
pub const LONGEST_LOSS_PAUSE: Duration = Duration::from_secs(10);
/// Pauses after failures.
const RETRIES: Backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
/// Pauses after lost records.
const LOSSES: Backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_LOSS_PAUSE);
/// Attempts to remove a record when its holder ends; after that it expires.
const MAX_LEAVE_ATTEMPTS: u32 = 4;

/// A request to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// [`crate::backend::Presence::enter`].
    Enter,
    /// [`crate::backend::Presence::renew`].
    Renew,
    /// [`crate::backend::Candidacy::standing`].
    Standing,
    /// [`crate::backend::Listed::update`].
    Update,
    /// [`crate::backend::Presence::leave`].
    Leave,
}

/// Result of a request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Result of [`Ask::Enter`].
    Entered(Result<StoredRecord, Error>),
    /// Result of [`Ask::Renew`].
    Renewed(Result<Renewal, Error>),
    /// Result of [`Ask::Standing`].
    Stood(Result<Standing, Error>),
    /// Result of [`Ask::Update`].
    Updated(Result<(), Error>),
    /// Result of [`Ask::Leave`].
    Left(Result<(), Error>),
    /// Result of waiting for a change in the queue, or for an alarm.
    Turned(Result<Turn, Error>),
}

/// What to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this request to the store.
    Ask(Ask),
    /// Wait until `until`. Also wake on an alarm if [`RegistrationMachine::is_entered`], and on a change in
    /// the queue if `turns`.
    Wait {
        /// When to call [`RegistrationMachine::tick`] next.
        until: Boottime,
        /// Whether to wait for a change of the queue too.
        turns: bool,
    },
    /// Nothing is left to do: end the task.
    Done,
}

/// The externally visible state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The record is not in the store, or not known to be. Holds the last error, if any.
    Away(Option<Error>),
    /// In the store; a candidate is waiting to lead.
    Present {
        /// The record's creation number; see [`crate::Instance::created`].
        created: u64,
    },
    /// The candidate leads.
    Leading {
        /// The fencing token of this term.
        token: u64,
        /// The end of the term, unless it is renewed.
        until: Boottime,
    },
    /// Ended for good: the record was removed, or is left to expire.
    Left,
}

#[derive(Clone, Debug)]
enum Phase {
    Absent { enter_at: Boottime, why: Option<Error> },
    Present(HeldRecord),
    Leaving { at: Boottime, tries: u32, why: Option<Error>, then: AfterLeaving },
    Left,
}

#[derive(Clone, Debug)]
struct HeldRecord {
    stored: StoredRecord,
    renew_at: Boottime,
    /// After a failure: do not watch the queue before this.
    watch_queue_at: Boottime,
    /// Whether the position in the queue must be read again.
    unsure: bool,
    /// Set while the store lacks the latest values.
    update: Option<Update>,
    /// Whether the record has been renewed since it was created.
    renewed: bool,
    leads: Option<u64>,
    /// The last error; cleared by a successful renewal.
    last_error: Option<Error>,
}

/// A pending update: when to try it next, and how many attempts have failed.
#[derive(Clone, Copy, Debug)]
struct Update {
    at: Boottime,
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterLeaving {
    Enter(Boottime),
    End,
}

/// The state machine of one record or candidate.
#[derive(Clone, Debug)]
pub struct RegistrationMachine {
    candidate: bool,
    renew_every: Duration,
    failures: u32,
    /// Number of consecutive records that were lost before their first renewal.
    losses: u32,
    phase: Phase,
}

impl RegistrationMachine {
    /// Creates the state machine for a record or a candidate.
    pub fn new(candidate: bool, renew_every: Duration, now: Boottime) -> Self {
        Self {
            candidate,
            renew_every,
            failures: 0,
            losses: 0,
            phase: Phase::Absent { enter_at: now, why: None },
        }
    }

    /// Sets the interval between renewals, from the next answer on.
    pub fn renew_every(&mut self, renew_every: Duration) {
        self.renew_every = renew_every;
    }

    /// What to do now. Call [`RegistrationMachine::tick`] first.
    pub fn step(&self, now: Boottime) -> Step {
        match &self.phase {
            Phase::Absent { enter_at, .. } if *enter_at <= now => Step::Ask(Ask::Enter),
            Phase::Absent { enter_at, .. } => Step::Wait { until: *enter_at, turns: false },
            Phase::Leaving { at, .. } if *at <= now => Step::Ask(Ask::Leave),
            Phase::Leaving { at, .. } => Step::Wait { until: *at, turns: false },
            Phase::Left => Step::Done,
            Phase::Present(record) if record.renew_at <= now => Step::Ask(Ask::Renew),
            Phase::Present(record) => {
                let waits = self.candidate && record.leads.is_none();
                let watches_queue = waits && record.watch_queue_at <= now && now < record.stored.until;
                if watches_queue && record.unsure {
                    return Step::Ask(Ask::Standing);
                }
                if record.update.is_some_and(|update| update.at <= now) {
                    return Step::Ask(Ask::Update);
                }
                let mut until =
                    record.renew_at.min(record.update.map_or(Boottime::NEVER, |update| update.at));
                if now < record.stored.until {
                    until = until.min(record.stored.until);
                }
                if waits && now < record.watch_queue_at {
                    until = until.min(record.watch_queue_at);
                }
                Step::Wait { until, turns: watches_queue }
            }
        }
    }

    /// Advances the clock, ending a term that was not renewed in time.
    pub fn tick(&mut self, now: Boottime) {
        if let Phase::Present(record) = &self.phase
            && record.leads.is_some()
            && record.stored.until <= now
        {
            let why = record.last_error.clone();
            self.leave(now, why, AfterLeaving::Enter(now));
        }
    }

    /// Applies the result of a request; `random` is a number from 0 to 1, for jitter.
    pub fn answer(&mut self, now: Boottime, random: f64, answer: Answer) {
        match answer {
            Answer::Entered(result) => self.entered(now, random, result),
            Answer::Renewed(result) => self.renewed(now, random, result),
            Answer::Stood(result) => self.stood(now, random, result),
            Answer::Updated(result) => self.updated(now, random, result),
            Answer::Left(result) => self.left(now, random, result),
            Answer::Turned(result) => self.turned(now, random, result),
        }
        self.tick(now);
    }

    /// Removes the record for good.
    pub fn withdraw(&mut self, now: Boottime) {
        match &mut self.phase {
            Phase::Left => {}
            Phase::Leaving { then, .. } => *then = AfterLeaving::End,
            // A registration that failed may still have taken effect.
            Phase::Absent { why, .. } => {
                let why = why.take();
                self.leave(now, why, AfterLeaving::End);
            }
            Phase::Present(_) => self.leave(now, None, AfterLeaving::End),
        }
    }

    /// Signals that the record's values changed. Schedules an update, unless the record has yet to be created
    /// with them.
    pub fn change(&mut self, now: Boottime) {
        if let Phase::Present(record) = &mut self.phase {
            record.update = Some(Update { at: now, failures: 0 });
        }
    }

    /// The last error while the record exists; cleared by a successful renewal.
    pub fn trouble(&self) -> Option<&Error> {
        if let Phase::Present(record) = &self.phase { record.last_error.as_ref() } else { None }
    }

    /// Whether the record exists with its latest values.
    pub fn is_current(&self) -> bool {
        matches!(&self.phase, Phase::Present(HeldRecord { update: None, .. }))
    }

    /// Leaves the queue, and rejoins it after `pause`.
    pub fn resign(&mut self, now: Boottime, pause: Duration) {
        if let Phase::Present(_) = self.phase {
            self.leave(now, None, AfterLeaving::Enter(now + pause));
        }
    }

    /// The externally visible state at `now`.
    pub fn state(&self, now: Boottime) -> State {
        match &self.phase {
            Phase::Absent { why, .. } | Phase::Leaving { why, .. } => State::Away(why.clone()),
            Phase::Left => State::Left,
            Phase::Present(record) if record.stored.until <= now => State::Away(record.last_error.clone()),
            Phase::Present(HeldRecord { leads: Some(token), stored, .. }) => {
                State::Leading { token: *token, until: stored.until }
            }
            Phase::Present(record) => State::Present { created: record.stored.created },
        }
    }

    /// Whether a record exists that could be lost, so that the task should wait for alarms.
    pub fn is_entered(&self) -> bool {
        matches!(self.phase, Phase::Present(_))
    }

    fn leave(&mut self, now: Boottime, why: Option<Error>, then: AfterLeaving) {
        self.phase = Phase::Leaving { at: now, tries: 0, why, then };
    }

    fn pause(&mut self, random: f64) -> Duration {
        self.failures = self.failures.saturating_add(1);
        RETRIES.pause(self.failures.saturating_sub(1), random)
    }

    fn entered(&mut self, now: Boottime, random: f64, result: Result<StoredRecord, Error>) {
        let Phase::Absent { .. } = self.phase else { return };
        self.phase = match result {
            Ok(stored) => {
                self.failures = 0;
                Phase::Present(HeldRecord {
                    stored,
                    renew_at: now + self.renew_every,
                    watch_queue_at: now,
                    unsure: true,
                    update: None,
                    renewed: false,
                    leads: None,
                    last_error: None,
                })
            }
            Err(error) => Phase::Absent { enter_at: now + self.pause(random), why: Some(error) },
        };
    }

    fn renewed(&mut self, now: Boottime, random: f64, result: Result<Renewal, Error>) {
        let pause = if result.is_err() { self.pause(random) } else { Duration::ZERO };
        let Phase::Present(record) = &mut self.phase else { return };
        match result {
            // A response that arrives after the term has ended does not revive it.
            Ok(Renewal::Kept(until)) if record.leads.is_none() || now < record.stored.until => {
                (self.failures, self.losses) = (0, 0);
                record.renewed = true;
                record.stored.until = record.stored.until.max(until);
                record.renew_at = now + self.renew_every;
                // Reread the queue once per renewal, in case a change notification was lost.
                record.unsure = true;
                record.last_error = None;
            }
            Ok(Renewal::Kept(_)) => {}
            Ok(Renewal::Lost(what)) => {
                self.failures = 0;
                let pause = if record.renewed {
                    Duration::ZERO
                } else {
                    self.losses = self.losses.saturating_add(1);
                    LOSSES.pause(self.losses.saturating_sub(1), random)
                };
                let why = Some(Error::Disconnected { backend: "the record".to_owned(), what });
                self.phase = Phase::Absent { enter_at: now + pause, why };
            }
            Err(error) => {
                record.renew_at = now + pause;
                record.last_error = Some(error);
            }
        }
    }

    fn stood(&mut self, now: Boottime, random: f64, result: Result<Standing, Error>) {
        let pause = if result.is_err() { self.pause(random) } else { Duration::ZERO };
        let Phase::Present(record) = &mut self.phase else { return };
        match result {
            Ok(status) => {
                record.unsure = false;
                if let Standing::Leads(token) = status
                    && now < record.stored.until
                {
                    record.leads = Some(token);
                }
            }
            Err(error) => record.read_failed(now, pause, error),
        }
    }

    fn updated(&mut self, now: Boottime, random: f64, result: Result<(), Error>) {
        let Phase::Present(record) = &mut self.phase else { return };
        let Err(error) = result else {
            record.update = None;
            return;
        };
        // Count these failures separately: a renewal between two attempts may well succeed.
        let failures = record.update.map_or(0, |update| update.failures).saturating_add(1);
        let at = now + RETRIES.pause(failures.saturating_sub(1), random);
        record.update = Some(Update { at, failures });
        record.renew_at = record.renew_at.min(at);
        record.last_error = Some(error);
    }

    fn turned(&mut self, now: Boottime, random: f64, result: Result<Turn, Error>) {
        let pause = if result.is_err() { self.pause(random) } else { Duration::ZERO };
        let Phase::Present(record) = &mut self.phase else { return };
        match result {
            Ok(Turn::Moved) => record.unsure = true,
            Ok(Turn::Alarm) => record.renew_at = now,
            Err(error) => record.read_failed(now, pause, error),
        }
    }

    fn left(&mut self, now: Boottime, random: f64, result: Result<(), Error>) {
        let pause = if result.is_err() { self.pause(random) } else { Duration::ZERO };
        let Phase::Leaving { at, tries, why, then } = &mut self.phase else { return };
        *tries += 1;
        let next = match (result, *then) {
            (Ok(()), AfterLeaving::Enter(enter_at)) => Phase::Absent { enter_at, why: why.take() },
            (Ok(()), AfterLeaving::End) => Phase::Left,
            // Give up, and let the record expire.
            (Err(_), AfterLeaving::End) if *tries >= MAX_LEAVE_ATTEMPTS => Phase::Left,
            (Err(_), _) => {
                *at = now + pause;
                return;
            }
        };
        self.failures = 0;
        self.phase = next;
    }
}

impl HeldRecord {
    /// A read failed: check next whether the record still exists.
    fn read_failed(&mut self, now: Boottime, pause: Duration, error: Error) {
        self.watch_queue_at = now + pause;
        self.renew_at = self.renew_at.min(now + pause);
        self.unsure = true;
        self.last_error = Some(error);
    }
}
