//! systemd, the service, the network and the clock, as a simulated process uses them.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{bail, ensure};
use firewall::{Admission, Judgement};
use floating_address::{FloatingAddress, Presence};
use managed_service::Service;
use serde_json::Value;

use super::files::Node;
use super::trial::{Process, run_process};
use super::world::{DIRECTORIES, DISMISS, ENABLED, FENCE, GROUP, INVITE, RUNNER, SERVICE, World};
use crate::commands::dismiss;
use crate::commands::invite::Invitations;
use crate::host::{Clock, Host, Installation, JoinServer, Network, Operator, Systemd};
use crate::offer::protocol::{NoResponse, Request};
use crate::offer::token::Token;
use crate::settings::Settings;
use crate::survey::{Subject, Survey};

/// Nothing happens faster, and shorter pauses would only take more rounds.
const SHORTEST_SLEEP: Duration = Duration::from_secs(1);
const LONGEST_STORY: Duration = Duration::from_secs(3000);

impl Process {
    pub(super) fn host(&self) -> Host {
        let process = Arc::new(self.clone());
        Host {
            disk: process.clone(),
            systemd: process.clone(),
            service: process.clone(),
            compatibility: process.clone(),
            etcd: process.clone(),
            runner: process.clone(),
            network: process.clone(),
            operator: process.clone(),
            clock: process,
        }
    }

    /// Gives the installer's units on this machine one turn. systemd starts one again that has failed.
    fn run_units(&self) {
        let trial = self.trial();
        let is_started = |unit| trial.world.lock().machines[self.machine].units.contains(unit);

        let running = trial.invitations.lock().remove(&self.machine);
        let invite = || {
            let invitations = running.map_or_else(|| Invitations::open(&self.host(), GROUP), Ok)?;
            ensure!(invitations.is_needed()?);
            invitations.advance().map(|()| invitations)
        };
        // Its own waiting gives the units their turn too.
        if is_started(INVITE) && trial.inviting.lock().insert(self.machine) {
            if let Some(Ok(invitations)) = run_process(invite) {
                trial.invitations.lock().insert(self.machine, invitations);
            }
            trial.inviting.lock().remove(&self.machine);
        }

        if is_started(DISMISS)
            && let Some(Ok(true)) = run_process(|| dismiss::try_all(&self.host(), GROUP))
        {
            trial.world.lock().machines[self.machine].units.remove(DISMISS);
        }
    }
}

impl Clock for Process {
    fn date(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.elapsed()
    }

    fn elapsed(&self) -> Duration {
        self.in_world(|world| world.now)
    }

    fn sleep(&self, duration: Duration) {
        assert!(self.elapsed() < LONGEST_STORY, "a command never ends");
        self.in_world(|world| world.now += duration.max(SHORTEST_SLEEP));
        self.in_world(World::fail_over_if_crashing);
        self.in_world(World::settle);
        self.in_world(World::serve_client);

        for machine in 0..self.in_world(|world| world.machines.len()) {
            Self::new(&self.trial(), machine).run_units();
        }
    }
}

impl Operator for Process {
    fn say(&self, line: &str) {
        self.trial().transcript.lock().push(line.to_owned());
    }

    fn ask(&self, _question: &str) -> Option<bool> {
        None
    }

    fn confirm(&self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl Systemd for Process {
    fn systemctl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let name = arguments.join(" ");
        let unit = *arguments.last().unwrap();
        let link = format!("{ENABLED}/{unit}");
        let has_file =
            self.look(|machine| machine.files.get(&format!("/etc/systemd/system/{unit}")).is_some());
        let is_installed = has_file || unit == RUNNER || unit == SERVICE;

        match arguments[0] {
            "daemon-reload" | "reset-failed" | "kill" => {}
            "is-active" => ensure!(self.look(|machine| machine.units.contains(unit))),
            _ if !is_installed => bail!("there is no unit {unit}"),
            "cat" => {}
            "enable" => self.change(&name, |machine| machine.files.put(&link, Node::File("".into()))),
            "disable" => self.change(&name, |machine| machine.files.remove(&link)),
            "start" => self.change(&name, |machine| _ = machine.units.insert(unit.to_owned())),
            "stop" => {
                if unit == INVITE {
                    self.trial().invitations.lock().remove(&self.machine);
                }
                self.change(&name, |machine| _ = machine.units.remove(unit));
            }
            _ => panic!("systemctl {name} is not simulated"),
        }
        Ok(())
    }
}

impl Process {
    fn remove_fence(&self) {
        self.change("remove the fence", |machine| {
            machine.files.remove(FENCE);
            machine.files.sync(FENCE);
        });
    }
}

impl Installation for Process {
    fn name(&self, _service: &Service) -> anyhow::Result<String> {
        Ok(GROUP.to_owned())
    }

