//! The state machine of one runner that contends for a lease.

use std::time::Duration;

use super::Backoff;
use super::events::{Command, End, Input, RequestId, State};
use super::request_timeout::RequestTimeout;
use super::rules::{Reply, Seen, Standing, View};
use super::timing::Timing;

/// The first pause before a reconnect; later ones double up to [`Timing::longest_redial`].
const FIRST_REDIAL: Duration = Duration::from_millis(10);

/// Settings of a contender.
#[derive(Clone, Debug)]
pub struct Terms {
    /// Lease timing, which must be free of [problems](Timing::problems).
    pub timing: Timing,
    /// The owner in the record; unique to this process.
    pub owner: String,
    /// Acquire the lease immediately if the store has no record and this runner has never seen one. For demos
    /// and tests.
    pub fresh: bool,
    /// Polling interval for a store without notifications.
    pub look_every: Option<Duration>,
}

/// A lease that the store granted.
#[derive(Clone, Debug)]
pub(super) struct LeaseGrant {
    pub(super) token: u64,
    /// End by the store's clock; sent back with the next renewal.
    pub(super) end_us: u64,
    /// When the last successful request was sent. The deadline counts from here.
    pub(super) sent: Duration,
    pub(super) renew_at: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterRelease {
    Contend { pause: Duration },
    End,
}

#[derive(Clone, Debug)]
pub(super) enum LeasePhase {
    Waiting,
    BackingOff {
        until: Duration,
    },
    /// Stopping, but an acquire request is still pending.
    Cancelling,
    Held(LeaseGrant),
    Stopping {
        grant: LeaseGrant,
        /// End of the grace period, unless the deadline comes first.
        kill_at: Duration,
        /// Another runner may hold it, so it is neither renewed nor released.
        lost: bool,
        after: AfterRelease,
    },
    Releasing {
        grant: LeaseGrant,
        after: AfterRelease,
    },
    Ended(End),
}

#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub(super) id: RequestId,
    pub(super) sent: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum StoreConnection {
    Down { dial_at: Duration },
    Dialing { since: Duration },
    Up { pending: Option<PendingRequest> },
}

/// The last observed state of the record, and since when it is unchanged.
#[derive(Clone, Debug)]
pub(super) struct ObservedRecord {
    pub(super) state: Seen,
    pub(super) since: Duration,
    pub(super) expiry: Duration,
}

/// The state machine of one runner for one id.
///
/// Time is CLOCK_BOOTTIME of the runner's host; it must not go back between calls. The caller performs every command in
/// order, passes on every event, and calls again with [`Input::Tick`] at [`Lease::wake_at`].
#[derive(Clone, Debug)]
pub struct Lease {
    pub(super) terms: Terms,
    pub(super) phase: LeasePhase,
    pub(super) connection: StoreConnection,
    pub(super) redial: Backoff,
    pub(super) timeout: RequestTimeout,
    pub(super) last_id: RequestId,
    /// The highest token seen, so that a store that lost its data cannot issue a lower one.
    pub(super) floor: u64,
    /// The token of the last lease that was held.
    pub(super) last_held: u64,
    pub(super) next_read_at: Duration,
    pub(super) observed: Option<ObservedRecord>,
    /// The record names this process as owner, from a request whose answer was lost. It may be acquired
    /// immediately.
    pub(super) orphan: Option<Seen>,
    /// The record changed since the pending request was sent.
    pub(super) record_changed: bool,
    pub(super) last: Option<(Standing, String)>,
    /// Time from a requested stop to SIGKILL.
    pub(super) stop_grace: Duration,
    /// See [`Lease::once`].
    pub(super) once: bool,
    /// The last answer showed a record that was unchanged for an expiry.
    pub(super) confirmed: bool,
    /// A child was started.
    pub(super) begun: bool,
    pub(super) commands: Vec<Command>,
}

impl Lease {
    /// Starts contending at `now`.
    pub fn new(terms: Terms, now: Duration) -> Self {
        let redial = Backoff::new(FIRST_REDIAL, terms.timing.longest_redial());
        let timeout =
            RequestTimeout::new(terms.timing.request_timeout(), terms.timing.longest_request_timeout());
        let stop_grace = terms.timing.grace;
        Self {
            stop_grace,
            terms,
            phase: LeasePhase::Waiting,
            connection: StoreConnection::Down { dial_at: now },
            redial,
            timeout,
            last_id: 0,
            floor: 0,
            last_held: 0,
            next_read_at: now,
            observed: None,
            orphan: None,
            record_changed: false,
            last: None,
            once: false,
            confirmed: false,
            begun: false,
            commands: Vec::new(),
        }
    }

