//! Finds the network interface whose subnet has an address.

use std::io;
use std::net::IpAddr;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};

pub(crate) struct Interface {
    pub(crate) name: String,
    /// `None` if it does not ask for hardware addresses, like that of a VPN.
    pub(crate) link: Option<LinkAddr>,
    /// It is switched on, and has a carrier. It keeps its addresses without either.
    pub(crate) is_running: bool,
}

/// One of this machine's addresses.
#[derive(Debug)]
struct Assignment {
    device: String,
    ip: IpAddr,
    mask: IpAddr,
}

impl Assignment {
    fn of(entry: &InterfaceAddress) -> Option<Self> {
        // An address with a label is listed under a name such as `eth0:1`.
        let device = entry.interface_name.split(':').next()?.to_owned();
        Some(Self { device, ip: ip_of(entry.address.as_ref()?)?, mask: ip_of(entry.netmask.as_ref()?)? })
    }

    fn is_single_address(&self) -> bool {
        bits(self.mask).trailing_zeros() == 0
    }

    /// Whether it is the first or the last address of an IPv4 subnet, which no machine may have.
    fn reserves(&self, ip: IpAddr) -> bool {
        let (IpAddr::V4(ip), IpAddr::V4(mask)) = (ip, self.mask) else { return false };
        let host_bits = !mask.to_bits();
        host_bits > 1 && [0, host_bits].contains(&(ip.to_bits() & host_bits))
    }

    fn has_in_subnet(&self, ip: IpAddr) -> bool {
        self.ip.is_ipv4() == ip.is_ipv4() && (bits(self.ip) ^ bits(ip)) & bits(self.mask) == 0
    }
}

impl Interface {
    pub(crate) fn for_address(ip: IpAddr) -> io::Result<Self> {
        let entries: Vec<InterfaceAddress> = getifaddrs()?.collect();
        let assignments: Vec<Assignment> = entries.iter().filter_map(Assignment::of).collect();
        let name = choose_device(ip, &assignments).map_err(io::Error::other)?.to_owned();

        let is_asking = |entry: &&InterfaceAddress| {
            entry.interface_name == name && !entry.flags.contains(InterfaceFlags::IFF_NOARP)
        };
        let link = entries.iter().filter(is_asking).find_map(|entry| entry.address?.as_link_addr().copied());
        let is_running = entries
            .iter()
            .any(|entry| entry.interface_name == name && entry.flags.contains(InterfaceFlags::IFF_RUNNING));
        Ok(Self { name, link, is_running })
    }
}

/// The floating address itself is a single one, and so names no subnet.
fn choose_device(ip: IpAddr, assignments: &[Assignment]) -> Result<&str, String> {
    let subnets: Vec<&Assignment> =
        assignments.iter().filter(|own| !own.is_single_address() && own.has_in_subnet(ip)).collect();
    if let Some(own) = subnets.iter().find(|own| own.ip == ip) {
        return Err(format!(
            "{ip} is an address of its own, on {}: remove it there, or choose a free one",
            own.device
        ));
    }

    if subnets.iter().any(|own| own.reserves(ip)) {
        return Err(format!("{ip} stands for the whole subnet: choose another"));
    }

    let narrowest = subnets.into_iter().max_by_key(|own| bits(own.mask));
    narrowest.map(|own| own.device.as_str()).ok_or(format!("it has no address in the subnet of {ip}"))
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let version_4 = address.as_sockaddr_in().map(|address| address.ip().into());
    version_4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device_for(ip: &str) -> Result<String, String> {
        let assignments = [
            ("wide", "10.0.0.1", "255.0.0.0"),
            ("narrow", "10.1.0.1", "255.255.255.0"),
            ("narrow", "10.1.0.53", "255.255.255.255"),
            ("six", "fd00::1", "ffff:ffff:ffff:ffff::"),
            ("cloud", "192.0.2.1", "255.255.255.255"),
        ];
        let assignments = assignments.map(|(device, ip, mask)| Assignment {
            device: device.into(),
            ip: ip.parse().unwrap(),
            mask: mask.parse().unwrap(),
        });
        choose_device(ip.parse().unwrap(), &assignments).map(str::to_owned)
    }

    #[test]
    fn the_narrowest_subnet_decides() {
        assert_eq!(
            ["10.2.0.53", "10.1.0.53", "fd00::53"].map(|ip| device_for(ip).unwrap()),
            ["wide", "narrow", "six"]
        );
    }

    #[test]
    fn an_own_address_and_a_foreign_subnet_are_refused() {
        assert!(device_for("10.1.0.1").unwrap_err().contains("of its own"));
        assert!(device_for("10.1.0.255").unwrap_err().contains("the whole subnet"));
        assert!(device_for("192.0.2.2").unwrap_err().contains("no address in the subnet"));
    }
}
