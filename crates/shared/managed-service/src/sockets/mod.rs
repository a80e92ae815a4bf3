//! The kernel's tables of sockets.

mod containers;
mod local;
mod netlink;

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

pub use containers::called_from_other_networks;
pub use local::{Endpoint, LocalConnection, endpoints, local_connections};

/// The states in which a socket takes what anyone sends.
const TCP_LISTENING: &str = "0A";
const TCP_ESTABLISHED: &str = "01";
const UDP_UNCONNECTED: &str = "07";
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

/// The TCP listeners of this network namespace.
pub fn listeners() -> Vec<Socket> {
    // A standby asks every second. The tables have all connections too, and take 10 ms even on an idle machine.
    netlink::listeners().unwrap_or_else(|_| listeners_in_tables())
}

fn listeners_in_tables() -> Vec<Socket> {
    read(["/proc/net/tcp", "/proc/net/tcp6"], TCP_LISTENING)
}

/// The listeners in the network namespace of a process.
pub fn listeners_beside(pid: i32) -> Vec<Socket> {
    read([&format!("/proc/{pid}/net/tcp"), &format!("/proc/{pid}/net/tcp6")], TCP_LISTENING)
}

/// The TCP connections of this network namespace, each by its own end.
pub fn connections() -> Vec<Socket> {
    read(["/proc/net/tcp", "/proc/net/tcp6"], TCP_ESTABLISHED)
}

/// What waits for the program at a TCP port, by the two ends of each socket: the bytes that it has not read, or for a
/// listener the connections that it has not accepted. `beside` is a process in its network namespace, if that is not ours.
pub fn unread_input(port: u16, beside: Option<i32>) -> BTreeMap<String, u64> {
    let process = beside.map_or("self".to_owned(), |pid| pid.to_string());
    let tables = ["tcp", "tcp6"]
        .map(|name| fs::read_to_string(format!("/proc/{process}/net/{name}")).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|row| parse_unread(row, port)).collect()
}

fn parse_unread(row: &str, port: u16) -> Option<(String, u64)> {
    let fields: Vec<&str> = row.split_whitespace().take(5).collect();
    let [_, local, remote, _, queues] = fields[..] else { return None };

    let own_port = u16::from_str_radix(local.split_once(':')?.1, 16).ok()?;
    let unread = u64::from_str_radix(queues.split_once(':')?.1, 16).ok()?;
    (own_port == port && unread > 0).then(|| (format!("{local} {remote}"), unread))
}

/// UDP sockets whose port was chosen on purpose. Those of a client, as for DNS, get one from the kernel's range.
pub fn udp_servers() -> Vec<Socket> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first_of_clients =
        range.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(32768);

    let mut sockets = read(["/proc/net/udp", "/proc/net/udp6"], UDP_UNCONNECTED);
    sockets.retain(|socket| socket.port < first_of_clients);
    sockets
}

/// The inode and the path of each listening Unix socket that has a path.
pub fn unix_listeners() -> Vec<(u64, String)> {
    listeners_in_unix_table(&fs::read_to_string("/proc/net/unix").unwrap_or_default())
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

fn read(tables: [&str; 2], state: &str) -> Vec<Socket> {
    let tables = tables.map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|row| parse(row, state)).collect()
}

fn parse(row: &str, wanted_state: &str) -> Option<Socket> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, state, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
    let own = (state == wanted_state).then(|| parse_address(local))??;
    Some(Socket {
        ip: own.ip(),
        port: own.port(),
        inode: inode.parse().ok()?,
        uid: uid.parse().ok()?,
        has_interface: false,
    })
}

fn parse_address(field: &str) -> Option<SocketAddr> {
    let (ip, port) = field.split_once(':')?;

    // The kernel prints each four bytes as a number in the machine's order.
    let words = (0..ip.len()).step_by(8).filter_map(|at| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = match <[u8; 16]>::try_from(&bytes[..]) {
        Ok(version_6) => IpAddr::from(version_6),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(&bytes[..]).ok()?),
    };

    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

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
