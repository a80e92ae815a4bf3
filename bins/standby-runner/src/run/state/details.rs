//! What a runner shows of itself, to `status` and in its API.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use managed_service::{Service, places};
use mirror::RelativePath;
use runner::service::Condition;
use rustix::process::geteuid;
use standby_setup::Hazard;

use super::board::Observations;
use super::node::{Node, Topic};
use crate::coverage::{Coverage, Subject};
use crate::needs::HOSTS;
use crate::port::Port;
use crate::protocol::{Backup, Concern, Details, Finding, Needs, ServiceDetails, unix_time};
use crate::run::host::gaps::{self, Gap};

impl Node {
    fn warnings(&self) -> Vec<String> {
        let Condition { mut warnings, findings } = self.installation.condition.borrow().clone();
        if self.service().is_some() {
            let of_obstacle =
                |obstacle| format!("the service could not start again here, because {obstacle}");
            warnings.extend(findings.obstacle.map(of_obstacle));
            warnings.extend(self.warnings_about_logs());
        }
        warnings
    }

    fn warnings_about_logs(&self) -> Vec<String> {
        let logs = self.term().and_then(|term| Some(term.mount.get()?.busy_logs())).unwrap_or_default();
        let warning = |file: &RelativePath| {
            format!(
                "the service appends thousands of lines a minute to {}, and each costs it a call to the runner: if \
                 that is a log which a failover need not keep, move it out of the mirrored directories, or buffer it",
                self.layout().place_of(Path::new(OsStr::from_bytes(file.as_bytes()))).display()
            )
        };
        logs.iter().map(warning).collect()
    }

    /// All that this machine has seen and that makes a check fail.
    pub(crate) fn findings(&self, seen: &Observations, coverage: &Coverage<'_>) -> Vec<Finding> {
        let mut gaps: BTreeSet<Gap> = seen.gaps.iter().cloned().collect();
        gaps.extend(seen.touched.iter().flat_map(|touched| touched.gaps(coverage)));
        gaps.extend(seen.daemons.iter().filter(|daemon| daemon.keeps_data).cloned().map(Gap::Daemon));

        let mut findings = gaps::findings(&gaps, coverage);
        findings.extend(seen.findings.iter().cloned());
        findings.extend(self.reasons_for_refusal(seen, coverage));

        let of_amendments = self.refused_amendments().into_iter().chain(self.unapplied_amendments());
        findings.extend(of_amendments.map(|text| Finding::new(Concern::Amendment, text)));
        findings
    }

    /// What a new group would be refused for.
    fn reasons_for_refusal(&self, seen: &Observations, coverage: &Coverage<'_>) -> Vec<Finding> {
        let unfenced = self.installation.managed.unfenced.iter().cloned().map(Hazard::Unfenced);
        let hazards = unfenced.chain(seen.hazards.iter().cloned());
        let open = hazards.filter(|hazard| !coverage.declared.overrides.accept(hazard));

        let hiding_cause =
            self.installation.entrances.hiding_cause.as_ref().filter(|_| !self.tuning().proxy_protocol);
        let of_clients =
            hiding_cause.map(|cause| Finding::new(Concern::ClientAddress, gaps::of_hidden_clients(cause)));
        open.map(|hazard| gaps::of_hazard(&hazard)).chain(of_clients).collect()
    }

    /// The settings in which all machines must agree, in a form that leaves out what may differ between them.
    fn definition(&self, coverage: &Coverage<'_>) -> BTreeMap<String, String> {
        let sorted = |values: BTreeSet<String>| format!("[{}]", Vec::from_iter(values).join(", "));
        let directories =
            coverage.layout.directories.iter().map(|directory| directory.name().display().to_string());

        // Runners that share a host move their services to different addresses.
        let port = |(index, port): (usize, &Port)| {
            port.kept().map_or(format!("moved port {}", index + 1), |number| number.to_string())
        };
        let (moved, kept): (Vec<&Port>, Vec<&Port>) =
            self.run.ports.iter().partition(|port| port.kept().is_none());
        let ports = moved.into_iter().chain(kept).enumerate().map(port);

        let service = match &self.run.service {
            Service::Units(units) => {
                sorted(units.iter().map(|unit| unit.trim_end_matches(".service").to_owned()).collect())
            }
            Service::Compose(project) => format!("the compose project {project}"),
            Service::Command(_) => "a command".to_owned(),
        };
        let one_or_none = |is_set| if is_set { "one" } else { "none" }.to_owned();

        let definition = [
            ("the service", service),
            ("`directories`", sorted(directories.collect())),
            ("`ports`", sorted(ports.collect())),
            ("the health check", one_or_none(self.health.borrow().check.is_some())),
            (
                "`floating-address`",
                sorted(self.run.floating_addresses.iter().map(ToString::to_string).collect()),
            ),
            ("`on-takeover`", one_or_none(self.run.on_takeover.is_some())),
            ("`failover-keeps`", format!("{:?}", self.run.failover_keeps).to_lowercase()),
        ];
        definition.into_iter().map(|(subject, value)| (subject.to_owned(), value)).collect()
    }

