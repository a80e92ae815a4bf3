//! Finds out from a running service which directories, files, ports and jobs it has. It changes nothing, and knows no
//! particular service.
//!
//! | module | what it does |
//! | --- | --- |
//! | `files`, `usage`, `packages`, `users` | reads the machine's files, a service's processes, dpkg's lists, the accounts |
//! | `machine` | says where a path leads, and whose directory it is in |
//! | `leads` | the sources of paths |
//! | `search` | follows the leads, and decides what is mirrored or copied |
//! | `neighbours`, `connections`, `cron` | the other units of a service; those that it is a client of; its cron jobs |
//! | `units`, `project` | puts that together for units; for a compose project |
//! | `ports` | keeps each port as open as it was |
//! | `web` | finds a page for a health check |
//! | `greeting`, `host_name`, `containers` | refuses what cannot work in a group |

mod connections;
mod containers;
mod cron;
mod files;
mod greeting;
mod host_name;
mod leads;
mod machine;
mod neighbours;
mod packages;
mod ports;
mod project;
mod search;
#[cfg(test)]
mod tests;
mod units;
mod usage;
mod users;
mod web;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use managed_service::places::is_volatile;
use managed_service::{Description, OtherService, Service};
use service_needs::Hazard;
use service_needs::trees::size_of;

use connections::Connections;
use files::{Files, Kind, LocalFiles};
use greeting::{Protocol, Server};
use host_name::HostName;
use machine::Machine;
use neighbours::Neighbour;
use packages::Packages;
use ports::Sockets;
use search::Findings;
use units::{Belongings, Inquiry};
use usage::Usage;
use users::User;

const MOST_UNREADABLE_PATHS: usize = 10;
const WITHOUT_PACKAGES: &str =
    "what the service's packages name, such as the homes of people who log in to it, because dpkg is missing";

/// Asks the owner a question of yes or no. `None` if nobody is there to answer.
pub(crate) type Ask<'a> = &'a dyn Fn(&str) -> Option<bool>;
/// Describes a service that is installed on this machine.
pub(crate) type Describe<'a> = &'a dyn Fn(&Service) -> anyhow::Result<Description>;

/// What is to be surveyed.
pub(crate) struct Subject<'a> {
    pub(crate) service: &'a Service,
    /// The operator's directories.
    pub(crate) chosen: &'a [PathBuf],
    /// The paths that the operator leaves with each machine or container.
    pub(crate) ignored: &'a [PathBuf],
    /// The directories of other groups, and the state directories of all.
    pub(crate) reserved: Vec<PathBuf>,
    /// The machine's address in the group.
    pub(crate) own_ip: IpAddr,
    pub(crate) ask: Ask<'a>,
}

/// What the group of a service should cover.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) directories: Vec<PathBuf>,
    /// As values of the setting `ports`.
    pub(crate) ports: Vec<String>,
    /// The port of its main clients, if they use UDP.
    pub(crate) main_udp_port: Option<u16>,
    /// A URL that could serve as its health check.
    pub(crate) page_to_check: Option<String>,
    /// Files in shared directories, which `join` copies.
    pub(crate) equal_files: Vec<PathBuf>,
    /// The units that move with the service, beside the named ones.
    pub(crate) further_units: Vec<String>,
    /// What stays with each machine, as values of the setting `ignore-unprotected`.
    pub(crate) accepted: Vec<String>,
    /// Paths and units for which `status` fails until the owner has protected or ignored them.
    pub(crate) undecided: Vec<String>,
    /// Other daemons with data, which the service may use without a sign.
    pub(crate) other_stores: Vec<String>,
    /// The files of cron jobs that work on the service.
    pub(crate) cron_jobs: Vec<PathBuf>,
    /// Why each of the above is there.
    pub(crate) reasons: BTreeMap<String, String>,
    /// The size of the directories.
    pub(crate) bytes: u64,
    /// What a runner would not protect, each as the end of a sentence.
    pub(crate) not_covered: Vec<String>,
    /// What it is refused for, unless the owner accepts that.
    pub(crate) hazards: BTreeSet<Hazard>,
    /// The searches that ran out of time or could not be made, each as the end of a sentence.
    pub(crate) cut_short: Vec<String>,
}

impl Survey {
    /// Fails if the service could not work in a group.
    pub(crate) fn take(subject: &Subject<'_>, describe: Describe<'_>) -> anyhow::Result<Self> {
        let chosen: Vec<PathBuf> =
            subject.chosen.iter().map(|path| real_directory(path)).collect::<Result<_, _>>()?;
        let files = LocalFiles::new().context("cannot read the table of mounts")?;
        let packages = Packages::read()?;
        let machine = Machine {
            files: &files,
            packages: &packages,
            users: User::all(&files),
            reserved: subject.reserved.clone(),
            written_by_others: Default::default(),
        };

        let usage = Usage::observe(describe(subject.service)?);
        let protocols = check_can_move(&usage, &packages)?;

        let mut survey = Self::default();
        let (findings, usage) = match subject.service {
            Service::Units(named) => {
                survey.cut_short.extend(packages.is_empty().then(|| WITHOUT_PACKAGES.to_owned()));
                let belongings = belongings_of_units(machine, &usage, &chosen, subject, describe)?;
                let findings = survey.add_units(belongings, named).without(subject.ignored)?;

                let all = Service::Units([&named[..], &survey.further_units].concat());
                let usage = Usage::observe(describe(&all)?);
                check_host_name(&files, &usage, &findings.directories(), &chosen)?;
                (findings, usage)
            }
            _ => {
                let of_host = containers::check(&usage.description, subject, &mut survey)?;
                (project::findings(&machine, &usage.description, &chosen).without(&of_host)?, usage)
            }
        };

        survey.not_covered.extend(usage.description.not_covered.iter().cloned());
        survey.hazards = Hazard::of_service(&usage.description);
        let random = proc_info::random_ports();
        let is_fixed = |port| ports::is_fixed(port, &random, &usage, &findings.settings);
        Sockets::observe(&usage).add_to(&mut survey, subject.own_ip, subject.ask, &is_fixed);
        let is_silent = |port| protocols.get(&port) == Some(&Protocol::Silent);
        survey.page_to_check = web::page_to_check(&survey.ports, is_silent);

        survey.add_files(findings);
        for path in files.unreadable().into_iter().take(MOST_UNREADABLE_PATHS) {
            survey.leave_undecided(text_of(&path), "it cannot be read".to_owned());
        }
        survey.bytes = size_of(&survey.directories);
        Ok(survey)
    }

