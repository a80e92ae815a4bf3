//! The state machine of one runner that contends for a lease: its data, and the dispatch of its inputs.
//!
//! **Deadlines are applied before each input,** so a response that arrives late finds its lease already stopping, and
//! cannot make it held again.
//!
//! The transitions are in the modules below this one:
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`waiting`] | when a runner without the lease may take it over |
//! | [`holding`] | when the child starts and stops, and when the lease is released |
//! | [`connection`] | when to connect, and which request to send |
//! | [`once`] | when a job that must run only once has run elsewhere |

mod connection;
mod holding;
mod once;
mod waiting;

use std::time::Duration;

use self::connection::StoreConnection;
use self::waiting::{ObservedRecord, ReportedStatus};
use super::Backoff;
use super::events::{Command, End, Input, RequestId, State};
use super::phase::{AfterRelease, LeaseGrant, LeasePhase};
use super::request_timeout::RequestTimeout;
use super::rules::{Reply, Seen};
use super::timing::Timing;

/// The first pause before a reconnect. Later ones double, up to [`Timing::longest_redial`].
const FIRST_RECONNECT_PAUSE: Duration = Duration::from_millis(10);

/// Settings of a contender.
#[derive(Clone, Debug)]
pub struct Terms {
    /// Lease timing, which must be free of [problems](Timing::problems).
    pub timing: Timing,
    /// The owner in the record. It must be unique to this process.
    pub owner: String,
    /// Acquire the lease immediately if the store has no record and this runner has never seen one. For demos
    /// and tests.
    pub fresh: bool,
    /// Polling interval for a store without notifications.
    pub look_every: Option<Duration>,
}

/// The state machine of one runner for one id.
///
/// Time is CLOCK_BOOTTIME of the runner's host, and must not go back between calls. The caller performs every command
/// in order, passes on every event, and calls again with [`Input::Tick`] at [`Lease::wake_at`].
#[derive(Clone, Debug)]
pub struct Lease {
    terms: Terms,
    /// Time from a requested stop to SIGKILL.
    stop_grace: Duration,
    phase: LeasePhase,
    /// The commands that the current call of [`Lease::handle`] will return.
    commands: Vec<Command>,

    // The connection to the store.
    connection: StoreConnection,
    reconnect_backoff: Backoff,
    timeout: RequestTimeout,
    last_request_id: RequestId,

    // What this runner knows about the record.
    /// The highest token seen. It goes with each acquire request, so that a store that has lost its data notices the
    /// loss and cannot issue a lower one.
    token_floor: u64,
    /// The token of the last lease under which this runner started a child.
    last_held_token: u64,
    observed: Option<ObservedRecord>,
    /// The state of a record that names this runner as its owner, because the response to an acquire request was lost.
    /// No child runs under that lease, so this runner may replace it without waiting.
    unclaimed_lease: Option<Seen>,
    reported_status: Option<ReportedStatus>,
    /// When a waiting runner asks the store next.
    next_read_at: Duration,
    /// The store reported a change after the last request was sent, so its response may be out of date.
    changed_since_request: bool,

    // For a job that must run only once.
    /// See [`Lease::once`].
    runs_once: bool,
    /// The last response on this connection showed a record that had been unchanged for a whole expiry.
    is_expiry_confirmed: bool,
    has_started_child: bool,
}

impl Lease {
    /// Starts contending at `now`.
    pub fn new(terms: Terms, now: Duration) -> Self {
        let timing = terms.timing;
        Self {
            terms,
            stop_grace: timing.grace,
            phase: LeasePhase::Waiting,
            commands: Vec::new(),

            connection: StoreConnection::Down { dial_at: now },
            reconnect_backoff: Backoff::new(FIRST_RECONNECT_PAUSE, timing.longest_redial()),
            timeout: RequestTimeout::new(timing.request_timeout(), timing.longest_request_timeout()),
            last_request_id: 0,

            token_floor: 0,
            last_held_token: 0,
            observed: None,
            unclaimed_lease: None,
            reported_status: None,
            next_read_at: now,
            changed_since_request: false,

            runs_once: false,
            is_expiry_confirmed: false,
            has_started_child: false,
        }
    }