    fn needs(&self, seen: &Observations, coverage: &Coverage<'_>) -> Needs {
        let touched = seen.touched.clone().unwrap_or_default();
        let installed = self.installation.condition.borrow().findings.clone();
        let is_open = |subject: Subject| !coverage.ignores(&subject);

        let mut needs = Needs {
            listed_directories: touched.listed.clone(),
            packages: touched.packages.clone(),
            own_packages: seen.own_packages.iter().cloned().collect(),
            accounts: seen.accounts.clone(),
            volatile_directories: touched.volatile_directories.clone(),
            daemons: seen.daemons.iter().filter(|daemon| !daemon.keeps_data).cloned().collect(),
            reads_host_names: touched.reads_host_names && is_open(Subject::Path(HOSTS.into())),
            single_files: self.declared.borrow().equal_files.union(&installed.files).cloned().collect(),
            reserved: coverage.layout.has_directories().then(|| coverage.reserved()),
        };

        needs.listed_directories.retain(|directory| coverage.leaves_out(directory));
        needs.packages.retain(|name| is_open(Subject::Package(name.clone())));
        needs.own_packages.retain(|name| needs.packages.contains(name));
        needs.accounts.retain(|account| is_open(Subject::Account(account.kind, account.name.clone())));
        needs.daemons.retain(|daemon| is_open(Subject::of_daemon(daemon)));
        needs.volatile_directories.retain(|directory| {
            !coverage.settles_path(directory)
                && !installed.created_directories.iter().any(|own| own.starts_with(directory))
        });
        needs
    }

    fn service_details(&self, seen: &Observations) -> ServiceDetails {
        let failure = self.problems.lock().get(&Topic::Service).cloned();
        let installed = self.installation.condition.borrow().findings.clone();
        let uid = self.config.user.as_ref().map_or(geteuid().as_raw(), |user| user.uid);

        let coverage = self.coverage();
        let findings = self.findings(seen, &coverage);
        let mut warnings = self.warnings();
        warnings.retain(|warning| !findings.iter().any(|finding| finding.text.starts_with(warning)));
        warnings.extend(seen.warnings.iter().cloned());
        warnings.extend(findings.iter().map(|finding| finding.text.clone()));

        let declared = coverage.declared.equal_files.iter();
        let mut compared_files: BTreeSet<_> = declared
            .filter(|file| !coverage.ignores_path(file) && !coverage.layout.contains(file))
            .cloned()
            .collect();
        compared_files.extend(seen.touched.iter().flat_map(|touched| touched.only_read(&coverage)).cloned());

        // A package stands for a unit that it has installed.
        let mut definitions = installed.files;
        definitions.retain(|file| coverage.leaves_out(file) && !places::is_installed(file));
        compared_files.extend(definitions);

        ServiceDetails {
            state: self.term().map(|term| term.service_state()).unwrap_or_default(),
            failure,
            starts: self.starts.summary(&self.amendments()),
            is_steady: self.starts.is_steady() && !seen.is_incomplete,
            stop: *self.stop.lock(),
            obstacle: seen.obstacles.first().cloned().or(installed.obstacle),
            addresses: self.run.ports.iter().map(Port::service_name).collect(),
            taken_addresses: seen.taken_addresses.clone(),
            warnings,
            findings,
            compared_files,
            needs: self.needs(seen, &coverage),
            definition: self.definition(&coverage),
            accepted: self.accepted(),
            amendments_failure: self.amendments_failure().cloned(),
            awaits_restart: self.awaits_restart(),
            uid: (!self.installation.managed.launch.is_driver).then_some(uid),
            users: installed.users,
            images: installed.images,
            image_times: installed.image_times,
            owners: seen.owners.iter().map(|(id, name)| (id.to_string(), name.clone())).collect(),
        }
    }

    pub(crate) fn details(&self) -> Details {
        let (report, in_sync) = self.ask(|machine| (machine.report(), machine.in_sync().collect::<Vec<_>>()));
        let standbys = self.term().map(|term| term.details(&in_sync)).unwrap_or_default();

        let seen = self.board.read();
        let problems = self.problems.lock().values().chain(&seen.problems).cloned().collect();
        Details {
            address: self.run.address.clone(),
            report,
            service_runs: self.service_runs(),
            service: self.service_details(&seen),
            service_refuses: self.service().is_some_and(|service| *service.refuses.lock())
                && self.has_problem(Topic::Service),
            standbys_are_full: self.term().is_some_and(|term| term.journal.are_standbys_full()),
            verified_bytes: self.term().map_or(0, |term| *term.verified_bytes.lock()),
            reaches_store: self.reaches_store(),
            store: self.config.lock.address(),
            problems,
            unreached: seen.unreached.clone(),
            standbys,
            backups: self.backup_details(),
            address_troubles: address_troubles(seen),
        }
    }

    fn backup_details(&self) -> Vec<Backup> {
        let record = self.term().and_then(|_| self.record());
        record.map(|record| self.backups.lock().describe(&record, unix_time())).unwrap_or_default()
    }
}

fn address_troubles(seen: Observations) -> Vec<String> {
    // Without the uplink, the others only follow from that.
    let mut troubles =
        if seen.uplink_troubles.is_empty() { seen.address_troubles } else { seen.uplink_troubles };
    troubles.extend(seen.takeover_troubles);
    troubles
}
