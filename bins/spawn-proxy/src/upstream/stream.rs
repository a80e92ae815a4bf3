//! Connects to a node over TCP, with TLS if the node uses it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use rustix::io::Errno;
use rustix::net::{RecvFlags, sockopt};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{CertificateError, Error as TlsError};
use tokio_util::either::Either;

use super::address;
use super::descriptors::is_shortage;
use super::state::NodeState;
use crate::config::tls::upstream::NodeTls;

/// The silence before the first keepalive probe, and between probes. A rebooted machine resets the connection at
/// the next one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Unanswered probes that end a connection. That leaves a write in doubt, so a short outage must not do it.
const KEEPALIVE_PROBES: u32 = 6;

/// A connection to a node, as HTTP sees it.
pub type NodeStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Whether it is certain, without a read, that the node has neither sent anything nor closed the connection, as
/// far as the event loop knows. TLS may have buffered something, so there it never is.
pub fn is_silent(stream: &NodeStream) -> bool {
    matches!(stream, Either::Left(plain) if plain.try_io(Interest::READABLE, || Ok(())).is_err())
}

/// Whether the kernel knows that the node has closed the connection. A busy event loop learns of that later.
pub fn is_closed(stream: &NodeStream) -> bool {
    let peeked = rustix::net::recv(socket(stream), &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    !matches!(peeked, Ok((1, _)) | Err(Errno::AGAIN))
}

/// Sets whether closing the connection drops what the kernel has yet to send.
pub fn drop_unsent_on_close(stream: &NodeStream, drops: bool) {
    // It fails only for a connection that is gone.
    let _ = sockopt::set_socket_linger(socket(stream), drops.then_some(Duration::ZERO));
}

fn socket(stream: &NodeStream) -> &TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0,
    }
}

/// An established connection.
pub struct Connected {
    /// The connection.
    pub stream: NodeStream,
    /// The address of the node.
    pub peer: IpAddr,
    /// The TLS settings; `None` for plain HTTP.
    pub tls: Option<Arc<NodeTls>>,
}

/// Connects to a node by resolving its name now, trying each address in turn.
///
/// # Errors
/// A [shortage](is_shortage) at any address, or else the error of the last one, or what is wrong with the node's certificate.
pub async fn connect(node_state: &NodeState) -> io::Result<Connected> {
    if node_state.is_address_outdated() {
        return Err(io::Error::other(
            "a reload has changed its address, and cannot be stored yet: see /readyz",
        ));
    }

    let stream = connect_tcp(&node_state.id).await?;
    let peer = stream.peer_addr()?.ip();
    let tls = node_state.tls().clone();
    let stream = match &tls {
        None => Either::Left(stream),
        Some(tls) => Either::Right(Box::new(handshake(stream, tls).await?)),
    };
    Ok(Connected { stream, peer, tls })
}

async fn connect_tcp(node: &NodeId) -> io::Result<TcpStream> {
    let addresses = address::resolve(node).await.map_err(shortage_or)?;
    let stream = connect_to_any(&addresses).await?;
    stream.set_nodelay(true)?;
    // The node's kernel answers probes however slow the service is. TCP_USER_TIMEOUT stays unset, because it also
    // ends a connection whose peer is only slow to read a body.
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    Ok(stream)
}

/// A resolver that cannot open its files or sockets may only say that the name is unknown.
fn shortage_or(resolver_error: io::Error) -> io::Error {
    UnixDatagram::unbound().err().filter(is_shortage).unwrap_or(resolver_error)
}

async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "its name has no address");
    for &address in addresses {
        let error = match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable && lacks_source_for(address) => {
                io::Error::new(
                    error.kind(),
                    format!("this host has no address from which to reach {address}"),
                )
            }
            Err(error) => error,
        };

        // The node may well be listening at the address that could not be tried.
        if !is_shortage(&failure) {
            failure = error;
        }
    }
    Err(failure)
}

/// `EADDRNOTAVAIL` means that no port is free, or that this host has no suitable address, as for `::1` with IPv6 turned
/// off. Connecting a UDP socket sends nothing, and needs the address but no TCP port.
fn lacks_source_for(address: SocketAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).is_ok_and(|socket| socket.connect(address).is_err())
}

async fn handshake(stream: TcpStream, tls: &NodeTls) -> io::Result<TlsStream<TcpStream>> {
    let Some(name) = tls.name.clone() else {
        let what = "its host is not a valid TLS server name: set nodes-tls.server-name";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    };
    TlsConnector::from(tls.config.clone()).connect(name.clone(), stream).await.map_err(|error| {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) {
            Some(cause) => io::Error::new(error.kind(), sentence(cause, &name)),
            None => io::Error::new(error.kind(), format!("TLS: {error}")),
        }
    })
}

/// What went wrong in a handshake, and what to do about it.
fn sentence(error: &TlsError, name: &ServerName<'_>) -> String {
    let name = name.to_str();
    match error {
        TlsError::InvalidCertificate(error) => match error {
            // `BadSignature` is the error for a CA with the right name but a different key.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "its certificate was issued by a CA that is not trusted: add the CA to nodes-tls.ca".into()
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => format!(
                "its certificate is not valid for '{name}': set nodes-tls.server-name to one of its names"
            ),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "its certificate has expired: renew it".into()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "its certificate is not valid yet: check the clocks".into()
            }
            // rustls has no variant for it.
            other if other.to_string().contains("CaUsedAsEndEntity") => {
                "its certificate is a CA certificate (CA:TRUE): create a server certificate \
                 with openssl req -addext basicConstraints=CA:FALSE"
                    .into()
            }
            other => format!("its certificate cannot be accepted: {other}"),
        },
        TlsError::AlertReceived(alert) => format!("it refused the TLS handshake: {alert:?}"),
        TlsError::InvalidMessage(_) => "it does not speak TLS: is it an http node?".into(),
        other => format!("TLS: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_have_keepalive() {
        let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect_tcp(&node.local_addr().unwrap().to_string().parse().unwrap()).await.unwrap();
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEPALIVE_INTERVAL);
    }

    #[tokio::test]
    async fn a_close_is_seen_before_the_event_loop_has_turned() {
        let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = node.local_addr().unwrap().to_string().parse().unwrap();
        let stream = Either::Left(connect_tcp(&address).await.unwrap());
        let accepted = node.accept().unwrap();
        assert!(!is_closed(&stream));

        drop(accepted);
        // This blocks the event loop, as a busy machine does.
        std::thread::sleep(testkit::scaled(Duration::from_millis(100)));

        assert!(is_silent(&stream) && is_closed(&stream));
    }
}

#[cfg(test)]
mod as_root {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[tokio::test]
    async fn a_lack_of_ports_is_a_shortage_and_a_lack_of_ipv6_is_not() {
        testkit::needs::root();
        // For this thread alone.
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        assert!(
            std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success()
        );
        std::fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "1").unwrap();
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40001").unwrap();
        let addresses = ["127.0.0.1:80".parse().unwrap(), "[::1]:80".parse().unwrap()];

        assert!(!is_shortage(&connect_to_any(&addresses).await.unwrap_err()));

        let _node = std::net::TcpListener::bind(addresses[0]).unwrap();
        let _both_ports =
            [connect_to_any(&addresses).await.unwrap(), connect_to_any(&addresses).await.unwrap()];
        assert!(is_shortage(&connect_to_any(&addresses).await.unwrap_err()));
    }
}
