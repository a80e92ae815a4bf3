//! What a runner says about the service on its machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The service on one machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceDetails {
    /// What it does now.
    pub state: ServiceState,
    /// Why it last failed here, until it works again.
    pub failure: Option<String>,
    /// On a standby: what would keep it from starting here, and what to do about that.
    pub obstacle: Option<String>,
    /// Its addresses, from `--port`.
    pub addresses: Vec<String>,
    /// On a standby: those of its addresses at which another program listens.
    pub taken_addresses: Vec<String>,
    /// What the service does that a failover would not protect, and why it might run twice.
    pub warnings: Vec<String>,
    /// The user id that a command runs as.
    pub uid: Option<u32>,
    /// The ids of the users that its units run as.
    pub users: BTreeMap<String, u32>,
    /// For units: the ids that own the service's files, each with its name on this machine if it has one.
    pub owners: BTreeMap<String, Option<String>>,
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
    /// It does not run here. A state of a later version counts as this one.
    #[default]
    #[serde(other)]
    Stopped,
}
