//! Checks who listens at the private port of a service that keeps its public one.
//!
//! Any local user can bind that port at an address that the service does not have, and would get the clients. And the
//! service may have meant a socket for its own machine alone.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use managed_service::sockets::{self, Socket};
use service_needs::{AccountKind, ids_of_process};
use tokio::sync::Mutex;
use transparent_relay::PrivatePort;

use super::processes::Processes;

/// A busy port cannot afford a look for each client.
const FRESH: Duration = Duration::from_millis(20);

/// An address at which the service itself takes the connections to its private port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) address: IpAddr,
    pub(crate) is_for_network: bool,
}

/// For one run of the service.
pub(crate) struct PortGuard {
    number: u16,
    processes: Processes,
    last: Mutex<Option<Look>>,
}

#[derive(Clone)]
struct Look {
    began: Instant,
    /// The inodes of the listeners that are the service's.
    own: BTreeSet<u64>,
    has_stranger: bool,
    targets: Vec<Target>,
}

impl PortGuard {
    pub(crate) fn new(number: u16, processes: Processes) -> Self {
        Self { number, processes, last: Mutex::default() }
    }

    pub(crate) async fn targets(&self) -> Vec<Target> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(fresh) = last.as_ref().filter(|look| asked < look.began + FRESH) {
            return fresh.targets.clone();
        }

        let (number, processes, earlier) = (self.number, self.processes.clone(), last.clone());
        last.insert(threads::blocking(move || look(number, &processes, earlier)).await).targets.clone()
    }
}

/// It blocks.
fn look(number: u16, processes: &Processes, earlier: Option<Look>) -> Look {
    let began = Instant::now();
    let mut listeners = sockets::listeners();
    listeners.retain(|socket| socket.port == number);

    let (known, had_stranger) = earlier.map(|look| (look.own, look.has_stranger)).unwrap_or_default();
    let has_new = listeners.iter().any(|socket| !known.contains(&socket.inode));
    let users = if has_new { users_of(processes) } else { BTreeSet::new() };

    // Root may bind for the service, as systemd does for a socket unit.
    let is_own =
        |socket: &&Socket| socket.uid == 0 || known.contains(&socket.inode) || users.contains(&socket.uid);
    let own: BTreeSet<u64> = listeners.iter().filter(is_own).map(|socket| socket.inode).collect();

    let stranger = listeners.iter().find(|socket| !is_own(socket));
    if let Some(Socket { uid, .. }) = stranger.filter(|_| !had_stranger) {
        tracing::warn!(
            uid,
            "another user listens on the service's private port {number}, and gets no clients: stop that program"
        );
    }

    let targets = PrivatePort::ADDRESSES
        .into_iter()
        .filter_map(|address| target_at(address, &listeners, &own))
        .collect();
    Look { began, own, has_stranger: stranger.is_some(), targets }
}

fn users_of(processes: &Processes) -> BTreeSet<u32> {
    let accounts = processes.list().into_iter().flat_map(ids_of_process);
    accounts.filter(|(kind, _)| *kind == AccountKind::User).map(|(_, id)| id).collect()
}

/// The kernel prefers a listener at that very address, then a wildcard of its version of IP, and then that of IPv6.
fn target_at(address: IpAddr, listeners: &[Socket], own: &BTreeSet<u64>) -> Option<Target> {
    let rank = |socket: &Socket| match socket.ip {
        ip if ip == address => Some(0),
        ip if ip.is_unspecified() && ip.is_ipv4() == address.is_ipv4() => Some(1),
        ip => (ip.is_unspecified() && ip.is_ipv6()).then_some(2),
    };
    let best = listeners.iter().filter_map(rank).min()?;
    let mut chosen = listeners.iter().filter(|socket| rank(socket) == Some(best));

    let is_for_network =
        chosen.clone().all(|socket| PrivatePort::is_for_network(socket.ip, socket.has_interface));
    chosen.all(|socket| own.contains(&socket.inode)).then_some(Target { address, is_for_network })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A `+` marks an address for the network.
    fn described(service: &[&str], strangers: &[&str]) -> String {
        let socket = |(ip, inode): (&&str, u64)| Socket {
            ip: ip.trim_end_matches("%lo").parse().unwrap(),
            port: 1,
            inode,
            uid: 1,
            has_interface: ip.ends_with("%lo"),
        };
        let listeners: Vec<Socket> = service.iter().chain(strangers).zip(0..).map(socket).collect();
        let own = (0..service.len() as u64).collect();

        let targets =
            PrivatePort::ADDRESSES.into_iter().filter_map(|address| target_at(address, &listeners, &own));
        let text =
            |target: Target| format!("{}{}", target.address, if target.is_for_network { "+" } else { "" });
        targets.map(text).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_socket_on_loopback_is_only_for_local_clients() {
        assert_eq!(described(&["127.0.0.1", "::1"], &[]), "127.0.0.1 ::1");
        assert_eq!(described(&["127.0.0.1", "127.0.0.2", "::1%lo"], &[]), "127.0.0.2+ 127.0.0.1 ::1+");
        assert_eq!(described(&["::"], &[]), "127.0.0.2+ 127.0.0.1+ ::1+");
    }

    #[test]
    fn a_stranger_gets_no_client_and_keeps_none_from_the_service() {
        assert_eq!(described(&[], &["0.0.0.0"]), "");
        assert_eq!(described(&["0.0.0.0"], &["::1"]), "127.0.0.2+ 127.0.0.1+");
        assert_eq!(described(&["127.0.0.1"], &["127.0.0.2"]), "127.0.0.1");
    }
}

#[cfg(test)]
mod as_root {
    use std::net::TcpStream;

    use testkit::{Program, eventually, free_port};

    use super::*;

    #[tokio::test]
    async fn a_listener_is_known_by_its_user() {
        testkit::needs::root();
        let number = free_port();
        let listen = format!(
            "import os, socket, time; os.setuid(54321); port = socket.create_server(('127.0.0.2', {number})); time.sleep(60)"
        );
        let _program = Program::new("python3").args(["-c", &listen]).start();
        let connect = async || TcpStream::connect(("127.0.0.2", number)).ok();
        eventually("it to listen", Duration::from_secs(20), connect).await;

        let targets = async |processes| PortGuard::new(number, processes).targets().await.len();
        assert_eq!(targets(Processes::InCgroup("/no/such/cgroup".into())).await, 0);
        assert_eq!(targets(Processes::Below(std::process::id().cast_signed())).await, 1);
    }
}
