//! How clients find the primary: by floating addresses, or by a command that each new primary runs.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use floating_address::{FloatingAddress, Presence};

use crate::group_files::GroupFiles;
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::settings::Settings;

/// A runner gives its addresses one `expiry` at most, which is usually some seconds.
const LONGEST_AWAITED_LIFETIME: Duration = Duration::from_secs(120);
/// The kernel rounds a lifetime down when it shows it, and removes the address a little late.
const LATEST_REMOVAL: Duration = Duration::from_secs(2);

/// What the operator has said about that.
#[derive(Clone, Debug, Default)]
pub struct Reachability {
    /// The values of `floating-address`.
    pub floating_addresses: Vec<FloatingAddress>,
    /// The command of `on-takeover`.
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

/// For a new group.
pub(crate) fn check_are_free(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    for address in settings.floating_addresses()? {
        if let Some(user) = user_of(group_files, address, Renewed::ByStranger)? {
            bail!("{user} has {address}: give --floating-address a free one");
        }
        check_link(&group_files.host, address)?;
    }
    Ok(())
}

/// For a group that goes on with this machine alone. Its own runner may still hold them.
///
/// A dead link is no obstacle, since the service also works at the machine's own address.
pub(crate) fn check_are_given_up(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    for address in settings.floating_addresses()? {
        if let Some(user) = user_of(group_files, address, Renewed::ByOwnRunner)? {
            bail!(
                "{user} has the floating address {address}: take it away there, as by switching a former primary off, \
                 or change or delete `floating-address` in {}",
                group_files.settings_file().display()
            );
        }
    }
    Ok(())
}

/// For a machine that joins. The group's primary has them, and that may be this machine if it joins again.
pub(crate) fn check_could_take(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    for address in settings.floating_addresses()? {
        if let Some(user) = lasting_user_here(group_files, address)? {
            bail!(
                "{user} has {address}, which is the floating address of {}: give it another one",
                group_files.name
            );
        }
        check_link(&group_files.host, address)?;
    }
    Ok(())
}

fn check_link(host: &Host, address: FloatingAddress) -> anyhow::Result<()> {
    let checked = host.network.check_link(address);
    checked.map_err(|reason| {
        anyhow!("this machine cannot have the floating address {address}, because {reason}")
    })
}

/// Who it is if something keeps renewing an address on this machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Renewed {
    ByOwnRunner,
    ByStranger,
}

/// Who else has this address, here or on its subnet, as the subject of a sentence.
fn user_of(
    group_files: &GroupFiles,
    address: FloatingAddress,
    renewed: Renewed,
) -> anyhow::Result<Option<String>> {
    let host = &group_files.host;
    if let Some(user) = lasting_user_here(group_files, address)? {
        return Ok(Some(user));
    }
    if !expires_here(host, address)? {
        return Ok((renewed == Renewed::ByStranger).then(|| "a program on this machine".to_owned()));
    }
    if host.network.check_link(address).is_err() {
        return Ok(None);
    }

    let holder = host.network.holder_of(address)?;
    Ok(holder.map(|holder| format!("the machine with the hardware address {holder}")))
}

/// Another group counts even while its primary is elsewhere, or is down.
fn lasting_user_here(group_files: &GroupFiles, address: FloatingAddress) -> anyhow::Result<Option<String>> {
    let has_it =
        |group: &Settings| group.floating_addresses().is_ok_and(|addresses| addresses.contains(&address));
    if let Some(group) = group_files.other_groups()?.into_iter().find(has_it) {
        return Ok(Some(format!("the group {} on this machine", group.id())));
    }

    Ok(match group_files.host.network.presence_of(address)? {
        Presence::Assigned(interface) => Some(format!("this machine's interface {interface}")),
        Presence::Absent | Presence::Expiring(_) => None,
    })
}

/// Waits for the end of what a runner has left behind, since no neighbour can be asked for the address until then.
/// Returns whether the address is gone.
fn expires_here(host: &Host, address: FloatingAddress) -> anyhow::Result<bool> {
    if let Presence::Expiring(lifetime) = host.network.presence_of(address)?
        && lifetime <= LONGEST_AWAITED_LIFETIME
    {
        let _progress = spinner("waiting for the floating address to expire");
        host.clock.sleep(lifetime + LATEST_REMOVAL);
    }
    Ok(host.network.presence_of(address)? == Presence::Absent)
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
