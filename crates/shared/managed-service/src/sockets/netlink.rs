//! Asks the kernel for its sockets in one state, as `ss` does. The messages are those of sock_diag(7).

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

use super::Socket;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`
const DUMP: u16 = 0x301;
const TCP: u8 = 6;
const ESTABLISHED: u32 = 1 << 1;
const LISTENING: u32 = 1 << 10;
/// `UDIAG_SHOW_NAME | UDIAG_SHOW_PEER`, and the attributes that have those.
const NAME_AND_PEER: u32 = 0b101;
const UNIX_DIAG_NAME: u16 = 0;
const UNIX_DIAG_PEER: u16 = 2;

/// The sizes of `nlmsghdr`, `inet_diag_req_v2`, `unix_diag_req`, `unix_diag_msg` and `rtattr`.
const HEADER: usize = 16;
const TCP_REQUEST: usize = 56;
const UNIX_REQUEST: usize = 24;
const UNIX_MESSAGE: usize = 16;
const ATTRIBUTE_HEADER: usize = 4;
/// The kernel makes no longer datagram.
const LONGEST_DATAGRAM: usize = 32 << 10;

/// One end of a TCP connection, or a listener.
pub(super) struct TcpEnd {
    pub(super) own: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) inode: u64,
    uid: u32,
    has_interface: bool,
}

/// The server's end of a connection to a Unix socket with a path.
pub(super) struct UnixEnd {
    pub(super) path: PathBuf,
    pub(super) inode: u64,
    pub(super) peer_inode: u64,
}

/// Fails if the kernel lacks `tcp_diag`, or if a sandbox forbids netlink.
pub(super) fn listeners() -> io::Result<Vec<Socket>> {
    let socket = |TcpEnd { own, inode, uid, has_interface, .. }| Socket {
        ip: own.ip(),
        port: own.port(),
        inode,
        uid,
        has_interface,
    };
    Ok(tcp_ends(LISTENING)?.into_iter().map(socket).collect())
}

pub(super) fn tcp_connections() -> io::Result<Vec<TcpEnd>> {
    tcp_ends(ESTABLISHED)
}

fn tcp_ends(states: u32) -> io::Result<Vec<TcpEnd>> {
    let mut ends = Vec::new();
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        let mut request = [0; TCP_REQUEST];
        request[0] = family.as_raw() as u8;
        request[1] = TCP;
        request[4..8].copy_from_slice(&states.to_ne_bytes());

        dump(&request, |body| ends.extend(parse_tcp(body, family)))?;
    }
    Ok(ends)
}

pub(super) fn unix_connections() -> io::Result<Vec<UnixEnd>> {
    let mut request = [0; UNIX_REQUEST];
    request[0] = AddressFamily::UNIX.as_raw() as u8;
    request[4..8].copy_from_slice(&ESTABLISHED.to_ne_bytes());
    request[12..16].copy_from_slice(&NAME_AND_PEER.to_ne_bytes());

    let mut ends = Vec::new();
    dump(&request, |body| ends.extend(parse_unix(body)))?;
    Ok(ends)
}

/// Calls `take` with the message of each socket.
fn dump(request: &[u8], mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::send(&kernel, &with_header(request), SendFlags::empty())?;

    let mut datagram = vec![0; LONGEST_DATAGRAM];
    loop {
        // The kernel prepares each datagram during our previous call, so there is nothing to wait for.
        let (length, _) = rustix::net::recv(&kernel, &mut datagram, RecvFlags::DONTWAIT)?;

        let mut messages = &datagram[..length];
        while !messages.is_empty() {
            match take_message(&mut messages).ok_or(io::ErrorKind::InvalidData)? {
                (SOCK_DIAG_BY_FAMILY, body) => take(body),
                // Its body is an error number.
                (NLMSG_DONE, [0, 0, 0, 0, ..]) => return Ok(()),
                _ => return Err(io::ErrorKind::Unsupported.into()),
            }
        }
    }
}

fn with_header(request: &[u8]) -> Vec<u8> {
    let mut header = [0; HEADER];
    header[0..4].copy_from_slice(&((HEADER + request.len()) as u32).to_ne_bytes());
    header[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    header[6..8].copy_from_slice(&DUMP.to_ne_bytes());
    [&header, request].concat()
}

/// Returns the type and the body of the first message.
fn take_message<'a>(messages: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32::from_ne_bytes(field(messages, 0)?) as usize;
    let kind = u16::from_ne_bytes(field(messages, 4)?);
    let body = messages.get(HEADER..length)?;

    *messages = messages.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((kind, body))
}

/// Reads an `inet_diag_msg`.
fn parse_tcp(body: &[u8], family: AddressFamily) -> Option<TcpEnd> {
    let address = |port_at: usize, ip_at: usize| {
        let ip = match family {
            AddressFamily::INET => IpAddr::from(field::<4>(body, ip_at)?),
            _ => IpAddr::from(field::<16>(body, ip_at)?),
        };
        Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes(field(body, port_at)?)))
    };

    let has_interface = u32::from_ne_bytes(field(body, 40)?) != 0;
    let uid = u32::from_ne_bytes(field(body, 64)?);
    let inode = u32::from_ne_bytes(field(body, 68)?);
    Some(TcpEnd { own: address(4, 8)?, peer: address(6, 24)?, inode: inode.into(), uid, has_interface })
}

/// Reads a `unix_diag_msg`. An abstract name begins with a null byte, and is no path.
fn parse_unix(body: &[u8]) -> Option<UnixEnd> {
    let name =
        attribute(body, UNIX_DIAG_NAME)?.split(|byte| *byte == 0).next().filter(|name| !name.is_empty())?;

    Some(UnixEnd {
        path: OsStr::from_bytes(name).into(),
        inode: u32::from_ne_bytes(field(body, 4)?).into(),
        peer_inode: u32::from_ne_bytes(field(attribute(body, UNIX_DIAG_PEER)?, 0)?).into(),
    })
}

fn attribute(body: &[u8], wanted: u16) -> Option<&[u8]> {
    let mut rest = body.get(UNIX_MESSAGE..)?;
    loop {
        let length = usize::from(u16::from_ne_bytes(field(rest, 0)?));
        let value = rest.get(ATTRIBUTE_HEADER..length)?;
        if u16::from_ne_bytes(field(rest, 2)?) == wanted {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

fn field<const LENGTH: usize>(bytes: &[u8], offset: usize) -> Option<[u8; LENGTH]> {
    bytes.get(offset..)?.first_chunk().copied()
}
