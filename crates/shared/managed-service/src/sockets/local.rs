//! The connections between the programs of this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::netlink::{self, TcpEnd};

/// Where a daemon of this machine takes clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    /// A Unix socket.
    Path(PathBuf),
    /// A TCP port, at any of the machine's addresses.
    Port(u16),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => out.write_str(&word(path)),
            Self::Port(number) => write!(out, "port {number}"),
        }
    }
}

/// A connection whose two ends are in this network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalConnection {
    /// What the client has connected to.
    pub endpoint: Endpoint,
    /// The inode of the client's socket.
    pub client: u64,
    /// The inode of the server's socket, or 0 if it has not accepted the connection yet.
    pub server: u64,
}

/// Those that exist now.
///
/// # Errors
/// If the kernel lacks `tcp_diag` or `unix_diag`, or if a sandbox forbids netlink.
pub fn local_connections() -> io::Result<Vec<LocalConnection>> {
    let ports = netlink::listeners()?.iter().map(|listener| listener.port).collect();
    let mut connections = tcp_pairs(&netlink::tcp_connections()?, &ports);

    connections.extend(netlink::unix_connections()?.into_iter().map(|end| LocalConnection {
        endpoint: Endpoint::Path(end.path),
        client: end.peer_inode,
        server: end.inode,
    }));
    Ok(connections)
}

/// Each endpoint at which something listens, with the inode of a socket that does.
pub fn endpoints() -> BTreeMap<Endpoint, u64> {
    let ports = super::listeners().into_iter().map(|socket| (Endpoint::Port(socket.port), socket.inode));
    let paths = super::unix_listeners().into_iter().map(|(inode, path)| (Endpoint::Path(path.into()), inode));
    ports.chain(paths).collect()
}

/// The server's end is the one at a listener's port.
fn tcp_pairs(ends: &[TcpEnd], listening: &BTreeSet<u16>) -> Vec<LocalConnection> {
    let to_listeners = ends.iter().filter(|end| listening.contains(&end.peer.port()));
    let clients: BTreeMap<_, u64> = to_listeners.map(|end| ((end.own, end.peer), end.inode)).collect();

    let with_client = |server: &TcpEnd| {
        let client = *clients.get(&(server.peer, server.own))?;
        Some(LocalConnection { endpoint: Endpoint::Port(server.own.port()), client, server: server.inode })
    };
    ends.iter().filter_map(with_client).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    fn inode(socket: &impl AsFd) -> u64 {
        rustix::fs::fstat(socket).unwrap().st_ino
    }

    #[test]
    fn a_client_is_told_from_its_server() {
        let directory = testkit::TempDir::new();
        let path = directory.join("db.sock");
        let unix = UnixListener::bind(&path).unwrap();
        let unix_client = UnixStream::connect(&path).unwrap();
        let (unix_server, _) = unix.accept().unwrap();

        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = tcp.local_addr().unwrap();
        let tcp_client = TcpStream::connect(address).unwrap();
        let (tcp_server, _) = tcp.accept().unwrap();

        for (endpoint, client, server) in [
            (Endpoint::Path(path), inode(&unix_client), inode(&unix_server)),
            (Endpoint::Port(address.port()), inode(&tcp_client), inode(&tcp_server)),
        ] {
            let mut found = local_connections().unwrap();
            found.retain(|connection| connection.endpoint == endpoint);

            assert!(endpoints().contains_key(&endpoint));
            assert_eq!(found, [LocalConnection { endpoint, client, server }]);
        }
    }
}
