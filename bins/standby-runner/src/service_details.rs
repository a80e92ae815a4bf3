//! What a runner says about the service on its machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use service_needs::images::Images;
use service_needs::{Concern, Finding, Needs, Owners};
use standby::Accepted;

/// The service on one machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ServiceDetails {
    /// What it does now.
    pub state: ServiceState,
    /// The units that somebody has stopped, and that stay so. Version 0.6 does not send it.
    #[serde(default)]
    pub stopped_units: Vec<String>,
    /// Why it last failed here, until it works again.
    pub failure: Option<String>,
    /// What its starts here have shown.
    pub starts: Starts,
    /// It has worked for a few seconds since its last start, and the runner has looked at what it uses.
    pub is_steady: bool,
    /// Present while it stops, and after a planned stop that has failed. Version 0.6 does not send it.
    pub stop: Option<Stop>,
    /// On a standby: what would keep it from starting here, and what to do about that.
    pub obstacle: Option<String>,
    /// Its addresses, from `--port`.
    pub addresses: Vec<String>,
    /// On a standby: those of its addresses at which another program listens.
    pub taken_addresses: Vec<String>,
    /// What the service does that a failover would not protect, and why it might run twice.
    pub warnings: Vec<String>,
    /// What makes a check of `status` fail. Each is among the `warnings` too, where `status --json` shows it.
    pub findings: Vec<Finding>,
    /// The files outside the mirror that must be equal on all machines, as far as this one knows.
    pub compared_files: BTreeSet<PathBuf>,
    /// What else it needs of a machine.
    pub needs: Needs,
    /// The values of the settings that say what the service is.
    pub definition: BTreeMap<String, String>,
    /// What it applies of `protect` and `ignore`.
    pub accepted: Accepted,
    /// Why the runner has started without the ports and units that `protect` has added.
    pub amendments_failure: Option<String>,
    /// The runner is going to restart by itself, for the ports and units that `protect` has changed.
    pub awaits_restart: bool,
    /// The ids that it runs as, and those of its files.
    #[serde(flatten)]
    pub owners: Owners,
    /// Those of a compose project.
    #[serde(flatten)]
    pub images: Images,
}

impl ServiceDetails {
    /// Whether it works, but has not done so for long enough to be judged.
    pub(crate) fn is_settling(&self) -> bool {
        self.state == ServiceState::Working && !self.is_steady
    }

    pub(crate) fn findings_of(&self, concern: Concern) -> impl Iterator<Item = &str> {
        self.findings.iter().filter(move |finding| finding.concern == concern).map(|finding| &*finding.text)
    }

    pub(crate) fn is_finding(&self, warning: &str) -> bool {
        self.findings.iter().any(|finding| finding.text == warning)
    }
}

/// What the starts of the service on one machine have shown. The state directory keeps it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Starts {
    /// When it began to work there in the machine's last term as the primary, in seconds since 1970.
    pub ran_since: Option<u64>,
    /// The epoch of that term.
    pub epoch: u64,
    /// When the service was last seen to work there, in seconds since 1970.
    pub last_ran: Option<u64>,
    /// Present if the last start has failed.
    pub failed: Option<FailedStart>,
}

/// A stop of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stop {
    /// It is under way.
    Running,
    /// The runner has killed the service in a planned stop.
    Killed,
}

impl Stop {
    pub(crate) const ADVICE: &str =
        "what it had not saved is lost; if it needs more time, raise `stop-grace`";
}

/// A start after which the service did not work.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FailedStart {
    /// In seconds since 1970.
    pub time: u64,
    /// How it has failed, and where to look.
    pub reason: String,
    /// The directories, ports and units that `protect` had added to the service by then.
    #[serde(default)]
    pub added: BTreeSet<String>,
}

/// What the service does on one machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// It has not passed its check yet, so clients wait.
    Starting,
    /// It has not begun to listen on any of its ports.
    NotListening,
    /// It takes clients.
    Working,
    /// It has failed its last check, though not yet often enough to be stopped.
    Unhealthy,
    /// It has exited for a pause, and its files are mounted.
    Paused,
    /// It does not run here, or a unit was stopped on request. A state of a later version counts as this one.
    #[default]
    #[serde(other)]
    Stopped,
}
