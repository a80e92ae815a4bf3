//! Says whether this machine could protect a directory, a file, a port or a unit, before `protect` records it. It
//! changes nothing.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use managed_service::{OpenFiles, Options, Plan, Service, places, sockets};
use service_needs::{Hazard, SingleFile, gaps};
use standby::{Amendments, OWN_HOST};
use standby_setup::HumanBytes;
use terminal_text::{operand, word};

use super::host::processes::MOST_DESCRIPTORS;
use super::host::users::check_has_no_user;
use super::host::{bare, mount_point};
use super::own_files;
use super::state::node::Node;
use crate::layout::{self, Directory};
use crate::port::Port;
use crate::protocol::Examination;

/// The primary is asked first, and the others about what it has resolved. `bytes` is the size that it has found.
pub(super) async fn examine(node: Arc<Node>, wanted: Amendments, bytes: u64) -> anyhow::Result<Examination> {
    let is_primary = node.plan().lead.is_some();
    let examiner = node.clone();
    let mut examination =
        threads::blocking(move || examine_here(&examiner, &wanted, bytes, is_primary)).await?;

    for directory in examination.resolved.directories.iter().filter(|_| !is_primary) {
        examination.own_files.push(own_files::compare(&node, directory).await?);
    }
    Ok(examination)
}

/// It blocks.
fn examine_here(
    node: &Node,
    wanted: &Amendments,
    bytes: u64,
    is_primary: bool,
) -> anyhow::Result<Examination> {
    let layout = node.installation.update_layout(&node.amendments());
    let mut resolved = if is_primary { resolve(node, wanted)? } else { wanted.clone() };
    resolved.directories.retain(|directory| !layout.contains(directory));

    let new = Vec::from_iter(resolved.directories.iter().cloned());
    let bytes = if is_primary { service_needs::trees::size_of(&new) } else { bytes };
    check_directories(node, &new, bytes)?;
    check_ports(node, &resolved, is_primary)?;
    check_units(node, &resolved)?;

    let mut running_units = Vec::new();
    for unit in &resolved.units {
        let parts = plan_of(node, &Service::Units(vec![unit.clone()]))?.running_parts()?;
        running_units.extend((!parts.is_empty()).then(|| unit.clone()));
    }

    for unit in resolved.units.iter().filter(|unit| is_primary || running_units.contains(unit)) {
        check_hazards(node, unit)?;
        check_data_follows(node, unit)?;
    }

    let touched = node.board.read().touched.unwrap_or_default();
    let written =
        new.iter().chain(&resolved.files).filter(|path| touched.has_written_in(path)).cloned().collect();
    Ok(Examination { resolved, bytes, written, running_units, own_files: Vec::new() })
}

fn resolve(node: &Node, wanted: &Amendments) -> anyhow::Result<Amendments> {
    let mut resolved = Amendments { units: wanted.units.clone(), ..Amendments::default() };
    for directory in &wanted.directories {
        resolved.directories.insert(real_directory(directory)?);
    }
    for file in &wanted.files {
        check_file(node, file)?;
        resolved.files.insert(file.clone());
    }

    let listeners: Vec<SocketAddr> =
        sockets::listeners().iter().map(|socket| SocketAddr::new(socket.ip, socket.port)).collect();
    let own_ip = node.run.address.parse().ok().map(|address: SocketAddr| address.ip());
    for port in &wanted.ports {
        let number = Port::parse(port).map_err(anyhow::Error::msg)?.public.port();
        if node.run.ports.iter().all(|known| known.public.port() != number) {
            resolved.ports.extend(as_open_as_before(port, &listeners, own_ip)?);
        }
    }
    Ok(resolved)
}

