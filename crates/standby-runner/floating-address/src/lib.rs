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

/// Whether this machine has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It does not.
    Absent,
    /// As [`FloatingAddress::hold`] leaves it: the kernel removes it after this time, unless it is renewed.
    Expiring(Duration),
    /// Something else has given it to this interface.
    Assigned(String),
}

impl Presence {
    /// Reads a line of `ip -oneline address`, such as `2: eth0 inet 10.0.0.53/32 ... valid_lft 9sec ...`.
    fn of_line(line: &str) -> Self {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, device, family, address, ..] = words[..] else { return Self::Absent };

        let is_single = address.ends_with(if family == "inet" { "/32" } else { "/128" });
        let lifetime = words.iter().skip_while(|word| **word != "valid_lft").nth(1);
        match lifetime.and_then(|text| text.strip_suffix("sec")?.parse().ok()) {
            Some(seconds) if is_single => Self::Expiring(Duration::from_secs(seconds)),
            _ => Self::Assigned(device.to_owned()),
        }
    }
}

impl FloatingAddress {
    /// The address itself.
    pub fn ip(self) -> IpAddr {
        self.0
    }

    /// Checks that clients could reach this machine there, as far as the machine can see.
    ///
    /// # Errors
    /// If it is on no subnet of this machine, is one of the machine's own addresses, or the link is down.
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

    /// Whether this machine has it.
    ///
    /// # Errors
    /// If the machine's addresses cannot be listed.
    pub fn presence(self) -> io::Result<Presence> {
        let listed = ip(&format!("-oneline address show to {self}"))?;
        Ok(Presence::of_line(listed.lines().next().unwrap_or_default()))
    }

    /// The hardware address of another machine that has it. It takes about a second, and finds none while this machine
    /// has the address too.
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
    fn only_a_single_address_with_a_lifetime_can_be_a_runners() {
        let presence = |address: &str, lifetime: &str| {
            Presence::of_line(&format!(
                "2: eth0    {address} scope global eth0\\       valid_lft {lifetime} preferred_lft 0sec"
            ))
        };

        assert_eq!(presence("inet 10.0.0.53/32", "9sec"), Presence::Expiring(Duration::from_secs(9)));
        assert_eq!(presence("inet6 fd00::53/128", "9sec"), Presence::Expiring(Duration::from_secs(9)));
        assert_eq!(presence("inet 10.0.0.53/32", "forever"), Presence::Assigned("eth0".into()));
        assert_eq!(presence("inet 10.0.0.53/24", "3600sec"), Presence::Assigned("eth0".into()));
        assert_eq!(Presence::of_line(""), Presence::Absent);
    }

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
