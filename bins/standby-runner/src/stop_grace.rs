//! How long the service may take to stop before the runner kills it.

use std::time::Duration;

use managed_service::Service;

/// What systemd allows a service by default.
const OF_COMMAND: Duration = Duration::from_secs(90);
/// systemd and Docker apply the service's own limit. This one ends the stop of a unit that has none.
const OF_MANAGED: Duration = Duration::from_secs(2 * 3600);
const URGENT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) struct StopGrace {
    /// For a service that works, and may have much to save.
    pub(crate) planned: Duration,
    /// For one that has failed, or that cannot save anything.
    pub(crate) urgent: Duration,
}

impl StopGrace {
    pub(crate) fn new(chosen: Option<Duration>, service: &Service) -> Self {
        let usual = if matches!(service, Service::Command(_)) { OF_COMMAND } else { OF_MANAGED };
        Self { planned: chosen.unwrap_or(usual), urgent: chosen.unwrap_or(URGENT) }
    }
}
