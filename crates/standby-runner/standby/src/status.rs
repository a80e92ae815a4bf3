//! What `status --json` prints. The installer reads the same type.

use std::net::{IpAddr, SocketAddr};

use common::status::{Check, Outcome};
use serde::{Deserialize, Serialize};

use crate::copy::Local;

/// A group at one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The group's name.
    pub id: String,
    /// The store's address, without secrets.
    pub store: String,
    /// Whether the store has the group. `None` if it does not tell.
    pub exists: Option<bool>,
    /// As in the record, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// As in the record, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_copies: Option<usize>,
    /// As in the record, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The address of the machine that leads.
    pub primary: Option<String>,
    /// Those that keep a copy.
    pub machines: Vec<Row>,
    /// `None` if the store does not list them.
    pub store_members: Option<Vec<StoreMember>>,
    /// Those that follow the group. Empty without a primary.
    #[serde(default)]
    pub backups: Vec<Backup>,
    /// The group is meant to have one machine, so it has no failover, and only a backup can stand in for that one.
    #[serde(default)]
    pub is_alone: bool,
    /// Whether `status` exits with 0.
    pub can_lose_machine: bool,
    /// What to do, in one sentence.
    pub advice: String,
    /// All checks, in the order of their urgency. Empty if the group's record cannot be read.
    pub checks: Vec<Check>,
}

/// The codes of the checks that fail until the owner has used `protect` or `ignore`, or has installed or set something.
pub const CHECKS_OF_COVERAGE: [&str; 15] = [
    "packages_present",
    "accounts_equal",
    "writes_mirrored",
    "files_equal",
    "directories_present",
    "ports_covered",
    "daemons_follow",
    "jobs_follow",
    "standbys_untouched",
    "nothing_undecided",
    "own_packages_current",
    "needs_known",
    "service_fenced",
    "clients_seen",
    "writes_in_files",
];

/// The codes of the checks that fail while a backup is too old, or has a fault.
pub const CHECKS_OF_BACKUPS: [&str; 2] = ["backups_current", "backups_sound"];

/// A backup that follows the group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Backup {
    /// Its machine's name and its directory, as `HOST:DIR`.
    pub name: String,
    /// How old its newest state is. `None` until it has its first copy.
    pub age_seconds: Option<u64>,
    /// Why it is not current, if it is not.
    pub problem: Option<String>,
    /// Why it could not restore all that it lists, or could not bring the service back. Each says what to do.
    #[serde(default)]
    pub faults: Vec<String>,
}

/// One machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// Where the other runners reach it.
    pub address: String,
    /// What it does now.
    pub role: Activity,
    /// It has every change that a client has seen.
    pub in_sync: bool,
    /// How many changes it is behind.
    pub lag: Option<u64>,
    /// The refill that it is getting.
    pub refill: Option<Progress>,
    /// `None` until the present primary has compared it.
    pub comparison: Option<Comparison>,
    /// What it says of its copy.
    pub copy: Option<Local>,
    /// What does not work there.
    pub problems: Vec<String>,
    /// What is not protected there, and why the service might run twice.
    pub warnings: Vec<String>,
    /// Why the service could not start there.
    pub obstacle: Option<String>,
    /// When the service has last worked there, in seconds since 1970.
    #[serde(default)]
    pub last_ran: Option<u64>,
    /// Why its last start there has failed, if it has.
    #[serde(default)]
    pub failed_start: Option<String>,
}

/// What a machine does in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Activity {
    /// It runs the service.
    Primary,
    /// It gets each change.
    Standby,
    /// It catches up.
    Refilling,
    /// It responds, and neither leads nor follows.
    Waiting,
    /// Its runner does not respond.
    Unreachable,
}

/// How far a refill has come.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// What was read to find the differences.
    pub compared_bytes: u64,
    /// What was sent to remove them.
    pub sent_bytes: u64,
}

/// The last comparison with the primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Comparison {
    /// When it ended, in seconds since 1970.
    pub time: u64,
    /// `None` if the copies were equal.
    pub differs_at: Option<String>,
}

/// A voting member of the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreMember {
    /// What the store calls it.
    pub name: String,
    /// The host that it runs on.
    pub host: String,
    /// It responds, and is part of a majority.
    pub is_healthy: bool,
    /// The store's address names its host.
    pub is_in_address: bool,
}

impl Status {
    /// The status of a group about which nothing could be learnt, for this reason.
    pub fn unknown(id: &str, store: &str, advice: String) -> Self {
        Self {
            id: id.to_owned(),
            store: store.to_owned(),
            exists: None,
            epoch: None,
            min_copies: None,
            paused: None,
            primary: None,
            machines: Vec::new(),
            store_members: None,
            backups: Vec::new(),
            is_alone: false,
            can_lose_machine: false,
            advice,
            checks: Vec::new(),
        }
    }

    /// Whether any one machine can be lost, as far as the group has been told what its service consists of. The state
    /// of its backups does not count.
    pub fn is_whole(&self) -> bool {
        let mut failed = self.checks.iter().filter(|check| check.result == Outcome::Failed).peekable();
        let is_for_owner = |check: &Check| {
            CHECKS_OF_COVERAGE.iter().chain(&CHECKS_OF_BACKUPS).any(|code| check.code == *code)
        };
        let awaits_owner = failed.peek().is_some() && failed.all(is_for_owner);
        self.can_lose_machine || awaits_owner
    }

    /// The machine with this address.
    pub fn machine(&self, ip: IpAddr) -> Option<&Row> {
        self.machines.iter().find(|machine| machine.ip() == Some(ip))
    }
}

impl Row {
    /// A machine of which only the address is known.
    pub fn unreachable(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            role: Activity::Unreachable,
            in_sync: false,
            lag: None,
            refill: None,
            comparison: None,
            copy: None,
            problems: Vec::new(),
            warnings: Vec::new(),
            obstacle: None,
            last_ran: None,
            failed_start: None,
        }
    }

    /// `None` if its address has a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.parse::<SocketAddr>().ok().map(|address| address.ip())
    }

    /// Whether its runner does.
    pub fn responds(&self) -> bool {
        self.role != Activity::Unreachable
    }
}

impl Activity {
    /// The word for it in the table, and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::Refilling => "refilling",
            Self::Waiting => "waiting",
            Self::Unreachable => "unreachable",
        }
    }
}

impl StoreMember {
    /// `None` if its host is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }
}