    fn survey(&self, _subject: &Subject<'_>) -> anyhow::Result<Survey> {
        self.systemctl(&["is-active", SERVICE])?;
        Ok(Survey { directories: DIRECTORIES.map(PathBuf::from).into(), ..Survey::default() })
    }

    fn check_platform(&self, _service: &Service) -> anyhow::Result<()> {
        Ok(())
    }

    fn check_kernel(&self, _settings: &Settings) -> anyhow::Result<()> {
        Ok(())
    }

    fn has_all_ports(&self, _settings: &Settings) -> anyhow::Result<bool> {
        Ok(true)
    }

    fn callers_of_exec(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    fn resume_alone(&self, _settings: &Settings) -> anyhow::Result<()> {
        self.systemctl(&["enable", SERVICE])?;
        self.remove_fence();
        self.systemctl(&["start", SERVICE])
    }

    fn retire(&self, _settings: &Settings) -> anyhow::Result<()> {
        self.systemctl(&["disable", SERVICE])?;
        self.systemctl(&["stop", SERVICE])?;
        self.remove_fence();
        Ok(())
    }
}

impl Network for Process {
    fn address_towards(&self, _other: Option<IpAddr>) -> anyhow::Result<IpAddr> {
        Ok(self.look(|machine| machine.ip))
    }

    fn can_listen(&self, address: SocketAddr) -> bool {
        self.look(|machine| machine.ip) == address.ip() && !self.connects(address)
    }

    fn connects(&self, address: SocketAddr) -> bool {
        self.in_world(|world| match (world.machine_at(address.ip()), address.port()) {
            (Some(number), 7160) => world.machines[number].runner.is_some(),
            (Some(number), 7163) => world.machines[number].seat.is_some(),
            _ => false,
        })
    }

    fn check_link(&self, address: FloatingAddress) -> anyhow::Result<()> {
        ensure!(address.to_string().starts_with("10.0.0."), "it has no address in the subnet of {address}");
        Ok(())
    }

    fn presence_of(&self, address: FloatingAddress) -> anyhow::Result<Presence> {
        Ok(self.look(|machine| {
            if machine.ip == address.ip() {
                Presence::Assigned("eth0".to_owned())
            } else if machine.has_floating_address {
                Presence::Expiring(Duration::from_secs(5))
            } else {
                Presence::Absent
            }
        }))
    }

    fn holder_of(&self, address: FloatingAddress) -> anyhow::Result<Option<String>> {
        let holder = self.in_world(|world| world.machine_at(address.ip()));
        Ok(holder.map(|number| format!("02:00:00:00:00:0{number}")))
    }

    fn judge_firewall(&self, _settings: &Settings, _model: Option<&Admission>) -> anyhow::Result<Judgement> {
        Ok(Judgement::default())
    }

    fn ask(&self, token: &Token, request: &Request) -> anyhow::Result<Value> {
        let away = || NoResponse(format!("cannot reach {}", token.address));
        let inviter = self.in_world(|world| world.machine_at(token.address.ip())).ok_or_else(away)?;

        let invitations = self.trial().invitations.lock().remove(&inviter).ok_or_else(away)?;
        let source = self.look(|machine| machine.ip);
        let response = run_process(|| invitations.respond(token, source, request)).ok_or_else(away)?;
        self.trial().invitations.lock().insert(inviter, invitations);
        response
    }

    fn serve(&self, address: SocketAddr, _server: Arc<dyn JoinServer>) -> anyhow::Result<()> {
        ensure!(self.can_listen(address));
        Ok(())
    }
}
