//! What a runner shows of itself, to `status` and in its API.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use managed_service::Service;
use mirror::RelativePath;
use runner::service::Condition;
use rustix::process::geteuid;
use service_needs::gaps::{self, Gap};
use service_needs::images::Images;
use service_needs::{Coverage, Hazard, Owners};

use super::board::Observations;
use super::node::{Node, Topic};
use crate::port::Port;
use crate::protocol::{Backup, Concern, Details, Finding, ServiceDetails, unix_time};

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
    pub(crate) fn findings(&self, seen: &Observations, coverage: &Coverage) -> Vec<Finding> {
        let mut gaps: BTreeSet<Gap> = seen.gaps.iter().cloned().collect();
        gaps.extend(seen.touched.iter().flat_map(|touched| touched.gaps(coverage)));

        let mut findings = gaps::findings(&gaps, coverage);
        findings.extend(seen.findings.iter().cloned());
        findings.extend(self.reasons_for_refusal(seen, coverage));

        let of_amendments = self.refused_amendments().into_iter().chain(self.unapplied_amendments());
        findings.extend(of_amendments.map(|text| Finding::new(Concern::Amendment, text)));
        findings
    }

    /// What a new group would be refused for.
    fn reasons_for_refusal(&self, seen: &Observations, coverage: &Coverage) -> Vec<Finding> {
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
    fn definition(&self) -> BTreeMap<String, String> {
        let sorted = |values: BTreeSet<String>| format!("[{}]", Vec::from_iter(values).join(", "));
        let layout = self.layout();
        let directories = layout.directories.iter().map(|directory| directory.name().display().to_string());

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

        let needs = seen.touched.clone().unwrap_or_default().needs(&coverage);
        ServiceDetails {
            state: self.term().map(|term| term.service_state()).unwrap_or_default(),
            stopped_units: self
                .service()
                .map(|service| service.readiness.stopped_units())
                .unwrap_or_default(),
            failure,
            starts: self.starts.summary(&self.amendments()),
            is_steady: self.starts.is_steady() && !seen.is_incomplete,
            stop: *self.stop.lock(),
            obstacle: seen.obstacles.first().cloned().or(installed.obstacle),
            addresses: self.run.ports.iter().map(Port::service_name).collect(),
            taken_addresses: seen.taken_addresses.clone(),
            warnings,
            findings,
            compared_files: needs.files.compared.clone(),
            needs,
            definition: self.definition(),
            accepted: self.accepted(),
            amendments_failure: self.amendments_failure().cloned(),
            awaits_restart: self.awaits_restart(),
            owners: Owners {
                uid: (!self.installation.managed.launch.is_driver).then_some(uid),
                users: installed.users,
                owners: seen.owners.iter().map(|(id, name)| (id.to_string(), name.clone())).collect(),
            },
            images: Images { images: installed.images, image_times: installed.image_times },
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
