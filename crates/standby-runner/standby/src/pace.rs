//! Whether the service is slowed down so that another copy can catch up.
//!
//! A refill ends when one round is small enough to be read while the service waits. Under a busy writer that may
//! never happen by itself.

use std::time::Duration;

/// The delay of each change doubles from the first value up to the second.
const SHORTEST_DELAY: Duration = Duration::from_micros(100);
const LONGEST_DELAY: Duration = Duration::from_millis(100);
/// Spare copies may delay writers for one burst, and then not for nine times as long.
const BURST: Duration = Duration::from_millis(1500);
const REST_FACTOR: u32 = 9;
/// A refill is not catching up once its rounds have not shrunk for this long, and this often.
const PATIENCE: Duration = Duration::from_secs(30);
const PATIENT_ROUNDS: u32 = 4;
/// Nor is it once it has had to begin again this often.
const PATIENT_RESTARTS: u32 = 2;

/// How much the group depends on a copy that is being refilled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Responses wait for it anyway.
    Needed,
    /// A standby beyond `min-copies`.
    Spare,
    /// Not a copy of the group.
    Backup,
}

/// By how much each change is delayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Brake {
    /// At all times.
    pub steady: Duration,
    /// Only while an [`Allowance`] lasts.
    pub rationed: Duration,
}

/// Limits the time in which spare copies delay writers.
#[derive(Debug, Default)]
pub struct Allowance {
    burst_began: Option<Duration>,
}

impl Allowance {
    /// How long a writer may be delayed from now on. Begins a burst if one is due.
    pub fn take(&mut self, now: Duration) -> Duration {
        self.burst_began.take_if(|began| now >= *began + BURST * (1 + REST_FACTOR));
        let began = *self.burst_began.get_or_insert(now);
        (began + BURST).saturating_sub(now)
    }
}

/// The course of one refill. Time counts from its beginning.
#[derive(Debug, Default)]
pub struct Pace {
    /// How often the delay has doubled.
    doublings: u32,
    restarts: u32,
    last_round: Option<Duration>,
    /// The last round that was clearly shorter than all before it: its length, and when it ended.
    best_round: Option<(Duration, Duration)>,
    rounds_since_best: u32,
    next_attempt: Duration,
}

impl Pace {
    /// How long it is until a round may try to be the last one, which blocks changes.
    pub fn until_attempt(&self, now: Duration, urgency: Urgency) -> Duration {
        if urgency == Urgency::Needed { Duration::ZERO } else { self.next_attempt.saturating_sub(now) }
    }

    /// A round was too large to be the last one. It took this long, and blocked changes for a part of that.
    pub fn attempt_failed(&mut self, now: Duration, took: Duration, blocked: Duration) {
        self.next_attempt = now.saturating_sub(took) + blocked * (1 + REST_FACTOR);

        if self.last_round.is_some_and(|last| took > last / 2) {
            self.doublings += 1;
        }
        self.last_round = Some(took);

        if self.best_round.is_none_or(|(best, _)| took < best * 9 / 10) {
            self.best_round = Some((took, now));
            self.rounds_since_best = 0;
        } else {
            self.rounds_since_best += 1;
        }
    }

    /// More has changed than can be noted, so the refill begins again with a comparison.
    pub fn restarted(&mut self) {
        // Another comparison is dear, so it should be the last.
        self.doublings += 4;
        self.restarts += 1;
        self.last_round = None;
        self.best_round = None;
    }

    /// Whether the service changes its files faster than this copy takes them. A backup then fails.
    pub fn is_losing(&self, now: Duration) -> bool {
        let has_stalled = self.rounds_since_best >= PATIENT_ROUNDS
            && self.best_round.is_some_and(|(_, ended)| now >= ended + PATIENCE);
        has_stalled || self.restarts >= PATIENT_RESTARTS
    }

    /// The delay that this refill asks for.
    pub fn brake(&self, urgency: Urgency) -> Brake {
        match urgency {
            Urgency::Needed => Brake { steady: delay(self.doublings), ..Brake::default() },
            Urgency::Spare => Brake { steady: self.last_resort(), rationed: self.final_push() },
            Urgency::Backup => Brake::default(),
        }
    }

    /// A spare copy whose rounds fit into a burst is nearly there, and a moment's quiet gives the group its third
    /// copy back. One behind a slow link would gain nothing by it.
    fn final_push(&self) -> Duration {
        let is_close = self.last_round.is_some_and(|round| round <= BURST);
        if is_close { delay(self.doublings * 2) } else { Duration::ZERO }
    }

    /// With much data, even a modest load changes more during one comparison than can be noted. The group would
    /// then never get its third copy back, however good that machine is.
    fn last_resort(&self) -> Duration {
        delay(4 * (self.restarts + 1).saturating_sub(PATIENT_RESTARTS))
    }
}

fn delay(doublings: u32) -> Duration {
    match doublings.checked_sub(1) {
        None => Duration::ZERO,
        Some(times) => SHORTEST_DELAY.saturating_mul(2_u32.saturating_pow(times)).min(LONGEST_DELAY),
    }
}
