//! Waits until the command of `register` has opened the instance's port.

use std::time::Duration;

use proc_info::{Process, TcpState, UdpState};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(200);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time, the log says what the agent is waiting for.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns once the port takes clients.
pub(super) async fn until_open(address: &str, port: u16) {
    let mut warn_at = Some(Instant::now() + PATIENCE);
    while !is_open(address, port).await {
        if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(
                address,
                port,
                "the port is not open yet, so the instance is not listed; if this host cannot reach it, use --check-cmd"
            );
        }
        sleep(INTERVAL).await;
    }
}

/// The kernel's tables also cover UDP, and a public address that the host cannot reach itself. A connection covers
/// a port that is forwarded, and a socket at one address.
async fn is_open(address: &str, port: u16) -> bool {
    threads::blocking(move || has_server(port)).await
        || matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_)))
}

/// Whether this host has a UDP server on the port, or a TCP server for all addresses.
fn has_server(port: u16) -> bool {
    let mut listeners = Process::Own.tcp_sockets().filter(|socket| socket.state == TcpState::Listen);
    let mut without_peer = Process::Own.udp_sockets().filter(|socket| socket.state == UdpState::Close);

    listeners.any(|socket| socket.local_address.port() == port && socket.local_address.ip().is_unspecified())
        || without_peer.any(|socket| socket.local_address.port() == port)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_servers_count() {
        let port = testkit::free_port();
        // A table can skip an entry while other tests close their sockets.
        let is_found = || (0..3).any(|_| has_server(port));

        for (address, counts) in [("127.0.0.1", false), ("0.0.0.0", true)] {
            let _listener = TcpListener::bind((address, port)).unwrap();
            assert_eq!(is_found(), counts, "{address}");
        }

        let udp = UdpSocket::bind(("127.0.0.1", port)).unwrap();
        assert!(is_found());
        udp.connect("127.0.0.1:9").unwrap();
        assert!(!is_found());
    }
}
