//! Which of this machine's daemons the service is a client of, as it is of its database.

use std::collections::BTreeSet;
use std::path::PathBuf;

use managed_service::sockets;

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
        // The runner looks again, and `status` says so if it cannot.
        let connections = sockets::local_connections().unwrap_or_default();
        let of_service =
            connections.iter().filter(|connection| service.socket_inodes.contains(&connection.client));
        let called = of_service.map(|connection| connection.server).collect();

        Self { tcp_listeners: sockets::listeners(), unix_listeners: sockets::unix_listeners(), called }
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