fn real_directory(given: &Path) -> anyhow::Result<PathBuf> {
    let real = safe_path::real_path(given).and_then(|real| real.symlink_metadata().map(|_| real));
    let real = real.with_context(|| format!("cannot use {}", given.display()))?;
    let name = word(&real);

    ensure!(real.is_dir(), "{name} is a file: name its directory, or copy it with --file");
    let is_for_all = places::is_shared(&real)
        || places::is_volatile(&real) && !real.parent().is_some_and(places::is_volatile);
    ensure!(
        !is_for_all && !places::belongs_to_machine(&real) && !places::holds_files_of_machine(&real),
        "{name} is not the service's alone: name a directory in it, or copy a file in it with --file"
    );
    ensure!(real.to_str().is_some(), "the name {name} is not UTF-8: rename it");
    Ok(real)
}

fn check_file(node: &Node, file: &Path) -> anyhow::Result<()> {
    let name = word(file);
    ensure!(!node.layout().contains(file), "{name} is mirrored already");
    ensure!(!places::belongs_to_machine(file), "{name} describes the machine, so each needs its own");
    ensure!(file.is_symlink() || !file.is_dir(), "{name} is a directory: use --dir");

    SingleFile::read(file)?
        .with_context(|| format!("it has no {name}: create it there, or check the name"))?;
    Ok(())
}

/// A bare number gets the addresses at which the service listens now, so that it reaches no further than before.
fn as_open_as_before(
    port: &str,
    listeners: &[SocketAddr],
    own_ip: Option<IpAddr>,
) -> anyhow::Result<BTreeSet<String>> {
    let Ok(number) = port.parse::<u16>() else { return Ok([port.to_owned()].into()) };
    let ips: Vec<IpAddr> =
        listeners.iter().filter(|address| address.port() == number).map(SocketAddr::ip).collect();
    let value_of = |ip: &IpAddr| match Some(*ip) == own_ip {
        true => format!("{OWN_HOST}:{number}"),
        false => SocketAddr::new(*ip, number).to_string(),
    };

    Ok(match ips.iter().filter(|ip| ip.is_unspecified()).max() {
        Some(IpAddr::V6(_)) => [number.to_string()].into(),
        Some(every_ipv4) => [value_of(every_ipv4)].into(),
        None if ips.is_empty() => {
            bail!(
                "nothing listens on port {number}: say where clients may come from, as in --port 0.0.0.0:{number}"
            )
        }
        None => ips.iter().map(value_of).collect(),
    })
}

fn check_directories(node: &Node, new: &[PathBuf], bytes: u64) -> anyhow::Result<()> {
    if new.is_empty() {
        return Ok(());
    }
    let layout = node.layout();
    ensure!(
        layout.has_directories(),
        "a group with `mount` has only that directory: move the files into {}",
        layout.mount.display()
    );

    let mut all = layout.directories.clone();
    for name in new {
        if let Some(inner) = layout.places().iter().find(|place| place.starts_with(name)) {
            bail!(
                "{} is mirrored already: name the other directories in {}",
                inner.display(),
                name.display()
            );
        }
        let directory = Directory::parse(&name.to_string_lossy()).map_err(anyhow::Error::msg)?;
        let directory = mount_point::resolve_directory(&directory, node.copy.path())?;
        check_is_free(node, &directory.place)?;
        all.push(directory);
    }
    layout::check_apart(&all).map_err(anyhow::Error::msg)?;

    let disk = rustix::fs::statvfs(node.copy.path())?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    ensure!(
        bytes < free,
        "its copy needs {} more, and its disk has {} free: make room",
        HumanBytes(bytes),
        HumanBytes(free)
    );
    Ok(())
}

fn check_is_free(node: &Node, place: &Path) -> anyhow::Result<()> {
    let service = node.service();
    check_has_no_user(place, service.as_ref().map(|service| &service.processes))?;

    // While the service runs, such a container may be one of its own. The primary looks again when it has stopped.
    match bare::obstacle_at(place) {
        Some(obstacle) if service.is_none() => bail!(obstacle),
        _ => Ok(()),
    }
}

fn check_ports(node: &Node, resolved: &Amendments, is_primary: bool) -> anyhow::Result<()> {
    let listeners = sockets::listeners();
    for port in &node.run.amended(resolved).ports[node.run.ports.len()..] {
        let number = port.public.port();
        ensure!(
            port.kept().is_none() || !matches!(node.run.service, Service::Command(_)),
            "a command cannot keep its port: move it to another one, and write --port :{number}=127.0.0.1:OTHER"
        );

        // On the primary it is the service, which gives the port up when its runner restarts.
        let is_taken = !is_primary && listeners.iter().any(|socket| socket.port == number);
        ensure!(!is_taken, "another program listens on port {number}: stop it");
    }
    Ok(())
}

