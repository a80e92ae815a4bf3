//! Waits until the command of `register` has opened the instance's port.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(200);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time, the log says what the agent is waiting for.
const PATIENCE: Duration = Duration::from_secs(10);

/// The states in the kernel's tables of a listening TCP socket, and of a UDP socket without a peer.
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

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
    let is_in_tables = threads::blocking(move || {
        let table = |name: &str| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        ["tcp", "tcp6", "udp", "udp6"]
            .into_iter()
            .any(|name| serves_port(&table(name), name.starts_with("udp"), port))
    });
    is_in_tables.await
        || matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_)))
}

/// Whether the table has a UDP server on the port, or a TCP server for all addresses.
fn serves_port(table: &str, is_udp: bool, port: u16) -> bool {
    let suffix = format!(":{port:04X}");
    table.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().take(4).collect();
        let [_, local, _, state] = fields[..] else { return false };
        let Some(address) = local.strip_suffix(&suffix) else { return false };

        if is_udp {
            state == UDP_UNCONNECTED
        } else {
            state == TCP_LISTEN && address.bytes().all(|digit| digit == b'0')
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_count() {
        for (line, is_udp, expected) in [
            ("0: 00000000:1F90 00000000:0000 0A", false, true),
            ("0: 0100007F:1F90 00000000:0000 0A", false, false),
            ("0: 00000000:1F91 00000000:0000 0A", false, false),
            ("0: 0100007F:1F90 0100007F:8000 06", false, false),
            ("0: 0100007F:1F90 00000000:0000 07", true, true),
            ("0: 0100007F:1F90 0100007F:0035 01", true, false),
        ] {
            assert_eq!(serves_port(line, is_udp, 8080), expected, "{line}");
        }
    }
}
