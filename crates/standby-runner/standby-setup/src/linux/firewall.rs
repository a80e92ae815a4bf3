//! Reads this machine's firewall and routes. It changes nothing.

use std::net::SocketAddr;
use std::path::Path;
use std::{env, fs};

use anyhow::bail;
use firewall::{Admission, Exposure, Family, Firewall, Frontends, IptablesListing, Judgement, Listings};
use managed_service::{Service, Tool};
use transparent_relay::PrivatePort;

use crate::settings::{Settings, listeners_of};

/// The search path of a user who has become root with `su` lacks these.
const ADMINISTRATORS_DIRECTORIES: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// nft prints about 300 bytes for each banned address.
const LARGEST_LISTING: u64 = 64 << 20;

pub(super) fn judge(settings: &Settings, model: Option<&Admission>) -> anyhow::Result<Judgement> {
    let private_ports = listens_on_host(settings).then_some(PrivatePort::RANGE);
    let exposure = Exposure { private_ports, ..exposure_of(settings)? };

    let mut judgement = Judgement::default();
    for family in families_of(&exposure) {
        judgement.extend(read(family)?.judge(&exposure, model)?);
    }
    Ok(judgement)
}

pub(super) fn admission(settings: &Settings) -> anyhow::Result<Admission> {
    let exposure = exposure_of(settings)?;

    let mut admission = Admission::default();
    for family in families_of(&exposure) {
        admission.extend(read(family)?.admission(&exposure)?);
    }
    Ok(admission)
}

/// Of a project, only the containers on the host's network have processes that count as the host's.
fn listens_on_host(settings: &Settings) -> bool {
    let description = || settings.plan()?.describe();
    matches!(settings.service(), Service::Units(_))
        || description().is_ok_and(|project| !project.pids.is_empty())
}

fn exposure_of(settings: &Settings) -> anyhow::Result<Exposure> {
    let listeners = settings.ports().iter().flat_map(|port| listeners_of(port));
    Ok(Exposure {
        listeners: listeners.filter(|listener| !listener.ip().is_loopback()).collect(),
        floating_addresses: settings.floating_addresses()?.iter().map(|address| address.ip()).collect(),
        private_ports: None,
    })
}

fn families_of(exposure: &Exposure) -> Vec<Family> {
    let has_version_4 = exposure.listeners.iter().any(SocketAddr::is_ipv4);
    let has_version_6 =
        exposure.listeners.iter().any(SocketAddr::is_ipv6) && Path::new("/proc/net/if_inet6").exists();
    [has_version_4.then_some(Family::V4), has_version_6.then_some(Family::V6)].into_iter().flatten().collect()
}

fn read(family: Family) -> anyhow::Result<Firewall> {
    let nftables = installed("nft").map(|nft| list_nftables(&nft.with(["--json", "list", "ruleset"])));
    let routes = Tool::new("ip").with(["-json", family.choose("-4", "-6"), "route", "show", "table", "all"]);

    let listings = Listings {
        iptables: list_iptables(family)?,
        nftables: nftables.transpose()?.flatten(),
        routes: routes.output()?,
        frontends: Frontends {
            has_ufw: installed("ufw").is_some(),
            has_firewalld: installed("firewall-cmd").is_some(),
        },
    };
    Firewall::read(family, &listings)
}

/// The kernel applies the rules of both variants, whichever of them the name `iptables` stands for.
fn list_iptables(family: Family) -> anyhow::Result<Vec<IptablesListing>> {
    let name = family.choose("iptables", "ip6tables");
    let version = installed(name).and_then(|program| program.with(["--version"]).output().ok());
    let is_usually_nftables = version.map(|version| version.contains("nf_tables"));

    let mut listings = Vec::new();
    for (variant, is_nftables) in [("nft", true), ("legacy", false)] {
        let is_usual = is_usually_nftables == Some(is_nftables);
        let program = if is_usual { name.to_owned() } else { format!("{name}-{variant}") };

        let saved = match installed(&format!("{program}-save")) {
            Some(save) if is_nftables => list_nftables(&save)?,
            Some(save) if has_legacy_tables(family) => Some(save.output_up_to(LARGEST_LISTING)?),
            // It could take the first rule.
            Some(_) => Some(String::new()),
            None if !is_nftables && has_legacy_tables(family) => bail!("{program}-save is not installed"),
            None => None,
        };
        if let Some(saved) = saved {
            let place = if is_usual { 0 } else { listings.len() };
            listings.insert(place, IptablesListing { program, is_nftables, saved });
        }
    }
    Ok(listings)
}

/// `None` if the kernel has no nftables.
fn list_nftables(program: &Tool) -> anyhow::Result<Option<String>> {
    match program.output_up_to(LARGEST_LISTING) {
        Err(error) if error.to_string().contains("not supported") => Ok(None),
        listed => listed.map(Some),
    }
}

fn has_legacy_tables(family: Family) -> bool {
    let file = family.choose("/proc/net/ip_tables_names", "/proc/net/ip6_tables_names");
    fs::read_to_string(file).is_ok_and(|names| !names.is_empty())
}

fn installed(program: &str) -> Option<Tool> {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&search_path).chain(ADMINISTRATORS_DIRECTORIES.map(Into::into));
    let file = directories.map(|directory| directory.join(program)).find(|file| file.is_file())?;
    Some(Tool::new(file.to_str()?))
}
