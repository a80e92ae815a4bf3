//! An IP address that moves between the machines of one subnet. All calls block.
//!
//! The address gets a lifetime in the kernel, so a program that is frozen or killed loses it too.

#![forbid(unsafe_code)]

mod announcement;
mod interface;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use interface::Interface;

/// How long another holder gets to answer the kernel's question for its hardware address.
const PROBE_TIME: Duration = Duration::from_millis(1200);
/// Whatever is sent to this port is thrown away.
const DISCARD_PORT: u16 = 9;

/// An address that one machine at a time has beside its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FloatingAddress(IpAddr);

impl FloatingAddress {
    /// The address itself.
    pub fn ip(self) -> IpAddr {
        self.0
    }

    /// Checks that this machine could take it.
    ///
    /// # Errors
    /// If it is on no subnet of this machine, or is one of the machine's own addresses.
    pub fn check_subnet(self) -> io::Result<()> {
        Interface::for_address(self.0).map(drop)
    }

    /// Checks that clients could reach this machine there, as far as the machine can see.
    ///
    /// # Errors
    /// As [`Self::check_subnet`], or if the link to that subnet is down.
    pub fn check_link(self) -> io::Result<()> {
        let Interface { name, is_running, .. } = Interface::for_address(self.0)?;
        match is_running {
            true => Ok(()),
            false => {
                Err(io::Error::other(format!("the link of {name} is down: check its cable and its switch")))
            }
        }
    }

    /// Adds it to the interface of its subnet, or renews it there, for so many seconds.
    ///
    /// # Errors
    /// If there is no such interface, or the kernel refuses.
    pub fn hold(self, seconds: u64) -> io::Result<()> {
        let device = Interface::for_address(self.0)?.name;

        // Neither form becomes the source of the machine's own connections, which would break when it moves.
        let (prefix, preferred, flags) =
            if self.0.is_ipv4() { (32, seconds, "") } else { (128, 0, " nodad") };
        ip(&format!("address replace {self}/{prefix} dev {device} valid_lft {seconds} preferred_lft {preferred}{flags}")).map(drop)
    }

    /// Tells the subnet that this machine has it now.
    ///
    /// # Errors
    /// If the announcement cannot be sent.
    pub fn announce(self) -> io::Result<()> {
        let interface = Interface::for_address(self.0)?;
        announcement::send(self.0, &interface).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => io::Error::other(format!("{error}: that needs CAP_NET_RAW")),
            _ => error,
        })
    }

    /// The hardware address of another machine that has it. It takes about a second.
    ///
    /// # Errors
    /// If the question cannot be asked.
    pub fn other_holder(self) -> io::Result<Option<String>> {
        let device = Interface::for_address(self.0)?.name;
        ip(&format!("neighbour flush to {self} dev {device}"))?;

        // Any packet makes the kernel ask the subnet for the address.
        let any: IpAddr =
            if self.0.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        UdpSocket::bind((any, 0))?.send_to(&[], (self.0, DISCARD_PORT))?;
        std::thread::sleep(PROBE_TIME);

        let entry = ip(&format!("neighbour show to {self} dev {device}"))?;
        Ok(entry.split_whitespace().skip_while(|word| *word != "lladdr").nth(1).map(str::to_owned))
    }
}

impl FromStr for FloatingAddress {
    type Err = String;

    /// A prefix length is accepted and not needed, since the machine's own address gives the subnet.
    fn from_str(text: &str) -> Result<Self, String> {
        let address = text
            .split_once('/')
            .filter(|(_, length)| length.parse::<u8>().is_ok())
            .map_or(text, |(address, _)| address);
        let ip: IpAddr = address
            .trim()
            .parse()
            .map_err(|_| format!("'{text}' is not an IP address: write one, as in 192.168.1.53"))?;

        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local {
            return Err(format!("{ip} cannot move between machines: choose a free address of their subnet"));
        }
        Ok(Self(ip))
    }
}

impl fmt::Display for FloatingAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

fn ip(line: &str) -> io::Result<String> {
    let output = Command::new("ip").args(line.split(' ')).env("LC_ALL", "C").stdin(Stdio::null()).output();
    let output = output.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("the program ip is missing: install iproute2"),
        _ => error,
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let said = String::from_utf8_lossy(&output.stderr);
    let advice = if said.contains("not permitted") { ": that needs CAP_NET_ADMIN" } else { "" };
    Err(io::Error::other(format!("`ip address` or `ip neighbour` failed ({}){advice}", said.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_can_move_is_accepted() {
        for text in ["192.0.2.53", "192.0.2.53/24", "2001:db8::53/64"] {
            assert!(text.starts_with(&text.parse::<FloatingAddress>().unwrap().to_string()));
        }
        for text in ["wiki", "192.0.2.53:80", "192.0.2.53/", "127.0.0.2", "0.0.0.0", "224.0.0.1", "fe80::1"] {
            assert!(text.parse::<FloatingAddress>().is_err(), "{text}");
        }
    }
}