    /// Sets a separate grace period for a requested stop. It may exceed the expiry, because the lease is
    /// renewed meanwhile.
    #[must_use]
    pub fn stop_within(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// Starts as if it had seen this fencing token.
    pub(crate) fn above(self, token_floor: u64) -> Self {
        Self { token_floor, ..self }
    }

    /// Handles one input at `now`, and returns the commands to perform. `jitter` is a random number from 0 to 1, which
    /// spreads the reconnects of different runners.
    pub fn handle(&mut self, now: Duration, input: Input, jitter: f64) -> Vec<Command> {
        self.apply_deadlines(now);

        match input {
            Input::Tick => {}
            Input::Connected => self.on_connected(),
            Input::Disconnected => self.on_connection_lost(now, jitter),
            Input::Answered { id, reply } => self.on_response(now, id, reply),
            Input::Changed => self.on_record_changed(now),
            Input::GiveUp { pause } => self.give_up(now, AfterRelease::Contend { pause }),
            Input::Stop => self.give_up(now, AfterRelease::End),
            Input::ChildDead => self.on_child_dead(now),
        }

        self.drive_connection(now, jitter);
        std::mem::take(&mut self.commands)
    }

    /// When [`Lease::handle`] must be called again; `None` when contending has ended.
    pub fn wake_at(&self) -> Option<Duration> {
        let timing = &self.terms.timing;
        let connection_due_at = self.connection_due_at();

        match &self.phase {
            LeasePhase::Ended(_) => None,
            LeasePhase::BackingOff { until } => Some(connection_due_at.min(*until)),
            LeasePhase::Held(grant) => Some(connection_due_at.min(grant.stop_at(timing))),
            LeasePhase::Releasing { grant, .. } => Some(connection_due_at.min(grant.expires_at(timing))),
            // `Stopping` needs no timer for SIGKILL: the guard has the deadline, and the caller reports the death.
            LeasePhase::Waiting | LeasePhase::Cancelling | LeasePhase::Stopping { .. } => {
                Some(connection_due_at)
            }
        }
    }

    /// The state at `now`. An expired lease is never shown as held, even before the next tick.
    pub fn state(&self, now: Duration) -> State {
        let timing = &self.terms.timing;

        match &self.phase {
            LeasePhase::Waiting | LeasePhase::Cancelling => self.waiting_state(),
            LeasePhase::BackingOff { until } => State::Away { until: *until },
            LeasePhase::Held(grant) => {
                let token = grant.token;
                let deadline = grant.deadline(timing);
                let stop_at = grant.stop_at(timing);
                if now < stop_at {
                    State::Held { token, stop_at, deadline }
                } else {
                    State::Stopping { token, deadline }
                }
            }
            LeasePhase::Stopping { grant, kill_at, .. } => {
                // A stop may take longer than an expiry, but only while the lease is being renewed.
                let deadline = grant.deadline(timing).min(*kill_at);
                State::Stopping { token: grant.token, deadline }
            }
            LeasePhase::Releasing { .. } => State::Releasing,
            LeasePhase::Ended(end) => State::Ended(end.clone()),
        }
    }

    /// The highest fencing token seen so far.
    pub fn floor(&self) -> u64 {
        self.token_floor
    }

    /// The current timeout for connecting to the store, and for each request.
    pub fn request_timeout(&self) -> Duration {
        self.timeout.current()
    }

    fn on_response(&mut self, now: Duration, id: RequestId, reply: Reply) {
        let Some(request) = self.complete_request(now, id) else { return };
        let sent = request.sent;

        match reply {
            Reply::Acquired { token, end_us } => {
                self.on_acquired(now, LeaseGrant::new(token, end_us, sent, &self.terms.timing));
            }
            Reply::Busy(view) if self.has_lost_takeover(sent, &view) => self.end(End::Stopped),
            Reply::Busy(view) => self.on_busy(now, sent, view),
            Reply::OtherExpiry { recorded_ms } => {
                let recorded = Duration::from_millis(recorded_ms);
                self.end(End::OtherExpiry { recorded });
            }
            Reply::Renewed { end_us } => self.on_renewed(now, sent, end_us),
            Reply::Lost(view) => self.on_lease_lost(now, &view),
            Reply::Released => self.finish_release(now),
            Reply::Shown(view) if self.may_only_read(sent) => self.on_read(now, sent, view),
            Reply::Shown(_) => {}
        }
    }

    /// Remembers a token that the store has shown or granted.
    fn raise_token_floor(&mut self, token: u64) {
        self.token_floor = self.token_floor.max(token);
    }

    /// Stops contending for good.
    fn end(&mut self, reason: End) {
        self.phase = LeasePhase::Ended(reason);
        self.disconnect_for_good();
    }
}