    /// `note` tells the owner what that means.
    fn accept(&mut self, value: String, note: String) {
        self.accepted.push(value);
        self.not_covered.push(note);
    }

    fn leave_undecided(&mut self, value: String, reason: String) {
        self.undecided.push(value.clone());
        self.reasons.insert(value, reason);
    }

    fn add_units(&mut self, mut belongings: Belongings, named: &[String]) -> Findings {
        belongings.further_units.retain(|unit, _| !named.contains(unit));
        self.further_units.extend(belongings.further_units.keys().cloned());
        self.reasons.extend(belongings.further_units);
        self.other_stores = belongings.other_stores;

        for unit in belongings.declined_units {
            self.accept(unit.clone(), format!("{unit}, as you have chosen"));
        }
        for (unit, reason) in belongings.undecided_units {
            self.leave_undecided(unit, reason);
        }
        for (file, reason) in belongings.cron_jobs {
            self.reasons.insert(text_of(&file), reason);
            self.cron_jobs.push(file);
        }
        belongings.findings
    }

    fn add_files(&mut self, findings: Findings) {
        self.directories = findings.directories();
        self.equal_files = findings.copied.keys().cloned().collect();
        self.cut_short.extend(findings.cut_short);

        let with_reasons = findings.mirrored.into_iter().chain(findings.copied);
        self.reasons.extend(with_reasons.map(|(path, reason)| (text_of(&path), reason)));
        for path in findings.declined {
            self.accept(text_of(&path), format!("{}, as you have chosen", path.display()));
        }
        for (path, reason) in findings.undecided {
            self.leave_undecided(text_of(&path), reason);
        }
    }
}

fn check_host_name(
    files: &dyn Files,
    usage: &Usage,
    directories: &[PathBuf],
    chosen: &[PathBuf],
) -> anyhow::Result<()> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let host_name = HostName::new(&host, &usage.description.units, directories, chosen);

    let mut paths = host_name.upper_entries(files);
    paths.extend(usage.written.iter().map(|file| (file.clone(), Kind::File)));
    host_name.check(&paths)
}

fn belongings_of_units(
    mut machine: Machine<'_>,
    usage: &Usage,
    chosen: &[PathBuf],
    &Subject { ignored, ask, .. }: &Subject<'_>,
    describe: Describe<'_>,
) -> anyhow::Result<Belongings> {
    let neighbours = neighbours_of(usage)?;
    let written = neighbours.iter().flat_map(|neighbour| &neighbour.usage.written);
    machine.written_by_others = written.filter(|file| !is_volatile(file)).cloned().collect();

    let inspect = |neighbour: &Neighbour| {
        let usage = Usage::observe(describe(&Service::Units(neighbour.names()))?);
        check_can_move(&usage, machine.packages).map(|_| usage)
    };
    Ok(Inquiry { machine: &machine, usage, neighbours: &neighbours, chosen, ignored, ask, inspect: &inspect }
        .belongings())
}

/// Without the units of standby-runner itself, and the one in which this command may run.
fn neighbours_of(usage: &Usage) -> anyhow::Result<Vec<Neighbour>> {
    let own_pid = rustix::process::getpid().as_raw_nonzero().get();
    let is_neighbour = |other: &OtherService| {
        !usage.description.units.contains(&other.unit)
            && !other.unit.starts_with("standby-runner")
            && !other.description.pids.contains(&own_pid)
    };

    let connections = Connections::of(usage);
    let observe = |OtherService { unit, triggers, description }| {
        let usage = Usage::observe(description);
        Neighbour { unit, triggers, offer: connections.offer_of(&usage), usage }
    };
    Ok(OtherService::all()?.into_iter().filter(is_neighbour).map(observe).collect())
}

/// Returns what it has found at each port.
fn check_can_move(usage: &Usage, packages: &Packages) -> anyhow::Result<BTreeMap<u16, Protocol>> {
    let ties = &usage.description.ties_to_machine;
    ensure!(ties.is_empty(), "{}", ties.join("; also, "));

    let sockets = Sockets::observe(usage);
    sockets.check()?;

    let description = &usage.description;
    let server = Server {
        // A container's root is not the machine's.
        runs_as_root: !description.units.is_empty() && usage.runs_as_root(),
        has_packaged_unit: !packages.families_of_units(&description.unit_files).is_empty(),
    };
    let protocols = greeting::protocols(sockets.listeners.iter().copied());
    greeting::check(&protocols, server)?;
    Ok(protocols)
}

fn real_directory(directory: &Path) -> anyhow::Result<PathBuf> {
    let real =
        directory.canonicalize().with_context(|| format!("cannot use --dir {}", directory.display()))?;
    ensure!(real.is_dir(), "--dir {} is a file: name its directory", directory.display());
    Ok(real)
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}