    /// Sets a separate grace period for a requested stop. It may exceed the expiry, because the lease is
    /// renewed meanwhile.
    #[must_use]
    pub fn stop_within(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// Starts as if it had seen this fencing token.
    pub(crate) fn above(self, floor: u64) -> Self {
        Self { floor, ..self }
    }

    /// Handles one input at `now`, with `chance` from 0 to 1 for jitter, and returns the commands to perform.
    pub fn handle(&mut self, now: Duration, input: Input, chance: f64) -> Vec<Command> {
        // Handle expired deadlines first, whatever the input.
        self.end_expired(now);
        match input {
            Input::Tick => {}
            Input::Connected => {
                if let StoreConnection::Dialing { .. } = self.connection {
                    self.connection = StoreConnection::Up { pending: None };
                }
            }
            Input::Disconnected => self.connection_lost(now, chance),
            Input::Answered { id, reply } => self.answered(now, id, reply),
            Input::Changed => {
                self.next_read_at = self.next_read_at.min(now);
                self.record_changed = true;
            }
            Input::GiveUp { pause } => self.give_up(now, AfterRelease::Contend { pause }),
            Input::Stop => self.give_up(now, AfterRelease::End),
            Input::ChildDead => self.child_dead(now),
        }
        self.perform_due(now, chance);
        std::mem::take(&mut self.commands)
    }

    /// The state at `now`. An expired lease is never shown as held, even before the next tick.
    pub fn state(&self, now: Duration) -> State {
        let timing = &self.terms.timing;
        match &self.phase {
            LeasePhase::Waiting | LeasePhase::Cancelling => {
                let (standing, holder) = match (&self.connection, &self.last) {
                    (StoreConnection::Up { .. }, Some((standing, holder))) => {
                        (Some(*standing), holder.clone())
                    }
                    _ => (None, String::new()),
                };
                State::Waiting { standing, holder }
            }
            LeasePhase::BackingOff { until } => State::Away { until: *until },
            LeasePhase::Held(grant) => {
                let (token, deadline) = (grant.token, grant.sent + timing.kill_after());
                let stop_at = grant.sent + timing.stop_after();
                if now < stop_at {
                    State::Held { token, stop_at, deadline }
                } else {
                    State::Stopping { token, deadline }
                }
            }
            LeasePhase::Stopping { grant, kill_at, .. } => {
                // A stop may take longer than the lease, but only while that is renewed.
                let deadline = (*kill_at).min(grant.sent + timing.kill_after());
                State::Stopping { token: grant.token, deadline }
            }
            LeasePhase::Releasing { .. } => State::Releasing,
            LeasePhase::Ended(end) => State::Ended(end.clone()),
        }
    }

    /// The highest fencing token seen so far.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// How long the store gets for a connection and its requests now.
    pub fn request_timeout(&self) -> Duration {
        self.timeout.current()
    }

    fn answered(&mut self, now: Duration, id: RequestId, reply: Reply) {
        let StoreConnection::Up { pending } = &mut self.connection else { return };
        // Ignore answers to requests that were abandoned.
        let Some(pending) = pending.take_if(|pending| pending.id == id) else { return };
        self.redial.reset();
        self.timeout.succeeded(pending.sent, now);
        match reply {
            Reply::Acquired { token, end_us } => {
                let renew_at = pending.sent + self.terms.timing.extend_every;
                self.acquired(now, LeaseGrant { token, end_us, sent: pending.sent, renew_at });
            }
            Reply::Busy(view) if self.is_refused(pending.sent, &view) => self.end(End::Stopped),
            Reply::Busy(view) => self.observe_busy(now, pending.sent, view),
            Reply::OtherExpiry { recorded_ms } => {
                let recorded = Duration::from_millis(recorded_ms);
                self.end(End::OtherExpiry { recorded });
            }
            Reply::Renewed { end_us } => self.renewed(now, pending.sent, end_us),
            Reply::Lost(view) => self.lease_lost(now, &view),
            Reply::Released => self.released(now),
            Reply::Shown(view) if self.may_only_read(pending.sent) => {
                self.observe_read(now, pending.sent, view)
            }
            Reply::Shown(_) => {}
        }
    }

    fn acquired(&mut self, now: Duration, grant: LeaseGrant) {
        (self.observed, self.orphan) = (None, None);
        self.floor = self.floor.max(grant.token);
        let after = match self.phase {
            LeasePhase::Waiting => AfterRelease::Contend { pause: Duration::ZERO },
            LeasePhase::Cancelling => AfterRelease::End,
            _ => return,
        };
        let timing = self.terms.timing;
        let (stop_at, kill_at) = (grant.sent + timing.stop_after(), grant.sent + timing.kill_after());
        if after == AfterRelease::End || now >= stop_at {
            self.phase = LeasePhase::Releasing { grant, after };
            return;
        }
        self.last_held = grant.token;
        self.commands.push(Command::Arm { stop_at, kill_at });
        self.commands.push(Command::Start { token: grant.token });
        self.phase = LeasePhase::Held(grant);
        self.begun = true;
    }

    pub(super) fn observe_busy(&mut self, now: Duration, sent: Duration, view: View) {
        self.floor = self.floor.max(view.token);
        self.last = Some((view.standing, view.address.clone()));
        let own = view.standing == Standing::Held && view.owner == self.terms.owner;
        // Exclude leases that we already held: a delayed renewal can restore one in a store that has lost a
        // newer lease.
        let orphan = own && view.token > self.last_held;
        if let LeasePhase::Cancelling = self.phase {
            if !orphan {
                return self.end(End::Stopped);
            }
            let grant = LeaseGrant { token: view.token, end_us: 0, sent, renew_at: Duration::MAX };
            self.phase = LeasePhase::Releasing { grant, after: AfterRelease::End };
            return;
        }
        if self.ran_elsewhere(&view) {
            return self.end(End::Stopped);
        }
        self.confirmed = false;
        let next_read_after = self.next_read_after(now, sent, &view);
        self.orphan = orphan.then(|| view.seen.clone());
        if self.observed.as_ref().is_none_or(|observed| observed.state != view.seen) {
            let expiry = view.expiry.max(self.terms.timing.expiry);
            self.observed = Some(ObservedRecord { state: view.seen, since: now, expiry });
        }
        let due = self.takeover_at().filter(|at| *at > now);
        self.next_read_at = if self.record_changed || orphan {
            now
        } else {
            due.map_or(next_read_after, |at| at.min(next_read_after))
        };
    }

    /// When to read the record again, unless a notification arrives first.
    fn next_read_after(&self, now: Duration, sent: Duration, view: &View) -> Duration {
        if let Some(every) = self.terms.look_every {
            return now + every;
        }
        let longest = now + self.terms.timing.longest_look();
        if view.standing != Standing::Foreign {
            return longest;
        }
        // A legacy key expires by the store's clock. Read shortly before its end for a more exact time, and again at
        // its end.
        let early = view.remaining / 50;
        let early = if early > Duration::from_millis(10) { early } else { Duration::ZERO };
        (sent + view.remaining - early).clamp(now + Duration::from_millis(1), longest)
    }

    fn renewed(&mut self, now: Duration, sent: Duration, end: u64) {
        let timing = self.terms.timing;
        let deadline = sent + timing.kill_after();
        // Another runner may have held the lease since then, and the store may have lost that lease and
        // restored ours.
        let over = |grant: &LeaseGrant| now >= grant.sent + timing.kill_after();
        match &mut self.phase {
            LeasePhase::Stopping { grant, lost, .. } if over(grant) => *lost = true,
            LeasePhase::Releasing { grant, .. } if over(grant) => self.released(now),
            LeasePhase::Held(grant) => {
                let stop_at = sent + timing.stop_after();
                (grant.sent, grant.end_us, grant.renew_at) = (sent, end, sent + timing.extend_every);
                self.commands.push(Command::Arm { stop_at, kill_at: deadline });
            }
            LeasePhase::Stopping { grant, kill_at, .. } => {
                (grant.sent, grant.end_us, grant.renew_at) = (sent, end, sent + timing.extend_every);
                let kill_at = (*kill_at).min(deadline);
                self.commands.push(Command::Arm { stop_at: now, kill_at });
            }
            LeasePhase::Releasing { grant, .. } => grant.sent = sent,
            _ => {}
        }
    }

    /// The store says that another runner holds the lease.
    fn lease_lost(&mut self, now: Duration, view: &View) {
        self.floor = self.floor.max(view.token);
        match &self.phase {
            LeasePhase::Held(grant) => {
                let grant = grant.clone();
                let after = AfterRelease::Contend { pause: Duration::ZERO };
                self.phase = LeasePhase::Stopping { grant, kill_at: now, lost: true, after };
                self.commands.push(Command::Arm { stop_at: now, kill_at: now });
            }
            LeasePhase::Stopping { .. } => {
                if let LeasePhase::Stopping { kill_at, lost, .. } = &mut self.phase {
                    (*kill_at, *lost) = ((*kill_at).min(now), true);
                }
                self.commands.push(Command::Arm { stop_at: now, kill_at: now });
            }
            LeasePhase::Releasing { .. } => self.released(now),
            _ => {}
        }
    }

    fn give_up(&mut self, now: Duration, after: AfterRelease) {
        match &mut self.phase {
            LeasePhase::Held(grant) => {
                let grace_end = now + self.stop_grace;
                let kill_at = grace_end.min(grant.sent + self.terms.timing.kill_after());
                let grant = grant.clone();
                self.phase = LeasePhase::Stopping { grant, kill_at: grace_end, lost: false, after };
                self.commands.push(Command::Arm { stop_at: now, kill_at });
            }
            LeasePhase::Stopping { after: planned, .. } | LeasePhase::Releasing { after: planned, .. }
                if *planned != AfterRelease::End =>
            {
                *planned = after;
            }
            LeasePhase::Waiting if after == AfterRelease::End => {
                if matches!(&self.connection, StoreConnection::Up { pending: Some(_) }) {
                    self.phase = LeasePhase::Cancelling;
                } else {
                    self.end(End::Stopped);
                }
            }
            LeasePhase::BackingOff { .. } if after == AfterRelease::End => self.end(End::Stopped),
            _ => {}
        }
    }

    fn child_dead(&mut self, now: Duration) {
        if let LeasePhase::Stopping { grant, lost, after, .. } = &self.phase {
            let (grant, lost, after) = (grant.clone(), *lost, *after);
            self.phase = LeasePhase::Releasing { grant, after };
            if lost {
                self.released(now);
            }
        }
    }

    /// This runner no longer holds the lease.
    pub(super) fn released(&mut self, now: Duration) {
        let LeasePhase::Releasing { after, .. } = &self.phase else { return };
        match *after {
            AfterRelease::End => self.end(End::Stopped),
            AfterRelease::Contend { .. } if self.once && self.begun => self.end(End::Stopped),
            AfterRelease::Contend { pause } if pause.is_zero() => {
                (self.phase, self.next_read_at) = (LeasePhase::Waiting, now);
            }
            AfterRelease::Contend { pause } => self.phase = LeasePhase::BackingOff { until: now + pause },
        }
    }

    pub(super) fn end(&mut self, end: End) {
        self.phase = LeasePhase::Ended(end);
        if !matches!(self.connection, StoreConnection::Down { .. }) {
            self.connection = StoreConnection::Down { dial_at: Duration::MAX };
            self.commands.push(Command::Hangup);
        }
    }
}
