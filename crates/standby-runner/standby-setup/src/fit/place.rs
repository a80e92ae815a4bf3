//! Checks that a group's addresses and paths fit this machine. It changes nothing.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use terminal_text::word;

use crate::data::state_dir::StateDir;
use crate::group_files::GroupFiles;
use crate::host::Host;
use crate::settings::{Addresses, Settings};

pub(crate) fn has_address(host: &Host, ip: IpAddr) -> bool {
    host.network.can_listen(SocketAddr::new(ip, 0))
}

pub(crate) fn check_address(host: &Host, ip: IpAddr) -> anyhow::Result<()> {
    ensure!(!ip.is_loopback() && !ip.is_unspecified(), "other machines cannot reach {ip}: correct --address");
    ensure!(has_address(host, ip), "this machine does not have the address {ip}: correct --address");
    Ok(())
}

/// The first ports that are free here, and that no other group of this machine has.
pub(crate) fn choose_ports(group_files: &GroupFiles, ip: IpAddr) -> anyhow::Result<Addresses> {
    let others = group_files.other_groups()?;
    let is_free = |candidate: &Addresses| {
        others.iter().all(|other| other.addresses().at(ip) != *candidate)
            && candidate.all().into_iter().all(|address| group_files.host.network.can_listen(address))
    };
    Addresses::usual(ip)
        .find(is_free)
        .with_context(|| format!("{ip} has no free ports: choose some with --advertise"))
}

/// For a machine that is not in the group yet.
pub(crate) fn check_unused(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    if let Some(busy) = settings.listeners().find(|address| !host.network.can_listen(*address)) {
        bail!(
            "cannot listen on {busy}, which the group needs: stop the program that has it, or correct --address"
        );
    }

    check_is_roots(host, settings.state_dir(), "--state-dir")?;

    // What `leave` keeps goes beside it, and has to fit there.
    let state_dir = StateDir::of(host, settings);
    ensure!(
        !state_dir.is_mount_point()?,
        "{} is a mount point: name a directory inside it, with `--state-dir {}`",
        settings.state_dir().display(),
        word(settings.state_dir().join(settings.id()))
    );
    state_dir.check_unused()
}

/// Root keeps its own files in this directory, and uses them by their paths. A user who could write to it, or put
/// another directory in its place, would have root write anywhere.
pub(crate) fn check_is_roots(host: &Host, directory: &Path, flag: &str) -> anyhow::Result<()> {
    match host.disk.open_to_others(directory)? {
        None => Ok(()),
        Some(open) => bail!(
            "another user can write to {}, and so could tamper with {}: give {flag} a place that only root can write to",
            open.display(),
            directory.display()
        ),
    }
}

/// The mounts of a primary would hide whatever lies in the service's directories.
pub(crate) fn check_directories(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    let overlap = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);
    let state_dir = settings.state_dir();
    let others = group_files.other_groups()?;

    let of_others = others.iter().flat_map(|other| other.directories().iter().chain([other.state_dir()]));
    if let Some(used) = settings.directories().iter().chain(of_others).find(|used| overlap(used, state_dir)) {
        bail!(
            "{} and {} lie inside one another: choose another --state-dir",
            state_dir.display(),
            used.display()
        );
    }

    for ours in settings.directories() {
        let mirrors_it = |other: &&Settings| other.directories().iter().any(|theirs| overlap(ours, theirs));
        if let Some(other) = others.iter().find(mirrors_it) {
            bail!(
                "the group {} mirrors files in {} already: give each service a directory of its own, or put both \
                 into one group",
                other.id(),
                ours.display()
            );
        }
    }
    Ok(())
}

/// Each machine has a certificate of its own, so `join` does not copy these.
pub(crate) fn check_tls_files(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    for (key, file) in settings.tls_files() {
        ensure!(
            host.disk.exists(file)?,
            "the group's API needs {}: put it there, or name this machine's file with --tls-{key}",
            file.display()
        );
    }
    Ok(())
}
