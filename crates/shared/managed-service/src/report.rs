//! What a driver tells its runner. Each report is one line of JSON on the driver's standard output.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// One report.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    /// All units or containers have started. It comes again when a restart has changed something.
    Started(Started),
    /// What others ask of the units has changed.
    Requests(Requests),
    /// Why the service has ended without being asked to, and where its log is.
    Ended(String),
}

/// What an operator, a script or a package has asked of the units. None of it is a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// What that means for the service.
    pub activity: Activity,
    /// The units that stay stopped until somebody starts them.
    pub stopped: Vec<String>,
}

impl Requests {
    /// Names the stopped units in the runner's log.
    pub fn log_stops(&self) {
        for unit in &self.stopped {
            tracing::info!("{unit} was stopped on request, and is not restarted");
        }
    }
}

/// What requests do to a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// It should work.
    #[default]
    Undisturbed,
    /// It runs, but may not respond, because a unit reloads or packages are upgraded.
    Busy,
    /// A unit that its clients may need is stopped, or is being stopped or started.
    Down,
}

/// What the runner has to know about the containers of a service. It is empty for units.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// Where the ports lead that the runner has taken over.
    pub ports: Vec<ContainerPort>,
    /// The ports that Docker still publishes to the network.
    pub published: Vec<PublishedPort>,
    /// The directories and files of the host that a container may write to.
    pub volumes: Vec<PathBuf>,
}

impl Started {
    /// Whether the container of one of its ports has exited since. It blocks.
    pub fn is_outdated(&self) -> bool {
        self.ports.iter().any(|port| std::fs::read_link(format!("/proc/{}/ns/net", port.pid)).is_err())
    }
}

/// A port in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerPort {
    /// The number under which the compose file publishes it.
    pub public: u16,
    /// Its number in the container.
    pub port: u16,
    /// The compose file publishes it only on loopback addresses.
    #[serde(default)]
    pub is_local: bool,
    /// A process in the container's network namespace.
    pub pid: i32,
    /// The container's own addresses.
    pub addresses: Vec<IpAddr>,
    /// The address that the host has for the container.
    pub gateway: Option<IpAddr>,
}

/// A port of the host that leads straight to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishedPort {
    /// A TCP port.
    Tcp(u16),
    /// A UDP port.
    Udp(u16),
}
