//! One value of the setting `ports`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use daemon::settings::Address;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    /// Where the runner accepts clients.
    pub(crate) public: Address,
    /// Where the operator has moved the service. `None` if it keeps the public port in its own settings.
    pub(crate) service: Option<Address>,
}

impl Port {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let Some((public, service)) = text.split_once('=') else { return Self::parse_kept(text) };

        let [Ok(public), Ok(service)] = [public, service].map(|side| side.trim().parse::<Address>()) else {
            return Err(format!(
                "'{text}' is not PUBLIC=SERVICE: write two addresses, as in 0.0.0.0:80=127.0.0.1:8080"
            ));
        };
        let service = if is_wildcard(&service) { Address::new("127.0.0.1", service.port()) } else { service };

        if public.port() == service.port() && (is_wildcard(&public) || public.host() == service.host()) {
            return Err(format!(
                "in '{text}', the runner and the service would share a port: move the service to another one"
            ));
        }
        Ok(Self { public, service: Some(service) })
    }

    fn parse_kept(text: &str) -> Result<Self, String> {
        let number = text.trim().parse().map(|number| Address::new("", number));
        let public = number.ok().or_else(|| text.trim().parse().ok()).filter(|public| public.port() != 0);

        let public = public.ok_or(format!(
            "'{text}' is neither a port, an address nor PUBLIC=SERVICE: write one, as in 80"
        ))?;
        Ok(Self { public, service: None })
    }

    /// The public number, if the service keeps it.
    pub(crate) fn kept(&self) -> Option<u16> {
        self.service.is_none().then(|| self.public.port())
    }

    /// Where the service listens, as far as it knows. All machines of a group have the same name for it.
    pub(crate) fn service_name(&self) -> String {
        self.service.as_ref().map_or(format!("port {}", self.public.port()), Address::to_string)
    }

    /// Whether clients from the network would reach the service from a loopback address.
    pub(crate) fn hides_remote_clients(&self) -> bool {
        let is_loopback = |address: &Address| loopback_addresses(address).is_some();
        !is_loopback(&self.public) && self.service.as_ref().is_none_or(is_loopback)
    }
}

pub(crate) fn is_wildcard(address: &Address) -> bool {
    matches!(address.host(), None | Some("0.0.0.0" | "::"))
}

/// What the host of an address stands for, if that is loopback.
pub(crate) fn loopback_addresses(address: &Address) -> Option<Vec<IpAddr>> {
    match address.host()? {
        "localhost" => Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]),
        host => host.parse().ok().filter(IpAddr::is_loopback).map(|ip| vec![ip]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_kept_or_moved() {
        let described =
            |text| Port::parse(text).map(|port| (port.public.to_string(), port.service_name(), port.kept()));

        assert_eq!(described("80"), Ok((":80".into(), "port 80".into(), Some(80))));
        assert_eq!(described("[fd00::1]:80"), Ok(("[fd00::1]:80".into(), "port 80".into(), Some(80))));
        assert_eq!(described(":80 = :8080"), Ok((":80".into(), "127.0.0.1:8080".into(), None)));
        for text in ["0", "http", "80=8080", ":80=:80", "53/udp"] {
            assert!(described(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_step_from_the_network_to_loopback_hides_clients() {
        let hides = |text| Port::parse(text).unwrap().hides_remote_clients();

        assert!(hides("25") && hides("10.0.0.1:25=localhost:25"));
        assert!(!hides("127.0.0.1:25=127.0.0.1:26") && !hides(":25=172.17.0.2:26"));
    }
}
