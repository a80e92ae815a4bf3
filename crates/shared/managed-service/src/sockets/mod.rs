//! The kernel's tables of sockets.

mod containers;
mod local;
mod netlink;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use proc_info::{Process, TcpState, UdpState};

pub use containers::called_from_other_networks;
pub use local::{Endpoint, LocalConnection, endpoints, local_connections};

/// The flags of a listener in the table of Unix sockets, which `procfs` leaves out.
const UNIX_LISTENING: &str = "00010000";

/// An IP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socket {
    /// The address that it is bound to.
    pub ip: IpAddr,
    /// Its port.
    pub port: u16,
    /// Identifies it among the descriptors of a process.
    pub inode: u64,
    /// The user who has created it.
    pub uid: u32,
    /// It is tied to one network interface. The tables in `/proc` do not tell.
    pub has_interface: bool,
}

impl Socket {
    fn of_table(address: SocketAddr, inode: u64, uid: u32) -> Self {
        Self { ip: address.ip().to_canonical(), port: address.port(), inode, uid, has_interface: false }
    }
}

/// The TCP listeners of this network namespace.
pub fn listeners() -> Vec<Socket> {
    // A standby asks every second. The tables have all connections too, and take 10 ms even on an idle machine.
    netlink::listeners().unwrap_or_else(|_| listeners_in_tables())
}

fn listeners_in_tables() -> Vec<Socket> {
    tcp_sockets(Process::Own, TcpState::Listen)
}

/// The listeners in the network namespace of a process.
pub fn listeners_beside(pid: i32) -> Vec<Socket> {
    tcp_sockets(Process::Pid(pid), TcpState::Listen)
}

/// The TCP connections of this network namespace, each by its own end.
pub fn connections() -> Vec<Socket> {
    tcp_sockets(Process::Own, TcpState::Established)
}

/// What waits for the program at a TCP port, by the two ends of each socket: the bytes that it has not read, or for a
/// listener the connections that it has not accepted. `beside` is a process in its network namespace, if that is not ours.
pub fn unread_input(port: u16, beside: Option<i32>) -> BTreeMap<String, u64> {
    let sockets = beside.map_or(Process::Own, Process::Pid).tcp_sockets();
    sockets
        .filter(|socket| socket.local_address.port() == port && socket.rx_queue > 0)
        .map(|socket| (format!("{} {}", socket.local_address, socket.remote_address), socket.rx_queue.into()))
        .collect()
}

/// UDP sockets whose port was chosen on purpose. Those of a client, as for DNS, get one from the kernel's range.
pub fn udp_servers() -> Vec<Socket> {
    let first_of_clients = *proc_info::random_ports().start();

    let without_peer = Process::Own.udp_sockets().filter(|socket| socket.state == UdpState::Close);
    without_peer
        .filter(|socket| socket.local_address.port() < first_of_clients)
        .map(|socket| Socket::of_table(socket.local_address, socket.inode, socket.uid))
        .collect()
}

/// The inode and the path of each listening Unix socket that has a path.
pub fn unix_listeners() -> Vec<(u64, String)> {
    listeners_in_unix_table(&Process::Own.text("net/unix"))
}

fn listeners_in_unix_table(table: &str) -> Vec<(u64, String)> {
    let parse = |row: &str| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [_, _, _, UNIX_LISTENING, _, _, inode, path] if !path.starts_with('@') => {
            Some((inode.parse().ok()?, path.to_owned()))
        }
        _ => None,
    };
    table.lines().filter_map(parse).collect()
}

/// The socket's inode, if a link in `/proc/PID/fd` has this target.
pub(crate) fn inode_in_link(target: &Path) -> Option<u64> {
    target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

fn tcp_sockets(beside: Process, state: TcpState) -> Vec<Socket> {
    let in_state = beside.tcp_sockets().filter(|socket| socket.state == state);
    in_state.map(|socket| Socket::of_table(socket.local_address, socket.inode, socket.uid)).collect()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::net::UnixListener;

    use testkit::TempDir;

    use super::*;

    #[test]
    fn netlink_and_the_tables_name_the_same_listeners() {
        // So many take several datagrams. A machine without IPv6 has only the first kind.
        let addresses = ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.2]:0"].repeat(150);
        let ours: Vec<_> = addresses.iter().filter_map(|address| TcpListener::bind(address).ok()).collect();
        let bound: Vec<_> = ours.iter().map(|listener| listener.local_addr().unwrap()).collect();
        let _client = TcpStream::connect(bound[0]).unwrap();
        let _accepted = ours[0].accept().unwrap();

        let among_ours = |mut sockets: Vec<Socket>| {
            sockets.retain(|socket| {
                bound
                    .iter()
                    .any(|address| (address.ip().to_canonical(), address.port()) == (socket.ip, socket.port))
            });
            sockets.sort_by_key(|socket| socket.inode);
            sockets.dedup();
            sockets
        };
        // Both ways can skip an entry while other tests close their listeners.
        let thrice = |list: fn() -> Vec<Socket>| among_ours([list(), list(), list()].concat());
        let asked = thrice(|| netlink::listeners().unwrap());

        assert_eq!(asked.len(), bound.len());
        assert_eq!(asked, thrice(listeners_in_tables));
    }

    #[test]
    fn a_unix_socket_whose_name_is_not_utf_8_hides_no_other() {
        let directory = TempDir::new();
        let path = directory.join("db.sock");
        let _listener = UnixListener::bind(&path).unwrap();
        let _odd =
            UnixListener::bind(directory.join("odd").with_extension(OsStr::from_bytes(b"\xff"))).unwrap();

        let thrice = [unix_listeners(), unix_listeners(), unix_listeners()].concat();
        assert!(thrice.iter().any(|(_, listed)| Path::new(listed) == path));
    }

    #[test]
    fn clients_that_wait_for_a_program_are_seen() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let waiting = || unread_input(address.port(), None).into_values().collect::<Vec<_>>();
        let mut client = TcpStream::connect(address).unwrap();
        let (mut accepted, _) = listener.accept().unwrap();

        client.write_all(b"ask").unwrap();
        accepted.peek(&mut [0]).unwrap();
        assert_eq!(waiting(), [3]);

        accepted.read_exact(&mut [0; 3]).unwrap();
        assert!(waiting().is_empty());
    }
}