pub(super) fn plan_of(node: &Node, service: &Service) -> anyhow::Result<Plan> {
    let options =
        Options { owner: managed_service::STANDBY, id: node.config.id.as_str(), ..Options::default() };
    Plan::new(service, &options)
}

fn check_hazards(node: &Node, unit: &str) -> anyhow::Result<()> {
    let description = plan_of(node, &Service::Units(vec![unit.to_owned()]))?.describe()?;
    ensure!(description.ties_to_machine.is_empty(), "{}", description.ties_to_machine.join("; also, "));

    let overrides = node.declared.borrow().overrides;
    let open = Hazard::of_service(&description).into_iter().find(|hazard| !overrides.accept(hazard));
    open.map_or(Ok(()), |hazard| bail!(gaps::of_hazard(&hazard).text))
}

/// Adding a unit moves the service, and a database would then start on another machine's own files. Nor can those be
/// copied in the same step, since the runner cannot stop that unit yet.
fn check_data_follows(node: &Node, unit: &str) -> anyhow::Result<()> {
    if !unit.ends_with(".service") {
        return Ok(());
    }
    let coverage = node.coverage();
    let directories: BTreeSet<PathBuf> =
        data_left_behind(node, unit)?.iter().filter_map(|file| coverage.directory_for(file)).collect();
    let flags: Vec<String> =
        directories.iter().map(|directory| format!("--dir {}", word(directory))).collect();
    ensure!(
        flags.is_empty(),
        "{unit} has data that would not follow it: run `systemctl stop {}` on every machine, then `standby-runner protect {}`, \
         and then this again",
        operand(unit),
        flags.join(" ")
    );
    Ok(())
}

/// Some files of another unit that are neither mirrored nor accepted. It blocks.
pub(super) fn data_left_behind(node: &Node, unit: &str) -> anyhow::Result<Vec<PathBuf>> {
    let description = plan_of(node, &Service::Units(vec![unit.to_owned()]))?.describe()?;
    let open = OpenFiles::of(&description.pids, MOST_DESCRIPTORS).written.into_values().flatten();

    let coverage = node.coverage();
    let declared = description.directories.iter().filter(|directory| coverage.leaves_out(directory));
    let in_declared = declared
        .filter_map(|directory| Some(directory.canonicalize().ok()?.read_dir().ok()?.next()?.ok()?.path()));
    Ok(open.chain(in_declared).filter(|file| coverage.leaves_out(file) && file.exists()).collect())
}

fn check_units(node: &Node, resolved: &Amendments) -> anyhow::Result<()> {
    if resolved.units.is_empty() {
        return Ok(());
    }
    ensure!(
        matches!(node.run.service, Service::Units(_)),
        "only a service that consists of units can get another"
    );

    let plan = plan_of(node, &node.run.amended(resolved).service);
    plan.map(drop).map_err(|error| {
        anyhow::anyhow!("{error:#}; `standby-runner protect --file` copies a unit that you have written")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_reaches_no_further_than_before() {
        let values = |listeners: &str| {
            let listeners: Vec<SocketAddr> =
                listeners.split(' ').map(|address| address.parse().unwrap()).collect();
            let values = as_open_as_before("81", &listeners, "10.0.0.1".parse().ok());
            values.map(|values| Vec::from_iter(values).join(" ")).ok()
        };

        assert_eq!(values("0.0.0.0:81 [::]:81").unwrap(), "81");
        assert_eq!(values("0.0.0.0:81 [::]:80").unwrap(), "0.0.0.0:81");
        assert_eq!(values("172.17.0.1:81 10.0.0.1:81").unwrap(), "172.17.0.1:81 {host}:81");
        assert_eq!(values("0.0.0.0:80"), None);
    }
}
