//! Receives the requests and inquiries of `gone-runner step-down`.

use std::time::Duration;

use gone::Handle;
use gone::lease::State;
use gone::message::Inbox;
use gone::message::inquiry::JobReport;
use gone::message::step_down::StepDown;
use runner::health::HealthConfig;
use subtle::ConstantTimeEq as _;
use tokio::sync::{mpsc, watch};

use super::progress::Progress;
use super::state_machine::Event;
use crate::config::ReloadableConfig;
use crate::host;

/// How long a runner that has stepped down leaves the lease to the others. If none takes it, the job is down
/// for this time.
#[must_use]
pub fn pause(expiry: Duration) -> Duration {
    expiry.clamp(Duration::from_secs(2), Duration::from_secs(10))
}

/// Turns the requests that name the current lease of `handle` into events.
pub fn requests(inbox: &Inbox, handle: &Handle, id: &str, expiry: Duration) -> mpsc::Receiver<Event> {
    let (events, received) = mpsc::channel(1);
    let id = id.to_owned();
    let owner = handle.owner().to_owned();
    let states = handle.watch();

    inbox.on_step_down(move |request| {
        let (State::Held { token, .. } | State::Stopping { token, .. }) = *states.borrow() else {
            return false;
        };
        let is_accepted = is_addressed_to(request, &id, &owner) && request.token == token;

        if is_accepted {
            // The sender repeats its request until the lease is free, so a full queue loses nothing.
            let _ = events.try_send(Event::StepDown { token, pause: pause(expiry) });
        }
        is_accepted
    });
    received
}

/// Responds to inquiries about the job of `handle`.
pub fn report_progress(
    inbox: &Inbox,
    handle: &Handle,
    id: &str,
    progress: Progress,
    settings: watch::Receiver<ReloadableConfig>,
) {
    let id = id.to_owned();
    let owner = handle.owner().to_owned();

    inbox.on_inquiry(move |lease| {
        if !is_addressed_to(lease, &id, &owner) {
            return None;
        }

        let has_check = AsRef::<HealthConfig>::as_ref(&*settings.borrow()).check.is_some();
        Some(JobReport { state: progress.state(lease.token, has_check), host: host::own_name() })
    });
}

/// Only a sender that can read the store knows the owner.
fn is_addressed_to(request: &StepDown, id: &str, owner: &str) -> bool {
    let knows_owner = bool::from(request.owner.as_bytes().ct_eq(owner.as_bytes()));
    knows_owner && request.id == id
}
