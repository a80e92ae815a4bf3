//! Finds the daemons of this machine that the service calls, such as its database.
//!
//! No event tells of a connection, and one may last only for a request. So this keeps looking while the service has
//! clients, and finds a daemon the sooner, the more it is used.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use managed_service::OpenFiles;
use managed_service::sockets::{self, Endpoint};
use proc_info::Process;
use service_needs::gaps::Gap;
use service_needs::{BlindSpot, Use};
use tokio::time::{Instant, sleep};

use super::usage::tell;
use crate::protocol::Daemon;
use crate::run::examination::data_left_behind;
use crate::run::host::processes::{MOST_DESCRIPTORS, Processes};
use crate::run::host::processor_time;
use crate::run::state::board::Observations;
use crate::run::state::node::Node;
use crate::run::state::term::Service;

/// The pause after a look is this many times its processor time.
const REST_FACTOR: u32 = 200;
const SHORTEST_REST: Duration = Duration::from_millis(50);
const LONGEST_REST: Duration = Duration::from_secs(10);
/// A service that has sent no response for this long gets one look in that time.
const IDLE: Duration = Duration::from_secs(5);
const MOST_ENDPOINTS: usize = 1000;
/// Every machine has the daemons behind these.
const OF_THE_SYSTEM: [&str; 2] = ["/run/systemd", "/run/dbus"];
const PID_OF_SYSTEMD: i32 = 1;

pub(crate) async fn watch(node: &Arc<Node>, service: &Service) -> Infallible {
    let section = node.board.section();

    let error = keep_looking(node, service).await;
    tracing::warn!(%error, "cannot list this machine's sockets");

    section.publish(Observations::of_gaps([Gap::Unknown(BlindSpot::Daemons)]));
    std::future::pending().await
}

async fn keep_looking(node: &Arc<Node>, service: &Service) -> io::Error {
    let mut looker = Looker {
        node: node.clone(),
        processes: service.processes.clone(),
        settled: BTreeSet::new(),
        of_others: BTreeSet::new(),
    };
    let mut responses = service.traffic.responses();
    let mut last_response = Instant::now();

    loop {
        let (looked, cost);
        (looker, (looked, cost)) = threads::blocking(move || {
            let result = processor_time(|| looker.look());
            (looker, result)
        })
        .await;
        if let Err(error) = looked {
            return error;
        }

        if std::mem::replace(&mut responses, service.traffic.responses()) != responses {
            last_response = Instant::now();
        }
        let shortest = if last_response.elapsed() < IDLE { SHORTEST_REST } else { IDLE };
        sleep((cost * REST_FACTOR).clamp(shortest, LONGEST_REST)).await;
    }
}

struct Looker {
    node: Arc<Node>,
    processes: Processes,
    /// The endpoints that are the service's own, or have been recorded.
    settled: BTreeSet<Endpoint>,
    /// The clients' sockets of the last look that are not the service's.
    of_others: BTreeSet<u64>,
}

impl Looker {
    /// It blocks.
    fn look(&mut self) -> io::Result<()> {
        if matches!(self.node.run.service, managed_service::Service::Compose(_)) {
            self.look_from_containers();
        }
        self.look_on_host()
    }

    /// A container's connections are in a network namespace of its own.
    fn look_from_containers(&mut self) {
        for endpoint in sockets::called_from_other_networks(&self.processes.list()) {
            if can_matter(&endpoint) && self.record(&endpoint) && self.settled.len() < MOST_ENDPOINTS {
                self.settled.insert(endpoint);
            }
        }
    }

    fn look_on_host(&mut self) -> io::Result<()> {
        let mut connections = sockets::local_connections()?;
        connections.retain(|connection| {
            !self.settled.contains(&connection.endpoint) && can_matter(&connection.endpoint)
        });

        // Reading the service's descriptors costs the most, so that waits for a new connection.
        if connections.iter().all(|connection| self.of_others.contains(&connection.client)) {
            return Ok(());
        }
        let own = OpenFiles::of(&self.processes.list(), MOST_DESCRIPTORS).socket_inodes;
        self.of_others = connections.iter().map(|connection| connection.client).collect();

        for connection in connections {
            let is_settled = own.contains(&connection.server)
                || own.contains(&connection.client) && self.record(&connection.endpoint);
            if is_settled && self.settled.len() < MOST_ENDPOINTS {
                self.settled.insert(connection.endpoint);
            }
        }
        Ok(())
    }

    /// False if the daemon is not known yet, since systemd has yet to start it for this client.
    fn record(&self, endpoint: &Endpoint) -> bool {
        if self.settled.contains(endpoint) {
            return true;
        }
        let Some(pid) = listener_at(endpoint) else { return false };

        // A service may call itself, also through the runner.
        if pid != std::process::id().cast_signed() && !self.processes.contains(pid) {
            let unit = unit_of(pid);
            let keeps_data = unit.as_ref().is_some_and(|unit| self.keeps_data(unit));
            tell(&self.node, Use::Call(Daemon { endpoint: endpoint.clone(), unit, keeps_data }));
        }
        true
    }

    /// In doubt it does.
    fn keeps_data(&self, unit: &str) -> bool {
        !data_left_behind(&self.node, unit).is_ok_and(|files| files.is_empty())
    }
}

/// JSON takes only text.
fn can_matter(endpoint: &Endpoint) -> bool {
    match endpoint {
        Endpoint::Path(path) => {
            path.to_str().is_some() && !OF_THE_SYSTEM.iter().any(|top| path.starts_with(top))
        }
        Endpoint::Port(_) => true,
    }
}

/// A process other than systemd that has the listening socket.
fn listener_at(endpoint: &Endpoint) -> Option<i32> {
    let inode = *sockets::endpoints().get(endpoint)?;

    proc_info::pids().ok()?.find(|pid| {
        *pid != PID_OF_SYSTEMD && OpenFiles::of(&[*pid], MOST_DESCRIPTORS).socket_inodes.contains(&inode)
    })
}

/// The system's service that has this process.
fn unit_of(pid: i32) -> Option<String> {
    let path = Process::Pid(pid).cgroup()?;

    let unit = path.split('/').find(|name| name.ends_with(".service"))?;
    // The runner of another group passes its clients on to wherever its service and its data are.
    let is_elsewhere = unit.starts_with("user@") || unit.starts_with("standby-runner@");
    (!is_elsewhere).then(|| unit.to_owned())
}
