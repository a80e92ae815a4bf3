//! The ports of a service. None becomes reachable from more places than before.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use anyhow::bail;
use managed_service::{Tool, sockets};
use service_needs::mentions::has_word;

use super::usage::Usage;
use super::{Ask, Survey};

/// The sockets of a service at one moment.
#[derive(Debug, Default)]
pub(super) struct Sockets {
    pub(super) listeners: BTreeSet<SocketAddr>,
    /// The ports whose listener on `[::]` takes no clients of IPv4.
    only_version_6: BTreeSet<u16>,
    /// The ports that listen on all addresses of one network interface, with its name.
    interfaces: BTreeMap<u16, String>,
    udp: BTreeSet<u16>,
    unix: BTreeSet<String>,
}

impl Sockets {
    pub(super) fn observe(usage: &Usage) -> Self {
        let own = |table: Vec<sockets::Socket>| {
            let own = table.into_iter().filter(|socket| usage.socket_inodes.contains(&socket.inode));
            own.map(|socket| SocketAddr::new(socket.ip, socket.port))
        };
        let unix =
            sockets::unix_listeners().into_iter().filter(|(inode, _)| usage.socket_inodes.contains(inode));
        let udp = own(sockets::udp_servers()).filter(|address| !address.ip().is_loopback());

        let mut sockets = Self {
            listeners: own(sockets::listeners()).chain(usage.description.ports.iter().copied()).collect(),
            udp: udp
                .map(|address| address.port())
                .chain(usage.description.udp_ports.iter().copied())
                .collect(),
            unix: unix.map(|(_, path)| path).collect(),
            ..Self::default()
        };
        // The tables in `/proc` lack these details. `ss` comes with `ip`, whose absence the check of the kernel names.
        sockets.add_details(&Tool::new("ss").with(["-Hltn"]).output().unwrap_or_default());
        sockets
    }

    /// `ss` shows a listener for both versions of IP as `*:80`.
    fn add_details(&mut self, printed: &str) {
        for local in printed.lines().filter_map(|row| row.split_whitespace().nth(3)) {
            let Some((host, port)) = local.rsplit_once(':') else { continue };
            let Ok(port) = port.parse() else { continue };

            match host.split_once('%') {
                None if host == "[::]" => _ = self.only_version_6.insert(port),
                Some(("*" | "0.0.0.0" | "[::]", interface)) => {
                    _ = self.interfaces.insert(port, interface.to_owned())
                }
                _ => {}
            }
        }
    }

    fn numbers(&self) -> BTreeSet<u16> {
        self.listeners.iter().map(SocketAddr::port).collect()
    }

    fn addresses_of(&self, port: u16) -> Vec<IpAddr> {
        self.listeners.iter().filter(|address| address.port() == port).map(SocketAddr::ip).collect()
    }

    /// Fails if the runner would open a port wider than it is.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let is_wide = |port: u16| self.addresses_of(port).iter().any(IpAddr::is_unspecified);
        if let Some((port, interface)) = self.interfaces.iter().find(|(port, _)| is_wide(**port)) {
            bail!(
                "port {port} is bound to the interface {interface}, and the runner can only listen on addresses: let \
                 the service listen on that interface's address instead"
            );
        }
        Ok(())
    }

    /// The addresses at which the runner has to listen for this port, as values of the setting `ports`.
    fn values_of(&self, port: u16, own_ip: IpAddr) -> Vec<(String, String)> {
        let mut ips = self.addresses_of(port);
        let has_all_of_4 = ips.contains(&Ipv4Addr::UNSPECIFIED.into());
        let has_all_of_6 = ips.contains(&Ipv6Addr::UNSPECIFIED.into());
        if has_all_of_6 && (has_all_of_4 || !self.only_version_6.contains(&port)) {
            return vec![(port.to_string(), "on all addresses".to_owned())];
        }

        let is_in_wildcard =
            |ip: &IpAddr| !ip.is_unspecified() && if ip.is_ipv4() { has_all_of_4 } else { has_all_of_6 };
        // Such an address means nothing without its interface.
        let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        ips.retain(|ip| !is_in_wildcard(ip) && !is_link_local(ip));

        ips.into_iter().map(|ip| (SocketAddr::new(ip, port).to_string(), reach_of(ip, own_ip))).collect()
    }

    /// A service's lowest public port is usually the one that it is known by. The others are for its administrators.
    fn main_udp_port(&self) -> Option<u16> {
        let mut public = self.listeners.iter().filter(|address| !address.ip().is_loopback());
        self.udp.first().copied().filter(|port| public.all(|address| address.port() >= *port))
    }

    /// Adds the ports to the survey. `is_fixed` tells whether a port will be the same at the next start.
    pub(super) fn add_to(
        &self,
        survey: &mut Survey,
        own_ip: IpAddr,
        ask: Ask<'_>,
        is_fixed: &dyn Fn(u16) -> bool,
    ) {
        for port in self.numbers() {
            let values = self.values_of(port, own_ip);
            // For a random port the runner would wait in vain, and on loopback no client from outside needs it.
            let is_public = self.addresses_of(port).iter().any(|ip| !ip.is_loopback());
            let question = format!("Port {port} may be a random one. Does the service use it at each start?");

            if values.is_empty() {
                survey.accept(port.to_string(), format!("port {port}, which has only a link-local address"));
            } else if is_fixed(port) || ask(&question).unwrap_or(is_public) {
                survey.ports.extend(values.iter().map(|(value, _)| value.clone()));
                survey.reasons.extend(values);
            } else {
                survey.accept(
                    port.to_string(),
                    format!("port {port}, which seems to be chosen anew at each start"),
                );
            }
        }

        survey.main_udp_port = self.main_udp_port();
        for port in &self.udp {
            survey.accept(
                format!("{port}/udp"),
                format!("UDP port {port}, which will work only on the primary"),
            );
        }
        if let Some(path) = self.unix.first() {
            let more = if self.unix.len() > 1 {
                format!(" and {} more", self.unix.len() - 1)
            } else {
                String::new()
            };
            survey
                .not_covered
                .push(format!("the Unix socket {path}{more}, which will work only on the primary"));
        }
    }
}

