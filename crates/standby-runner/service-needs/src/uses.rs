//! What a runner can see its service do.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use managed_service::sockets::Endpoint;
use serde::{Deserialize, Serialize};

use crate::coverage::Subject;
use crate::jobs::{Job, JobId, Visitor};
use crate::machine::accounts::AccountKind;

/// Something that the service was seen to do.
#[expect(missing_docs, reason = "a comment on each use says what its fields mean")]
pub enum Use {
    Read(PathBuf),
    Write(PathBuf),
    /// It has written to this file in `/var/log`.
    Log(PathBuf),
    /// These are the programs of its processes.
    Run(BTreeSet<PathBuf>),
    /// It has opened this directory.
    List(PathBuf),
    /// It needs this directory, but not the files in it, such as its logs or its sockets.
    Volatile(PathBuf),
    /// It has read `/etc/hosts`.
    HostNames,
    /// It has read `/etc/shadow`.
    Passwords,
    /// It has read this file, which is as this package has it.
    Package {
        name: String,
        file: PathBuf,
    },
    /// It acts as these users and groups, or has files of theirs.
    Ids(BTreeSet<(AccountKind, u32)>),
    Call(Daemon),
    /// Another process has been at work in its directories.
    Visit {
        visitor: Visitor,
        is_change: bool,
    },
    /// That process was one of this job.
    Job(JobId),
    /// The jobs of the machine, and those of them whose commands name its files.
    Schedule {
        all: Arc<[Job]>,
        naming: BTreeSet<JobId>,
    },
    /// See [`crate::bare::Watch::strays`].
    Strays(BTreeMap<PathBuf, Option<PathBuf>>),
    /// The result of a search of its containers, and the test whether one of them has a file in a volume.
    InContainers {
        found: BTreeMap<PathBuf, PathBuf>,
        is_in_volume: Box<dyn Fn(&Path) -> bool + Send>,
    },
}

/// Another program of the same machine, of which the service is a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Daemon {
    /// Where the service has connected to it.
    pub endpoint: Endpoint,
    /// `None` if systemd has not started it as a service.
    pub unit: Option<String>,
    /// It has files that a failover would leave behind.
    pub keeps_data: bool,
}

impl Daemon {
    /// What `ignore` takes for it.
    pub(crate) fn subject(&self) -> Subject {
        match (&self.unit, &self.endpoint) {
            (Some(unit), _) => Subject::Unit(unit.clone()),
            (None, Endpoint::Path(path)) => Subject::Path(path.clone()),
            (None, Endpoint::Port(number)) => Subject::Port(*number),
        }
    }
}
