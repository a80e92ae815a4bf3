//! Tells whether a runner is on a given host, which people may call by any of its names and addresses.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use nix::ifaddrs::getifaddrs;

/// The name of this host, as `hostname` prints it.
#[must_use]
pub fn own_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// A host, or with a port one runner on it.
#[derive(Debug)]
pub struct Host {
    name: String,
    port: Option<u16>,
    /// What the name resolves to. If that is this host, all of its other addresses too.
    addresses: Vec<IpAddr>,
}

impl Host {
    /// Looks up `HOST`, `HOST:PORT` or `tcp://HOST:PORT`. Each query of the resolver may take `timeout`.
    ///
    /// # Errors
    /// When this host's addresses cannot be listed.
    pub async fn find(text: &str, timeout: Duration) -> anyhow::Result<Self> {
        let (name, port) = split_endpoint(text);
        let mut addresses = resolve(name, timeout).await;

        // A host's own name often resolves only to a loopback address, which no runner advertises.
        let own_name = own_name();
        let mut own_addresses = interface_addresses()?;
        own_addresses.extend(resolve(&own_name, timeout).await);
        if is_same_name(name, &own_name) || overlap(&addresses, &own_addresses) {
            addresses.extend(own_addresses);
        }

        Ok(Self { name: name.to_owned(), port, addresses })
    }

    /// Whether it has an address. If not, its name may be misspelt.
    #[must_use]
    pub fn is_known(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Whether the runner that advertises `endpoint` is on this host, as far as that endpoint shows.
    pub async fn has_endpoint(&self, endpoint: &str, timeout: Duration) -> bool {
        let (name, _) = split_endpoint(endpoint);
        self.has_runner(endpoint, name)
            || self.has_port_of(endpoint) && overlap(&self.addresses, &resolve(name, timeout).await)
    }

    /// Whether the runner that advertises `endpoint`, and calls its host `name`, is on this host.
    #[must_use]
    pub fn has_runner(&self, endpoint: &str, name: &str) -> bool {
        self.has_port_of(endpoint) && is_same_name(&self.name, name)
    }

    fn has_port_of(&self, endpoint: &str) -> bool {
        self.port.is_none() || self.port == split_endpoint(endpoint).1
    }
}

/// The host, without brackets, and the port if there is one.
fn split_endpoint(text: &str) -> (&str, Option<u16>) {
    let address = text.trim_start_matches("tcp://");
    if address.parse::<IpAddr>().is_ok() {
        return (address, None);
    }

    let with_port = address.rsplit_once(':').and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    let (host, port) = with_port.unwrap_or((address, None));
    (host.trim_matches(['[', ']']), port)
}

/// `web1` is also `web1.example.org`, because hosts differ in which of the two they call themselves.
fn is_same_name(one: &str, other: &str) -> bool {
    let is_short_for = |short: &str, full: &str| {
        let is_name = full.parse::<IpAddr>().is_err();
        is_name && full.split_once('.').is_some_and(|(first, _)| first.eq_ignore_ascii_case(short))
    };

    !one.is_empty()
        && (one.eq_ignore_ascii_case(other) || is_short_for(one, other) || is_short_for(other, one))
}

fn overlap(some: &[IpAddr], others: &[IpAddr]) -> bool {
    some.iter().any(|address| others.contains(address))
}

/// Empty if the name does not resolve in time.
async fn resolve(name: &str, timeout: Duration) -> Vec<IpAddr> {
    match tokio::time::timeout(timeout, tokio::net::lookup_host((name, 0))).await {
        Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

fn interface_addresses() -> anyhow::Result<Vec<IpAddr>> {
    let interfaces =
        getifaddrs().context("cannot list this host's addresses, to compare them with --from")?;

    let addresses = interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::from(address.ip())))
    });
    Ok(addresses.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_secs(30);

    async fn is_at(endpoint: &str, host: &str) -> bool {
        Host::find(host, SOON).await.unwrap().has_endpoint(endpoint, SOON).await
    }

    #[tokio::test]
    async fn a_holder_is_named_by_its_host_with_or_without_the_port() {
        for host in ["192.0.2.7", "192.0.2.7:4000", "tcp://192.0.2.7:4000"] {
            assert!(is_at("tcp://192.0.2.7:4000", host).await, "{host}");
        }
        assert!(is_at("tcp://[::1]:4000", "::1").await);
        assert!(is_at("tcp://[::1]:4000", "[::1]").await);
        assert!(!is_at("tcp://192.0.2.70:4000", "192.0.2.7").await);
        assert!(!is_at("tcp://192.0.2.7:4000", "192.0.2.7:400").await);
    }

    #[tokio::test]
    async fn each_name_of_this_host_stands_for_all_of_its_addresses() {
        for address in interface_addresses().unwrap() {
            let endpoint = format!("tcp://{}", std::net::SocketAddr::new(address, 4000));
            assert!(is_at(&endpoint, &own_name()).await, "{endpoint}");
            assert!(is_at(&endpoint, "localhost").await, "{endpoint}");
        }
        assert!(is_at("tcp://localhost:4000", "127.0.0.1").await);
    }

    #[test]
    fn a_name_may_lack_its_domain() {
        assert!(is_same_name("web1", "WEB1"));
        assert!(is_same_name("web1", "web1.example.org") && is_same_name("web1.example.org", "web1"));
        assert!(!is_same_name("web1.east", "web1.west") && !is_same_name("web1", "web10"));
        assert!(!is_same_name("10", "10.0.0.7") && !is_same_name("", ""));
    }
}