/// Whether the kernel has certainly not chosen this port.
pub(super) fn is_fixed(port: u16, random: &RangeInclusive<u16>, usage: &Usage, settings: &str) -> bool {
    let number = port.to_string();
    !random.contains(&port)
        || usage.description.ports.iter().any(|address| address.port() == port)
        || usage.commands().any(|command| has_word(command, &number))
        || has_word(settings, &number)
}

fn reach_of(ip: IpAddr, own_ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(_) if ip.is_unspecified() => "on all IPv4 addresses".to_owned(),
        IpAddr::V6(_) if ip.is_unspecified() => "on all IPv6 addresses".to_owned(),
        _ if ip.is_loopback() => "for programs on the same machine".to_owned(),
        _ if ip == own_ip => "each machine on its own address in the group".to_owned(),
        _ => format!("only on {ip}: a machine without that address takes no clients there"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sockets(listeners: &str, printed_by_ss: &str) -> Sockets {
        let listeners = listeners.split(' ').map(|address| address.parse().unwrap()).collect();
        let mut sockets = Sockets { listeners, ..Sockets::default() };
        sockets.add_details(&format!("LISTEN 0 128 {printed_by_ss} *:*"));
        sockets
    }

    fn survey_of(sockets: &Sockets, settings: &str) -> Survey {
        let mut survey = Survey::default();
        let is_fixed = |port| is_fixed(port, &proc_info::USUAL_RANDOM_PORTS, &Usage::default(), settings);
        sockets.add_to(&mut survey, "10.0.0.1".parse().unwrap(), &|_| None, &is_fixed);
        survey
    }

    #[test]
    fn no_port_is_opened_wider_than_it_was() {
        let kept = |listeners, printed| survey_of(&sockets(listeners, printed), "").ports.join(" ");

        assert_eq!(kept("0.0.0.0:22 [::]:22", "[::]:22"), "22");
        assert_eq!(kept("[::]:80", "*:80"), "80");
        assert_eq!(kept("[::]:80 127.0.0.1:80", "[::]:80"), "127.0.0.1:80 [::]:80");
        assert_eq!(kept("0.0.0.0:25 [::1]:25 172.17.0.1:26", ""), "0.0.0.0:25 [::1]:25 172.17.0.1:26");
        assert_eq!(kept("10.0.0.1:53 [fe80::1]:53", "[fe80::1]%eth0:53"), "10.0.0.1:53");
    }

    #[test]
    fn the_main_port_is_the_lowest_public_one() {
        let main =
            |listeners, udp: u16| Sockets { udp: [udp].into(), ..sockets(listeners, "") }.main_udp_port();

        assert_eq!(main("0.0.0.0:53 0.0.0.0:8081", 53), Some(53));
        assert_eq!(main("127.0.0.1:953", 1194), Some(1194));
        assert_eq!(main("0.0.0.0:80 0.0.0.0:443", 443), None);
    }

    #[test]
    fn a_port_of_one_interface_is_refused() {
        assert!(sockets("0.0.0.0:80", "0.0.0.0%wg0:80").check().unwrap_err().to_string().contains("wg0"));
        assert!(sockets("0.0.0.0:80", "0.0.0.0%wg0:81").check().is_ok());
    }

    #[test]
    fn a_high_port_is_left_out_only_if_it_is_local_and_no_setting_names_it() {
        let survey = survey_of(&sockets("0.0.0.0:50000 127.0.0.1:50001 127.0.0.1:50002", ""), "port = 50001");

        assert_eq!(survey.ports, ["0.0.0.0:50000", "127.0.0.1:50001"]);
        assert_eq!(survey.accepted, ["50002"]);
    }
}
