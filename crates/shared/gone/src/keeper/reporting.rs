//! Publishes the lease's state and the store's outages, and logs each change once.

use common::LogThrottle;
use tokio::sync::watch;

use crate::error::LockError;
use crate::lease::rules::Standing;
use crate::lease::{End, State};
use crate::lock::{Id, Lock};

use super::clock;

/// The sending side of [`Handle::watch`](super::Handle::watch).
pub(super) struct StatePublisher {
    sender: watch::Sender<State>,
    /// The current quarantine has been logged. Without this, each reconnect would log it again.
    has_logged_quarantine: bool,
}

impl StatePublisher {
    pub(super) fn new(sender: watch::Sender<State>) -> Self {
        Self { sender, has_logged_quarantine: false }
    }

    /// Wakes the receivers if the state has changed.
    pub(super) fn publish(&mut self, id: &Id, state: State, outage: &OutageReporter) {
        self.log_quarantine(id, &state, outage);

        self.sender.send_if_modified(|published| {
            if *published == state {
                return false;
            }
            log_transition(id, published, &state);
            *published = state;
            true
        });
    }

    fn log_quarantine(&mut self, id: &Id, state: &State, outage: &OutageReporter) {
        match state {
            // The store cannot be reached, which does not end a quarantine.
            State::Waiting { standing: None, .. } => {}
            // Right after a reconnect the status is still the old one, and the outage may be its cause.
            State::Waiting { standing: Some(Standing::Quarantine), .. } if outage.is_ongoing() => {}
            State::Waiting { standing: Some(Standing::Quarantine), .. } => {
                if !self.has_logged_quarantine {
                    tracing::info!(%id, "the store does not know who held the lease: waiting one expiry");
                }
                self.has_logged_quarantine = true;
            }
            _ => self.has_logged_quarantine = false,
        }
    }
}

fn log_transition(id: &Id, previous: &State, current: &State) {
    match current {
        State::Held { token, .. } if !matches!(previous, State::Held { .. }) => {
            tracing::info!(%id, token, "acquired the lease");
        }
        State::Stopping { token, .. } if !matches!(previous, State::Stopping { .. }) => {
            tracing::info!(%id, token, "the lease is ending");
        }
        State::Ended(End::OtherExpiry { recorded }) => {
            tracing::error!(%id, ?recorded, "other nodes use this id with a different expiry");
        }
        _ => tracing::debug!(%id, state = ?current, "lease"),
    }
}

/// The sending side of [`Handle::outages`](super::Handle::outages).
pub(super) struct OutageReporter {
    /// Why the last attempt to reach the store failed; `None` once a request has succeeded.
    reason: watch::Sender<Option<String>>,
    throttle: LogThrottle,
}

impl OutageReporter {
    pub(super) fn new(reason: watch::Sender<Option<String>>) -> Self {
        Self { reason, throttle: LogThrottle::default() }
    }

    fn is_ongoing(&self) -> bool {
        self.reason.borrow().is_some()
    }

    /// Logs the start of an outage at once, and a change of its reason only after a pause.
    pub(super) fn report_failure(&mut self, id: &Id, error: &LockError) {
        let reason = error.to_string();
        let previous = self.reason.send_replace(Some(reason.clone()));
        if previous.is_none() {
            self.throttle = LogThrottle::default();
        }

        if previous != Some(reason) && self.throttle.admit(clock::now()).is_some() {
            tracing::warn!(%id, %error, "cannot reach the lock store, retrying");
        }
    }

    /// Ends the outage, if there is one.
    pub(super) fn report_success(&self, id: &Id, lock: &dyn Lock) {
        if self.is_ongoing() {
            self.reason.send_replace(None);
            tracing::info!(%id, lock = lock.address(), "the lock store is reachable again");
        }
    }
}
