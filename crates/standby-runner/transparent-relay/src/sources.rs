//! Chooses the source and the target of a connection to the service. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Stands for a client that has no IPv4 address, as RFC 7600 reserves it. A loopback address would not do, because
/// services trust those.
pub const DUMMY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
/// An IPv4 address follows this prefix where only IPv6 is spoken (RFC 6052).
const TRANSLATED: Ipv6Addr = Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0);

/// One way to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// `None` leaves the choice to the kernel.
    pub(crate) source: Option<IpAddr>,
    pub(crate) target: IpAddr,
}

/// The ways to reach one of `targets` as `client`, the best first.
pub(crate) fn attempts(client: IpAddr, targets: &[IpAddr]) -> Vec<Attempt> {
    let mut targets = targets.to_vec();
    targets.sort_by_key(|target| {
        // A service may have other rules for its socket at 127.0.0.1 than for its public one.
        let is_for_local_clients = *target == Ipv4Addr::LOCALHOST;
        (
            !target.is_loopback(),
            target.is_ipv4() != client.is_ipv4(),
            is_for_local_clients != client.is_loopback(),
        )
    });

    targets.into_iter().map(|target| Attempt { source: source(client, target), target }).collect()
}

fn source(client: IpAddr, target: IpAddr) -> Option<IpAddr> {
    // Only the replies from a loopback address are routed back.
    if client.is_loopback() || !target.is_loopback() {
        return None;
    }

    Some(match (client, target) {
        (IpAddr::V6(_), IpAddr::V4(_)) => DUMMY,
        (IpAddr::V4(client), IpAddr::V6(_)) => {
            Ipv6Addr::from_bits(TRANSLATED.to_bits() | u128::from(client.to_bits())).into()
        }
        _ => client,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(client: &str) -> Vec<String> {
        let targets = ["172.18.0.3", "::1", "127.0.0.1", "127.0.0.2"].map(|target| target.parse().unwrap());
        let describe = |Attempt { source, target }| match source {
            Some(source) => format!("{source} to {target}"),
            None => format!("to {target}"),
        };
        attempts(client.parse().unwrap(), &targets).into_iter().map(describe).collect()
    }

    #[test]
    fn a_remote_client_never_looks_local() {
        assert_eq!(
            described("10.0.0.9"),
            ["10.0.0.9 to 127.0.0.2", "10.0.0.9 to 127.0.0.1", "64:ff9b::a00:9 to ::1", "to 172.18.0.3"]
        );
        assert_eq!(
            described("fd00::9"),
            ["fd00::9 to ::1", "192.0.0.8 to 127.0.0.2", "192.0.0.8 to 127.0.0.1", "to 172.18.0.3"]
        );
    }

    #[test]
    fn a_local_client_prefers_the_local_socket() {
        assert_eq!(described("127.0.0.1"), ["to 127.0.0.1", "to 127.0.0.2", "to ::1", "to 172.18.0.3"]);
        assert_eq!(described("::1")[..2], ["to ::1", "to 127.0.0.1"]);
    }
}
