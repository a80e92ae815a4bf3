//! What the service needs of a machine besides the mirror, and what a machine has of that.
//!
//! Each runner reports the [`Needs`] that it has seen. `status` joins them to one [`Question`], and compares the
//! [`Inventory`] with which each machine answers it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use managed_service::sockets::Endpoint;
use serde::{Deserialize, Serialize};
use standby_setup::Account;

/// Each machine has its own version of this file, so only [`HostNames`] are compared.
pub(crate) const HOSTS: &str = "/etc/hosts";

/// What the service has used on one machine, and its owner has not accepted to be without. The files that it has read
/// are in [`ServiceDetails::compared_files`](crate::protocol::ServiceDetails).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Needs {
    /// The directories that it has opened, as it does to list them.
    pub listed_directories: BTreeSet<PathBuf>,
    /// The packages from which it has loaded something.
    pub packages: BTreeSet<String>,
    /// Those of the packages that are the service itself, and not a library. Versions up to 0.6 do not send them.
    pub own_packages: BTreeSet<String>,
    /// Those that it runs as, and those that own its files.
    pub accounts: Vec<Account>,
    /// The directories that it needs without their files, such as those for its logs.
    pub volatile_directories: BTreeSet<PathBuf>,
    /// The local daemons without data that it has called.
    pub daemons: BTreeSet<Daemon>,
    /// It has read `/etc/hosts`.
    pub reads_host_names: bool,
    /// The files that are copied even if their directory could be mirrored, such as those that define it.
    pub single_files: BTreeSet<PathBuf>,
    /// The paths around which no further directory can be mirrored. `None` in a group with `mount`, which takes none.
    pub reserved: Option<Vec<PathBuf>>,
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

/// The needs of all machines together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "each field is that of `Needs`")]
pub struct Question {
    pub files: Vec<PathBuf>,
    pub listed_directories: Vec<PathBuf>,
    pub packages: BTreeSet<String>,
    pub accounts: Vec<Account>,
    pub volatile_directories: BTreeSet<PathBuf>,
    pub endpoints: BTreeSet<Endpoint>,
    pub host_names: bool,
}

impl Question {
    pub(crate) fn is_empty(&self) -> bool {
        let has_no_paths = self.files.is_empty()
            && self.listed_directories.is_empty()
            && self.volatile_directories.is_empty();
        let has_no_names = self.packages.is_empty() && self.accounts.is_empty() && !self.host_names;
        has_no_paths && has_no_names && self.endpoints.is_empty()
    }
}

/// What one machine has of the things in a [`Question`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// In the order of the question.
    pub files: Vec<FileState>,
    /// In the order of the question. The content of each is the names in it.
    pub listed_directories: Vec<FileState>,
    /// The version of each of the packages that it has. `None` without dpkg.
    pub packages: Option<BTreeMap<String, String>>,
    /// In the order of the question: how each account differs, as the end of a sentence about it.
    pub accounts: Vec<Option<String>>,
    /// The volatile directories that the machine lacks.
    pub missing_directories: BTreeSet<PathBuf>,
    /// The endpoints at which nothing listens.
    pub silent_endpoints: BTreeSet<Endpoint>,
    /// `None` unless they were asked for, or if there are too many.
    pub host_names: Option<HostNames>,
}

/// What a machine's `/etc/hosts` says. All names are in lower case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HostNames {
    /// The names of the machine itself. Other machines may know it by other addresses, or not at all.
    pub own: BTreeSet<String>,
    /// The addresses of each other name.
    pub others: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// One machine's version of a file. Its times are in milliseconds since 1970.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileState {
    /// What it has.
    pub content: Fingerprint,
    /// A checksum of what `content` leaves out of a large file. Versions up to 0.6 do not send it.
    #[serde(default)]
    pub remainder: Option<u64>,
    /// The mode and the owners of a regular file.
    pub access: Option<String>,
    /// When its content was written, which a copy or a package may have kept from elsewhere.
    pub written: Option<i64>,
    /// When it came to be as it is on this machine, or was removed. `None` if that was before the machine joined.
    pub changed: Option<i64>,
}

impl FileState {
    /// As far as both machines tell.
    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        let remainders = self.remainder.zip(other.remainder);
        self.content == other.content && remainders.is_none_or(|(own, others)| own == others)
    }
}

impl From<Fingerprint> for FileState {
    fn from(content: Fingerprint) -> Self {
        Self { content, remainder: None, access: None, written: None, changed: None }
    }
}

/// What a machine has at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fingerprint {
    /// Nothing.
    Absent,
    /// A checksum of a file's content, or of where a link leads.
    Present(u64),
    /// With the reason.
    Unreadable(String),
}
