//! The kernel's tables of sockets.

use std::fs;
use std::net::IpAddr;

/// The states in which a socket takes what anyone sends.
const TCP_LISTENING: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Socket {
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    /// Identifies it among the descriptors of a process.
    pub(super) inode: u64,
}

pub(super) fn listeners() -> Vec<Socket> {
    read(["/proc/net/tcp", "/proc/net/tcp6"], TCP_LISTENING)
}

/// The listeners in the network namespace of a process.
pub(super) fn listeners_beside(pid: i32) -> Vec<Socket> {
    read([&format!("/proc/{pid}/net/tcp"), &format!("/proc/{pid}/net/tcp6")], TCP_LISTENING)
}

/// UDP sockets whose port was chosen on purpose. Those of a client, as for DNS, get one from the kernel's range.
pub(super) fn udp_servers() -> Vec<Socket> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first_of_clients =
        range.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(32768);

    let mut sockets = read(["/proc/net/udp", "/proc/net/udp6"], UDP_UNCONNECTED);
    sockets.retain(|socket| socket.port < first_of_clients);
    sockets
}

fn read(tables: [&str; 2], state: &str) -> Vec<Socket> {
    let tables = tables.map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|row| parse(row, state)).collect()
}

fn parse(row: &str, wanted_state: &str) -> Option<Socket> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (ip, port) = local.split_once(':').filter(|_| state == wanted_state)?;

    // The kernel prints each four bytes as a number in the machine's order.
    let words = (0..ip.len()).step_by(8).filter_map(|at| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = match <[u8; 16]>::try_from(&bytes[..]) {
        Ok(version_6) => IpAddr::from(version_6),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(&bytes[..]).ok()?),
    };

    Some(Socket {
        ip: ip.to_canonical(),
        port: u16::from_str_radix(port, 16).ok()?,
        inode: inode.parse().ok()?,
    })
}
