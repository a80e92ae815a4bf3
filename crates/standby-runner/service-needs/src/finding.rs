//! What a runner has found on its machine, and the steps that settle it.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use standby::{Amendments, Item, Supply};

/// Something that a runner has seen on its machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Selects the check.
    pub concern: Concern,
    /// What it is, and the command that settles it.
    pub text: String,
    /// The steps with which `protect` settles it. There are none if that takes a person.
    #[serde(default)]
    pub remedies: Vec<Remedy>,
}

impl Finding {
    /// One that takes a person.
    pub fn new(concern: Concern, text: String) -> Self {
        Self { concern, text, remedies: Vec::new() }
    }
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Concern {
    /// Clients can pass the runner by.
    Port,
    /// `setup` has left it to the owner.
    Undecided,
    /// The service leaves its clients' input unread.
    Hang,
    /// The service calls a daemon whose data stays on its machine.
    Daemon,
    /// The service runs a program that has been replaced.
    OldProgram,
    /// The runner does not apply what the record has of `protect` and `ignore`.
    Amendment,
    /// Other users can get at this machine's copy.
    Privacy,
    /// The runner cannot see all that the service uses.
    BlindSpot,
    /// The service starts something that would outlive the lease.
    Fence,
    /// The service acknowledges writes that are only in memory.
    Memory,
    /// Clients from the network look local to the service.
    ClientAddress,
    /// Clients do not get through this machine to the service.
    Way,
    /// The runner would not come back after a boot.
    Boot,
    /// Data can be left behind. A concern of a later version counts as this one.
    #[serde(other)]
    Write,
}

/// One step that settles a finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Remedy {
    /// Mirrors a directory.
    Mirror {
        /// The primary has it.
        directory: PathBuf,
    },
    /// Lets every machine accept clients at a port.
    Port {
        /// The service listens there.
        number: u16,
    },
    /// Makes a unit a part of the service.
    Unit {
        /// With its kind.
        name: String,
    },
    /// Makes a single file equal on all machines.
    Copy {
        /// Its path.
        file: PathBuf,
        /// Whose version is the newest.
        copy: FileCopy,
    },
    /// Has a machine take something from another.
    Take {
        /// The address of the one that lacks it.
        machine: String,
        /// What it is, and who has it.
        supply: Supply,
    },
    /// Has a machine change something of its own.
    Errand {
        /// Its address.
        machine: String,
        /// What it does.
        errand: Errand,
    },
    /// A step of a later version.
    #[serde(other)]
    Unknown,
}

/// Something that one machine does for `protect`, once it has its accounts and before files are copied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Errand {
    /// It takes a user's password, lock and expiry from another machine.
    TakePassword {
        /// The name.
        user: String,
        /// The address of that machine.
        source: String,
    },
    /// It gives one of its jobs a [guard](crate::guard).
    GuardJob {
        /// The file that this writes.
        file: PathBuf,
    },
}

impl Errand {
    /// What the group's record must name meanwhile. The secret alone, which a backup has too, must not be enough.
    pub fn permission(&self) -> Amendments {
        match self {
            Self::TakePassword { user, source } => {
                let supply = Supply { item: Item::User(user.clone()), source: source.clone() };
                Amendments { supplies: [supply].into(), ..Amendments::default() }
            }
            Self::GuardJob { file } => Amendments { files: [file.clone()].into(), ..Amendments::default() },
        }
    }

    /// Whether these amendments have that.
    pub fn is_permitted_by(&self, recorded: &Amendments) -> bool {
        let Amendments { supplies, files, .. } = self.permission();
        supplies.is_subset(&recorded.supplies) && files.is_subset(&recorded.files)
    }
}

impl fmt::Display for Errand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakePassword { user, source } => {
                write!(out, "{user} gets the password, lock and expiry of {source}")
            }
            Self::GuardJob { file } => {
                write!(out, "{} gets a test, so that its job runs only on the primary", file.display())
            }
        }
    }
}

/// The version of a file that all machines are to have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileCopy {
    /// The address of the machine that has it.
    pub source: String,
    /// The file was removed there.
    pub is_removal: bool,
}
