//! Which of this machine's daemons the service is a client of, as it is of its database.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

use managed_service::{Tool, sockets};

use super::usage::Usage;

/// The sockets of this machine at one moment, by their inodes.
pub(super) struct Connections {
    tcp_listeners: Vec<sockets::Socket>,
    unix_listeners: Vec<(u64, String)>,
    /// The servers' ends of the connections that the service has opened.
    called: BTreeSet<u64>,
}

/// What another daemon offers to clients.
#[derive(Debug, Default)]
pub(super) struct Offer {
    pub(super) listens: bool,
    pub(super) unix_sockets: Vec<PathBuf>,
    /// The service is connected to it now.
    pub(super) is_taken: bool,
}

impl Connections {
    pub(super) fn of(service: &Usage) -> Self {
        // The table of Unix sockets in `/proc` lacks their peers.
        let listed = |flags: &str| Tool::new("ss").with([flags]).output().unwrap_or_default();
        let tcp_listeners = sockets::listeners();
        let ports = tcp_listeners.iter().map(|listener| listener.port).collect();

        let pairs = [unix_pairs(&listed("-Hxn")), tcp_pairs(&listed("-Htne"), &ports)].concat();
        let of_service = pairs.iter().filter(|pair| service.socket_inodes.contains(&pair.client));
        let called = of_service.map(|pair| pair.server).collect();

        Self { tcp_listeners, unix_listeners: sockets::unix_listeners(), called }
    }

    pub(super) fn offer_of(&self, daemon: &Usage) -> Offer {
        let own = &daemon.socket_inodes;
        let unix = self.unix_listeners.iter().filter(|(inode, _)| own.contains(inode));
        let unix_sockets: Vec<PathBuf> = unix.map(|(_, path)| path.into()).collect();

        Offer {
            listens: !unix_sockets.is_empty()
                || self.tcp_listeners.iter().any(|socket| own.contains(&socket.inode)),
            unix_sockets,
            is_taken: !self.called.is_disjoint(own),
        }
    }
}

/// The two ends of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pair {
    client: u64,
    server: u64,
}

/// The server's end is the one with a path.
fn unix_pairs(listed: &str) -> Vec<Pair> {
    let pair = |row: &str| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [.., path, server, "*", client] if path != "*" => {
            Some(Pair { client: client.parse().ok()?, server: server.parse().ok()? })
        }
        _ => None,
    };
    listed.lines().filter_map(pair).collect()
}

/// The server's end is the one at a listener's port.
fn tcp_pairs(listed: &str, listening: &BTreeSet<u16>) -> Vec<Pair> {
    let address =
        |text: &str| text.parse::<SocketAddr>().ok().map(|end| (end.ip().to_canonical(), end.port()));
    let socket = |row: &str| {
        let fields: Vec<&str> = row.split_whitespace().collect();
        let [_, _, _, own, peer, ..] = fields[..] else { return None };
        let inode = fields.iter().find_map(|field| field.strip_prefix("ino:")?.parse::<u64>().ok())?;
        Some(((address(own)?, address(peer)?), inode))
    };
    let by_ends: BTreeMap<_, u64> = listed.lines().filter_map(socket).collect();

    let servers = by_ends.iter().filter(|(((_, port), _), _)| listening.contains(port));
    servers
        .filter_map(|(&(own, peer), &server)| Some(Pair { client: *by_ends.get(&(peer, own))?, server }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_told_from_its_server() {
        let unix = "u_str ESTAB 0 0 /run/db.sock 2 * 1\nu_str ESTAB 0 0 * 1 * 2";
        assert_eq!(unix_pairs(unix), [Pair { client: 1, server: 2 }]);

        let tcp = "ESTAB 0 0 127.0.0.1:40000 127.0.0.1:5432 uid:33 ino:1 sk:1\n\
                   ESTAB 0 0 [::ffff:127.0.0.1]:5432 [::ffff:127.0.0.1]:40000 ino:2 sk:2\n\
                   ESTAB 0 0 10.0.0.1:5432 10.0.0.9:40000 ino:3 sk:3";
        assert_eq!(tcp_pairs(tcp, &[5432].into()), [Pair { client: 1, server: 2 }]);
    }
}
