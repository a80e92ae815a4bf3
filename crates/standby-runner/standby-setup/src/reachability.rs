//! How clients find the primary: by floating addresses, or by a command that each new primary runs.

use std::net::SocketAddr;

use anyhow::{anyhow, bail};
use floating_address::FloatingAddress;

use crate::host::Host;
use crate::settings::Settings;

/// What the operator has said about that.
#[derive(Clone, Debug, Default)]
pub struct Reachability {
    /// The values of `floating-address`.
    pub floating_addresses: Vec<FloatingAddress>,
    /// That of `on-takeover`.
    pub on_takeover: Option<String>,
}

impl Reachability {
    /// Leaves as it is what the operator has not named.
    pub(crate) fn add_to(&self, mut settings: Settings) -> anyhow::Result<Settings> {
        if !self.floating_addresses.is_empty() {
            settings = settings.with_floating_addresses(&self.floating_addresses)?;
        }
        match &self.on_takeover {
            Some(line) => settings.with("on-takeover", line),
            None => Ok(settings),
        }
    }
}

pub(crate) fn check_subnets(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    for address in settings.floating_addresses()? {
        let checked = host.network.check_subnet(address);
        checked.map_err(|reason| {
            anyhow!("this machine cannot have the floating address {address}, because {reason}")
        })?;
    }
    Ok(())
}

/// For a new group.
pub(crate) fn check_are_free(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    check_subnets(host, settings)?;

    for address in settings.floating_addresses()? {
        if let Some(holder) = host.network.holder_of(address)? {
            bail!(
                "the machine with the hardware address {holder} has {address}: give --floating-address a free one"
            );
        }
    }
    Ok(())
}

pub(crate) fn show(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    let addresses = settings.floating_addresses()?;
    host.say_list("The primary will have these addresses too:", &addresses);

    let is_elsewhere = |port: &&String| {
        port.parse().is_ok_and(|port: SocketAddr| {
            let takes = |address: &FloatingAddress| {
                address.ip() == port.ip()
                    || port.ip().is_unspecified() && port.is_ipv4() == address.ip().is_ipv4()
            };
            !port.ip().is_loopback() && !addresses.is_empty() && !addresses.iter().any(takes)
        })
    };
    host.say_list(
        "These ports take no clients there, until the service listens on all addresses:",
        settings.ports().iter().filter(is_elsewhere),
    );
    host.say_list("Each new primary will run this:", settings.on_takeover());
    Ok(())
}
