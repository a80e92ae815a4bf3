//! Asks the kernel which user owns the client's end of a TCP connection within this host (sock_diag(7)).
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{
    AF_INET, AF_INET6, IPPROTO_TCP, TCP_ESTABLISHED, TCP_FIN_WAIT1, TCP_FIN_WAIT2,
};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};
use tokio::net::TcpStream;

/// Matches any socket in a lookup.
const ANY_COOKIE: [u8; 8] = [0xff; 8];
/// The index of the loopback device in every network namespace. It also matches a socket that is bound to no device.
const LOOPBACK_DEVICE: u32 = 1;
/// A response about one socket has about 150 bytes.
const LONGEST_RESPONSE: usize = 4096;
/// The kernel's default of `kernel.overflowuid`.
const DEFAULT_OVERFLOW_UID: u32 = 65534;

/// Identifies an accepted connection, so that its client's user can be looked up when a request needs that.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionId {
    client: SocketAddr,
    /// Our address, and the kernel's unique number of our socket.
    server: Option<(SocketAddr, u64)>,
}

impl ConnectionId {
    pub(super) fn of(stream: &TcpStream, client: SocketAddr) -> Self {
        let address = stream.local_addr().ok();
        let cookie = sockopt::socket_cookie(stream).ok();
        Self { client, server: address.zip(cookie) }
    }

    /// A connection that another library has accepted. `cookie` is the `SO_COOKIE` of our end.
    pub const fn between(client: SocketAddr, server: SocketAddr, cookie: u64) -> Self {
        Self { client, server: Some((server, cookie)) }
    }

    /// A connection whose user cannot be looked up.
    pub const fn unknown(client: SocketAddr) -> Self {
        Self { client, server: None }
    }

    /// The id of the user who opened the client's socket. It takes a few system calls, and never waits.
    ///
    /// # Errors
    /// The client has closed its socket, or is not in this network namespace, or the kernel does not tell.
    pub(super) fn client_uid(&self) -> io::Result<u32> {
        let (server, cookie) = self.server.ok_or_else(not_connected)?;
        let kernel = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        )?;

        let client_end = look_up(&kernel, self.client, server, ANY_COOKIE)?;
        if !is_held_by_a_process(&client_end) {
            return Err(not_connected());
        }

        // A request can still be read after its client has reset the connection, and by then another user may have
        // connected from the same port. While our own socket has these addresses, no other connection does.
        look_up(&kernel, server, self.client, cookie_bytes(cookie))?;

        if may_stand_for_unmapped_users(client_end.uid) {
            return Err(io::Error::other("it is outside this user namespace"));
        }
        Ok(client_end.uid)
    }
}

fn not_connected() -> io::Error {
    io::Error::other("no process on this host has the other end of the connection open")
}

/// A closed socket has no inode, and may show uid 0. And if no connection matches, the kernel returns a listener on
/// that port. A client that has only shut down its sending side still counts.
fn is_held_by_a_process(socket: &InetResponseHeader) -> bool {
    socket.inode != 0 && [TCP_ESTABLISHED, TCP_FIN_WAIT1, TCP_FIN_WAIT2].contains(&socket.state)
}

/// In a user namespace, all users without a mapping appear under one id, which may also be that of a real user.
fn may_stand_for_unmapped_users(uid: u32) -> bool {
    let setting = std::fs::read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
    let overflow_uid = setting.trim().parse().unwrap_or(DEFAULT_OVERFLOW_UID);
    if uid != overflow_uid {
        return false;
    }

    let map = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let maps_all_users = map.split_whitespace().eq(["0", "0", "4294967295"]);
    !maps_all_users
}

/// The kernel wants the low half first, and each half in the machine's byte order.
fn cookie_bytes(cookie: u64) -> [u8; 8] {
    let mut bytes = [0; 8];
    bytes[..4].copy_from_slice(&(cookie as u32).to_ne_bytes());
    bytes[4..].copy_from_slice(&((cookie >> 32) as u32).to_ne_bytes());
    bytes
}

