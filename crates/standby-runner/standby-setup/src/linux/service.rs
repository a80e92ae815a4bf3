//! The service, as systemd or Docker has it.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use managed_service::{OpenFiles, Service, sockets};
use service_needs::{guard, private_mount};
use transparent_relay::{PrivatePort, Rebinding};

use super::platform;
use crate::host::Installation;
use crate::settings::{Settings, plan_of};
use crate::survey::{Subject, Survey};

/// Stands for the name of a group that has none yet.
const NEW_GROUP: &str = "new";
const MOST_DESCRIPTORS: usize = 1_000_000;

pub(super) struct InstalledService;

impl Installation for InstalledService {
    fn name(&self, service: &Service) -> anyhow::Result<String> {
        Ok(plan_of(NEW_GROUP, service)?.describe()?.name)
    }

    fn survey(&self, subject: &Subject<'_>) -> anyhow::Result<Survey> {
        ensure!(
            !plan_of(NEW_GROUP, subject.service)?.running_parts()?.is_empty(),
            "the service does not run, so its ports and files cannot be seen: start it"
        );

        Survey::take(subject, &|service| {
            let plan = plan_of(NEW_GROUP, service)?;
            ensure!(
                !plan.is_under_runner(),
                "the service runs under a runner already: see `standby-runner status`"
            );
            plan.describe()
        })
    }

    fn check_platform(&self, service: &Service) -> anyhow::Result<()> {
        platform::check(service)
    }

    /// The runner would find that out only after the service was stopped.
    fn check_kernel(&self, settings: &Settings) -> anyhow::Result<()> {
        let fuse = File::options().read(true).write(true).open("/dev/fuse");
        fuse.context("cannot open /dev/fuse: run `modprobe fuse`")?;

        let Some(port) = settings.port_numbers().next() else { return Ok(()) };
        let refusal = || format!("the runner could not pass clients to port {port}");
        transparent_relay::check_routing().with_context(refusal)?;
        if matches!(settings.service(), Service::Units(_)) {
            let private = PrivatePort::reserve(port).with_context(refusal)?;
            Rebinding::load(port, &private).map_err(platform::explain_refused_bpf).with_context(refusal)?;
        }
        Ok(())
    }

    /// The runner has moved the ports, so only their number tells.
    fn has_all_ports(&self, settings: &Settings) -> anyhow::Result<bool> {
        // The runner itself does not start a project that lacks one.
        if !matches!(settings.service(), Service::Units(_)) {
            return Ok(true);
        }
        let description = settings.plan()?.describe()?;

        // systemd may hold the ports of socket units by itself.
        let random = proc_info::random_ports();
        let is_of_systemd = |port: &u16| description.ports.iter().any(|address| address.port() == *port);
        let expected = settings.port_numbers().filter(|port| !random.contains(port) && !is_of_systemd(port));

        let open = OpenFiles::of(&description.pids, MOST_DESCRIPTORS);
        let own =
            sockets::listeners().into_iter().filter(|socket| open.socket_inodes.contains(&socket.inode));
        let present: BTreeSet<u16> = own.map(|socket| socket.port).collect();
        Ok(present.len() >= expected.collect::<BTreeSet<_>>().len())
    }

    fn resume_alone(&self, settings: &Settings) -> anyhow::Result<()> {
        guard::remove_all(&private_mount(settings.id()))?;
        settings.plan()?.resume_alone()
    }

    fn callers_of_exec(&self) -> Vec<PathBuf> {
        guard::callers_of_exec()
    }

    fn retire(&self, settings: &Settings) -> anyhow::Result<()> {
        settings.plan()?.retire()
    }
}
