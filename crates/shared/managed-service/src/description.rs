//! What an installer can learn about a service from systemd or Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const MOST_CGROUPS: usize = 1000;

/// A service as it is installed on this machine.
#[derive(Debug, Default)]
pub struct Description {
    /// A short name, such as that of its first unit.
    pub name: String,
    /// The processes of its units.
    pub pids: Vec<i32>,
    /// The processes of each of its containers, by its name.
    pub containers: BTreeMap<String, Vec<i32>>,
    /// Directories that it is set up to write to.
    pub directories: BTreeSet<PathBuf>,
    /// Files and directories that may have its settings.
    pub settings: BTreeSet<PathBuf>,
    /// The files that define its units.
    pub unit_files: BTreeSet<PathBuf>,
    /// The names of all its units.
    pub units: BTreeSet<String>,
    /// The units of the service that are active timers, sockets or paths.
    pub triggers: BTreeSet<String>,
    /// The command lines, variables and other options of its units that may name paths.
    pub commands: Vec<String>,
    /// The command lines that start it.
    pub starts: Vec<String>,
    /// How it starts a container or a unit that no runner could stop, and what to do instead.
    pub unfenced: Vec<String>,
    /// Why no other machine could start it, and what to change.
    pub ties_to_machine: Vec<String>,
    /// The users that its units run as.
    pub users: BTreeSet<String>,
    /// The TCP ports that Docker publishes, or at which systemd listens for it.
    pub ports: BTreeSet<SocketAddr>,
    /// The UDP ports that Docker publishes.
    pub udp_ports: BTreeSet<u16>,
    /// The id of each image that it needs, by name. `None` if the image is missing.
    pub images: BTreeMap<String, Option<String>>,
    /// What a runner would not protect, each as the end of a sentence.
    pub not_covered: Vec<String>,
}

/// A service of this machine that runs, or that a timer or a socket will start.
#[derive(Debug, Default)]
pub struct OtherService {
    /// The name of its unit.
    pub unit: String,
    /// The active timers, sockets and paths that start it.
    pub triggers: Vec<String>,
    /// What it uses.
    pub description: Description,
}

/// The command line of a process, beginning with its program. Empty if it has ended.
pub fn arguments_of(pid: i32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect()
}

/// The processes in and below a cgroup. It may block.
pub fn pids_in_cgroup(top: &Path) -> Vec<i32> {
    let mut pids = Vec::new();
    let mut pending = vec![top.to_owned()];
    for _ in 0..MOST_CGROUPS {
        let Some(cgroup) = pending.pop() else { break };
        let listed = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
        pids.extend(listed.lines().filter_map(|pid| pid.parse::<i32>().ok()));

        let entries = cgroup.read_dir().into_iter().flatten().flatten();
        pending.extend(
            entries
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(|entry| entry.path()),
        );
    }
    pids
}
