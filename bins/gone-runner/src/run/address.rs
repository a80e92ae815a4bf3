//! Chooses the addresses that a runner listens on and advertises for messages.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use common::Backoff;
use daemon::settings::Address;
use tokio::net::UdpSocket;

/// Initial and maximum back-off while there is no route to the lock store.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Each `HOST:PORT` in a lock URL; empty for a `file:` lock.
fn lock_servers(lock: &str) -> Vec<&str> {
    let Some((_, rest)) = lock.split_once("://") else { return Vec::new() };
    if let Some((_, server)) = rest.split_once("?server=") {
        return server.split('/').take(1).collect();
    }
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    // A socket of PostgreSQL begins with an escaped slash.
    authority.split(',').filter(|server| !server.is_empty() && !server.starts_with('%')).collect()
}

/// Replaces `[::]` by `0.0.0.0` on a host without IPv6.
pub fn with_ipv4_fallback(addr: SocketAddr) -> SocketAddr {
    let has_it = || std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    match addr.ip() {
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) if !has_it() => (Ipv4Addr::UNSPECIFIED, addr.port()).into(),
        _ => addr,
    }
}

/// The local address on the route to the lock's first remote server. Retries until there is a route. Returns
/// loopback, which other hosts cannot reach, for a local lock or if all servers are on this host. A server
/// without a route gets a few seconds first, because its name may resolve later.
pub async fn address_towards_lock(lock: &str) -> IpAddr {
    let servers = lock_servers(lock);
    if servers.is_empty() {
        return IpAddr::V4(Ipv4Addr::LOCALHOST);
    }
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let pause = backoff.next(1.0);
        let (mut all, mut loopback) = (true, None);
        for server in &servers {
            match local_address_towards(server).await {
                Ok(ip) if ip.is_loopback() => loopback = Some((server, ip)),
                Ok(ip) => return ip,
                Err(error) => {
                    all = false;
                    tracing::warn!(
                        lock = server, %error,
                        "no route to this lock server yet, retrying; --listen sets the address for messages"
                    );
                }
            }
        }
        if let Some((server, ip)) = loopback
            && (all || pause == LONGEST_PAUSE)
        {
            tracing::info!(
                lock = server,
                "listening for messages on {ip} only, the address from which this host reaches the lock: if other hosts use this \
                 lock too, set --listen tcp://IP:PORT and, behind a relay, --advertise tcp://HOST:PORT"
            );
            return ip;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Connecting a datagram socket sends nothing, but selects the local address.
async fn local_address_towards(server: &str) -> std::io::Result<IpAddr> {
    let mut problem = std::io::Error::other("the host name resolves to no address");
    for to in tokio::net::lookup_host(server).await? {
        let any: SocketAddr = match to {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(any).await?;
        match socket.connect(to).await.and_then(|()| socket.local_addr()) {
            Ok(local) => return Ok(local.ip()),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

/// The address in the lock's record, to which others connect.
pub fn advertised_endpoint(advertise: Option<&Address>, bound: SocketAddr) -> String {
    match advertise {
        Some(address) if address.port() == 0 => format!("tcp://{}", address.with_port(bound.port())),
        Some(address) => format!("tcp://{address}"),
        None => format!("tcp://{bound}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_has_one_or_more_servers_and_a_directory_has_none() {
        assert_eq!(lock_servers("redis://a:1,b:2/0?sentinel=m"), ["a:1", "b:2"]);
        assert_eq!(lock_servers("rediss://[::1]:6379"), ["[::1]:6379"]);
        assert_eq!(lock_servers("kubernetes://jobs?server=a:443"), ["a:443"]);
        assert_eq!(lock_servers("kubernetes://jobs?server=a:443/k8s/c-1"), ["a:443"]);
        assert!(
            lock_servers("file:/var/lib/x").is_empty() && lock_servers("postgres://%2Ftmp:5432/d").is_empty()
        );
    }

    #[tokio::test]
    async fn loopback_is_taken_once_the_other_servers_had_some_seconds() {
        let start = std::time::Instant::now();
        // The second one fails without a DNS query.
        let found = address_towards_lock("etcd://127.0.0.1:9,unknown:port/gone").await;
        assert_eq!(found, IpAddr::V4(Ipv4Addr::LOCALHOST));
        assert!(start.elapsed() > LONGEST_PAUSE);
    }

    #[tokio::test]
    async fn local_address_towards_loopback_is_loopback() {
        assert_eq!(local_address_towards("127.0.0.1:9").await.unwrap(), IpAddr::V4(Ipv4Addr::LOCALHOST));
    }

    #[test]
    fn what_is_advertised_wins_and_its_port_may_be_left_open() {
        let bound = "10.0.0.1:7".parse().unwrap();
        assert_eq!(advertised_endpoint(None, bound), "tcp://10.0.0.1:7");
        assert_eq!(advertised_endpoint(Some(&Address::new("h", 0)), bound), "tcp://h:7");
        assert_eq!(advertised_endpoint(Some(&Address::new("::1", 9)), bound), "tcp://[::1]:9");
    }
}
