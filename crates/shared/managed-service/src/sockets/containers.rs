//! The connections from containers to the programs of their host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use proc_info::{Process, TcpNetEntry, TcpState};

use super::{Endpoint, connections, endpoints};

/// The endpoints of this network namespace to which the other namespaces of these processes are connected. It blocks.
pub fn called_from_other_networks(pids: &[i32]) -> BTreeSet<Endpoint> {
    let network_of = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    let mut networks: BTreeMap<_, i32> =
        pids.iter().filter_map(|pid| Some((network_of(&pid.to_string())?, *pid))).collect();
    networks.remove(&network_of("self").unwrap_or_default());

    let mut peers = BTreeSet::new();
    let mut called = BTreeSet::new();
    for process in networks.into_values().map(Process::Pid) {
        peers.extend(process.tcp_sockets().filter_map(|socket| outer_peer(&socket)));
        called.extend(foreign_paths(&process.text("net/unix")));
    }

    // The peer is on the host if the host has that end of a connection.
    if !peers.is_empty() {
        let own_ends = connections().into_iter().map(|socket| SocketAddr::new(socket.ip, socket.port));
        called.extend(own_ends.filter(|end| peers.contains(end)).map(|end| Endpoint::Port(end.port())));
    }

    let listening = if called.is_empty() { BTreeMap::new() } else { endpoints() };
    called.retain(|endpoint| listening.contains_key(endpoint));
    called
}

/// The other end of a connection. A loopback address is the container's own.
fn outer_peer(socket: &TcpNetEntry) -> Option<SocketAddr> {
    let peer = SocketAddr::new(socket.remote_address.ip().to_canonical(), socket.remote_address.port());
    (socket.state == TcpState::Established && !peer.ip().is_loopback()).then_some(peer)
}

/// The kernel lists the server's end of a Unix connection with its client's, under the path that the server has bound.
/// So these are the paths that the table has without their listener.
fn foreign_paths(table: &str) -> Vec<Endpoint> {
    let own: BTreeSet<String> =
        super::listeners_in_unix_table(table).into_iter().map(|(_, path)| path).collect();
    let paths = table.lines().filter_map(|row| row.split_whitespace().nth(7));

    paths
        .filter(|path| path.starts_with('/') && !own.contains(*path))
        .map(|path| Endpoint::Path(path.into()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_that_leaves_the_container_has_an_outer_peer() {
        let _listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = Process::Own.tcp_sockets().next().unwrap();

        for (peer, state, expected) in [
            ("[::ffff:172.18.0.1]:5432", TcpState::Established, "172.18.0.1:5432".parse().ok()),
            ("127.0.0.1:5432", TcpState::Established, None),
            ("172.18.0.1:80", TcpState::TimeWait, None),
        ] {
            socket.remote_address = peer.parse().unwrap();
            socket.state = state;
            assert_eq!(outer_peer(&socket), expected, "{peer}");
        }
    }
}

#[cfg(test)]
mod as_root {
    use std::os::unix::net::UnixListener;

    use testkit::{Program, TempDir};

    use super::*;

    #[test]
    fn a_socket_of_the_host_is_found_from_another_network() {
        testkit::needs::root();
        let directory = TempDir::new();
        let path = directory.join("db.sock");
        let listener = UnixListener::bind(&path).unwrap();

        let call = "import socket, sys, time; db = socket.socket(socket.AF_UNIX); db.connect(sys.argv[1]); time.sleep(60)";
        let container = Program::new("unshare").args(["--net", "python3", "-c", call]).arg(&path).start();
        let _accepted = listener.accept().unwrap();

        let pid = i32::try_from(container.pid()).unwrap();
        assert_eq!(called_from_other_networks(&[pid]), [Endpoint::Path(path)].into());
    }
}
