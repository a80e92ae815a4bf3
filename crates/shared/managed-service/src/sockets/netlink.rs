//! Asks the kernel for its TCP listeners alone, as `ss -tl` does. The messages are those of sock_diag(7).

use std::io;
use std::net::IpAddr;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

use super::Socket;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`
const DUMP: u16 = 0x301;
const TCP: u8 = 6;
const LISTENING: u32 = 1 << 10;

/// The sizes of `nlmsghdr`, and of that with `inet_diag_req_v2`.
const HEADER: usize = 16;
const REQUEST: usize = HEADER + 56;
/// The kernel makes no longer datagram.
const LONGEST_DATAGRAM: usize = 32 << 10;

/// Fails if the kernel lacks `tcp_diag`, or if a sandbox forbids netlink.
pub(super) fn listeners() -> io::Result<Vec<Socket>> {
    let mut listeners = listeners_of(AddressFamily::INET)?;
    listeners.extend(listeners_of(AddressFamily::INET6)?);
    Ok(listeners)
}

fn listeners_of(family: AddressFamily) -> io::Result<Vec<Socket>> {
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::send(&kernel, &request(family), SendFlags::empty())?;

    let mut listeners = Vec::new();
    let mut datagram = vec![0; LONGEST_DATAGRAM];
    loop {
        // The kernel prepares each datagram during our previous call, so there is nothing to wait for.
        let (length, _) = rustix::net::recv(&kernel, &mut datagram, RecvFlags::DONTWAIT)?;

        let mut messages = &datagram[..length];
        while !messages.is_empty() {
            match take_message(&mut messages).ok_or(io::ErrorKind::InvalidData)? {
                (SOCK_DIAG_BY_FAMILY, body) => listeners.extend(parse_socket(body, family)),
                // Its body is an error number.
                (NLMSG_DONE, [0, 0, 0, 0, ..]) => return Ok(listeners),
                _ => return Err(io::ErrorKind::Unsupported.into()),
            }
        }
    }
}

fn request(family: AddressFamily) -> [u8; REQUEST] {
    let mut request = [0; REQUEST];
    request[0..4].copy_from_slice(&(REQUEST as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request[6..8].copy_from_slice(&DUMP.to_ne_bytes());

    let body = &mut request[HEADER..];
    body[0] = family.as_raw() as u8;
    body[1] = TCP;
    body[4..8].copy_from_slice(&LISTENING.to_ne_bytes());
    request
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
fn parse_socket(body: &[u8], family: AddressFamily) -> Option<Socket> {
    let port = u16::from_be_bytes(field(body, 4)?);
    let ip = match family {
        AddressFamily::INET => IpAddr::from(field::<4>(body, 8)?),
        _ => IpAddr::from(field::<16>(body, 8)?),
    };
    let inode = u32::from_ne_bytes(field(body, 68)?);

    Some(Socket { ip: ip.to_canonical(), port, inode: inode.into() })
}

fn field<const LENGTH: usize>(bytes: &[u8], offset: usize) -> Option<[u8; LENGTH]> {
    bytes.get(offset..)?.first_chunk().copied()
}