/// Finds the socket at `own` that is connected to `peer`. That is one lookup in a hash table, however many there are.
fn look_up(
    kernel: &OwnedFd,
    own: SocketAddr,
    peer: SocketAddr,
    cookie: [u8; 8],
) -> io::Result<InetResponseHeader> {
    rustix::net::send(kernel, &request(own, peer, cookie), SendFlags::empty())?;

    // The kernel has responded during the `send`.
    let mut response = [0; LONGEST_RESPONSE];
    let (length, _) = rustix::net::recv(kernel, &mut response, RecvFlags::DONTWAIT)?;

    match NetlinkMessage::deserialize(&response[..length]).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket)) => Ok(socket.header),
        NetlinkPayload::Error(error) => Err(io::Error::other(format!("sock_diag: {}", error.to_io()))),
        _ => Err(io::Error::other("sock_diag sent an unexpected message")),
    }
}

fn request(own: SocketAddr, peer: SocketAddr, cookie: [u8; 8]) -> Vec<u8> {
    // The kernel files an IPv6 socket with v4-mapped addresses under IPv4.
    let socket_id = SocketId {
        source_address: own.ip().to_canonical(),
        source_port: own.port(),
        destination_address: peer.ip().to_canonical(),
        destination_port: peer.port(),
        interface_id: LOOPBACK_DEVICE,
        cookie,
    };
    let request = InetRequest {
        family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id,
    };

    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();

    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Both ends of a connection within this process.
    pub(in crate::http) struct Connection {
        pub(in crate::http) id: ConnectionId,
        client: TcpStream,
        _server: TcpStream,
        listener: TcpListener,
    }

    pub(in crate::http) async fn connect(listen_on: &str, connect_to: &str) -> Connection {
        let listener = TcpListener::bind((listen_on, 0)).await.unwrap();
        let client = TcpStream::connect((connect_to, listener.local_addr().unwrap().port())).await.unwrap();
        let (server, address) = listener.accept().await.unwrap();
        Connection { id: ConnectionId::of(&server, address), client, _server: server, listener }
    }

    fn own_uid() -> u32 {
        rustix::process::geteuid().as_raw()
    }

    #[tokio::test]
    async fn the_user_is_found_in_each_address_family() {
        for (listen_on, connect_to) in [
            ("127.0.0.1", "127.0.0.1"),
            ("0.0.0.0", "127.0.0.2"),
            ("::1", "::1"),
            ("::", "127.0.0.1"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
        ] {
            let connection = connect(listen_on, connect_to).await;
            assert_eq!(connection.id.client_uid().unwrap(), own_uid(), "{connect_to} to {listen_on}");
        }
    }

    #[tokio::test]
    async fn a_half_closed_socket_has_a_user_and_a_closed_one_has_none() {
        let mut connection = connect("127.0.0.1", "127.0.0.1").await;
        connection.client.shutdown().await.unwrap();
        assert_eq!(connection.id.client_uid().unwrap(), own_uid());

        drop(connection.client);
        assert!(connection.id.client_uid().is_err());
    }

    #[tokio::test]
    async fn a_later_socket_on_the_same_port_does_not_speak_for_a_reset_connection() {
        let connection = connect("127.0.0.1", "127.0.0.1").await;
        sockopt::set_socket_linger(&connection.client, Some(Duration::ZERO)).unwrap();
        drop(connection.client);

        let listener = TcpListener::bind(connection.id.client).await.unwrap();
        assert!(connection.id.client_uid().is_err());
        drop(listener);

        let successor = TcpSocket::new_v4().unwrap();
        successor.bind(connection.id.client).unwrap();
        let _successor = successor.connect(connection.listener.local_addr().unwrap()).await.unwrap();
        assert!(connection.id.client_uid().is_err());
    }
}
