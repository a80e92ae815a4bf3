//! What an inspection of units or of a project has found.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The result of one inspection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Why the service could not start here, and what to do.
    pub obstacle: Option<String>,
    /// The ids of the users that its units run as.
    pub users: BTreeMap<String, u32>,
    /// For each image of its project, a checksum that is equal on machines with equal images.
    pub images: BTreeMap<String, String>,
    /// When each of those images was built, in seconds since 1970.
    pub image_times: BTreeMap<String, i64>,
    /// The single files that define its units or its project, which must be equal on all machines.
    pub files: BTreeSet<PathBuf>,
    /// The command lines with which its units start.
    pub starts: Vec<String>,
    /// The directories for logs and sockets that systemd creates at each start of its units.
    pub created_directories: BTreeSet<PathBuf>,
    /// Containers of the project that someone had started beside the runner. They have been stopped.
    pub stopped_strays: Vec<String>,
    /// Units that have become parts of the service, and run outside its slice.
    pub unfenced_units: Vec<String>,
}
