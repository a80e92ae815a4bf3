//! systemd, the service, etcd, the runner, the network and the clock, as a simulated process uses them.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use etcd_gateway::Seat;
use managed_service::Service;
use serde_json::Value;
use standby::Integrity;
use standby::status::{Activity, Row, Status, StoreMember};

use super::files::Node;
use super::trial::{Process, run_process};
use super::world::{DIRECTORIES, DISMISS, ENABLED, FENCE, GROUP, INVITE, RUNNER, Record, SERVICE, World};
use crate::dismiss;
use crate::host::{Clock, CopyState, Desk, Etcd, Host, Installation, Network, Operator, Runner, Systemd};
use crate::installed::InstalledGroup;
use crate::invite::Invitations;
use crate::protocol::{NoResponse, Request};
use crate::settings::Settings;
use crate::store::ip_in;
use crate::survey::{Subject, Survey};
use crate::token::Token;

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
            fitting: process.clone(),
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

    fn check_kernel(&self, _settings: &Settings) -> anyhow::Result<()> {
        Ok(())
    }

    fn has_all_ports(&self, _settings: &Settings) -> anyhow::Result<bool> {
        Ok(true)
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

impl Process {
    /// The cluster whose member responds at this URL. A learner does not.
    fn reach(&self, url: &str) -> anyhow::Result<usize> {
        let (address, query) = url.trim_start_matches("etcd://").split_once('?').unwrap();
        let ip = address.parse::<SocketAddr>()?.ip();
        let authority_file = query.split('&').find_map(|pair| pair.strip_prefix("ca=")).unwrap();

        let reached = self.in_world(|world| {
            let machine = if ip.is_loopback() { self.machine } else { world.machine_at(ip)? };
            let number = world.cluster_of(machine)?;
            let cluster = &world.clusters[number];

            let votes = cluster
                .seats
                .iter()
                .any(|seat| Some(seat.id) == world.machines[machine].seat && !seat.is_learner);
            let is_trusted = world.machines[self.machine].files.text(authority_file)? == cluster.authority;
            (votes && is_trusted).then_some(number)
        });
        reached.with_context(|| format!("no member of etcd responds at {address}"))
    }

    fn reach_quorum(&self, url: &str) -> anyhow::Result<usize> {
        let cluster = self.reach(url)?;
        ensure!(
            self.in_world(|world| world.has_quorum(&world.clusters[cluster].seats)),
            "etcd has no quorum"
        );
        Ok(cluster)
    }

    fn set_seats(&self, name: &str, url: &str, seats: Vec<Seat>) -> anyhow::Result<()> {
        let cluster = self.reach_quorum(url)?;
        ensure!(self.in_world(|world| world.has_quorum(&seats)), "etcd would lose its quorum");
        self.step(name, |world| world.clusters[cluster].seats = seats);
        Ok(())
    }
}

impl Etcd for Process {
    fn program(&self) -> anyhow::Result<PathBuf> {
        Ok("/usr/bin/etcd".into())
    }

    fn first_working(&self, urls: &[String]) -> Option<String> {
        urls.iter().find(|url| self.reach_quorum(url).is_ok()).cloned()
    }

    fn seats(&self, url: &str) -> anyhow::Result<Vec<Seat>> {
        let cluster = self.reach(url)?;
        Ok(self.in_world(|world| world.clusters[cluster].seats.clone()))
    }

    fn add_learner(&self, url: &str, peer_url: &str) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        let is_healthy =
            self.in_world(|world| seats.iter().all(|seat| !seat.is_learner && world.is_running(seat)));
        ensure!(is_healthy, "etcd has a learner, or a member that is down");

        let id = self.in_world(World::new_id);
        seats.push(Seat { id, name: String::new(), peer_url: peer_url.to_owned(), is_learner: true });
        self.set_seats("add a learner", url, seats)
    }

    fn promote(&self, url: &str, id: u64) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        let seat = seats.iter_mut().find(|seat| seat.id == id).unwrap();
        ensure!(self.in_world(|world| world.is_running(seat)), "the learner has not caught up");

        seat.is_learner = false;
        self.set_seats("promote the learner", url, seats)
    }

    fn remove_seat(&self, url: &str, id: u64) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        seats.retain(|seat| seat.id != id);
        self.set_seats("remove a seat", url, seats)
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

    fn ask(&self, token: &Token, request: &Request) -> anyhow::Result<Value> {
        let away = || NoResponse(format!("cannot reach {}", token.address));
        let inviter = self.in_world(|world| world.machine_at(token.address.ip())).ok_or_else(away)?;

        let invitations = self.trial().invitations.lock().remove(&inviter).ok_or_else(away)?;
        let response = run_process(|| invitations.respond(token, request)).ok_or_else(away)?;
        self.trial().invitations.lock().insert(inviter, invitations);
        response
    }

    fn serve(&self, address: SocketAddr, _desk: Arc<dyn Desk>) -> anyhow::Result<()> {
        ensure!(self.can_listen(address));
        Ok(())
    }
}

impl Process {
    fn settings(&self) -> anyhow::Result<Settings> {
        self.look(|machine| machine.settings()).context("there are no settings")
    }

    fn installed(&self, settings: &Settings) -> anyhow::Result<InstalledGroup> {
        InstalledGroup::find(&self.host(), GROUP, settings.lock()).context("the group's files cannot be read")
    }

    /// The cluster that a daily command uses, and its record.
    fn find_record(&self, settings: &Settings) -> anyhow::Result<(usize, Option<Record>)> {
        let cluster = self.reach_quorum(settings.lock()).or_else(|_| {
            self.reach(&self.installed(settings)?.working_lock().context("cannot reach the store")?)
        })?;

        let record = self.in_world(|world| world.clusters[cluster].record.clone());
        ensure!(
            !record.as_ref().is_some_and(|record| record.is_dismissed),
            "the group was recovered elsewhere"
        );
        Ok((cluster, record))
    }

    fn change_record(&self, settings: &Settings, words: &[&str]) -> anyhow::Result<()> {
        let (cluster, record) = self.find_record(settings)?;
        let mut record = record.context("the store has no group")?;
        let copies_before = record.copies.len();

        let mut removed = None;
        match words {
            ["min-copies", number] => record.min_copies = number.parse()?,
            ["pause"] => record.is_paused = true,
            ["resume"] => record.is_paused = false,
            ["switchover", "--to", address] => {
                let ip = address.parse::<SocketAddr>()?.ip();
                let successor = self.in_world(|world| world.machine_at(ip));
                record.primary = Some(
                    successor.filter(|number| record.linked.contains(number)).context("it is not ready")?,
                );
            }
            ["switchover"] => {
                let successor = record.linked.iter().find(|number| Some(**number) != record.primary);
                record.primary = Some(*successor.context("no standby is ready")?);
            }
            ["remove", address] => {
                let address: SocketAddr = address.parse()?;
                record.copies.retain(|_, ip| *ip != address.ip());
                ensure!(!self.connects(address), "it is running");
                ensure!(
                    record.in_sync.iter().all(|copy| record.copies.contains_key(copy)),
                    "the group needs it"
                );
                removed = Some((address.ip(), record.copies.len() < copies_before));
            }
            _ => panic!("{words:?} is not simulated"),
        }
        self.step(&words.join(" "), |world| world.clusters[cluster].record = Some(record));

        let Some((ip, had_copy)) = removed else { return Ok(()) };
        self.installed(settings)?.remove_store_member(ip, had_copy).map(drop)
    }

    /// Copies the directories before the service stops and again after it, as `init --live` does.
    fn create_copy(&self, state_dir: &str) -> anyhow::Result<()> {
        ensure!(
            self.look(|machine| machine.files.tree(state_dir).len() <= 1),
            "the state directory has files"
        );
        let copy = |directory: &str| {
            self.reach_disk(directory)?;
            self.change(&format!("init copies {directory}"), |machine| {
                for (rest, node) in machine.files.tree(directory) {
                    machine.files.put(&format!("{state_dir}/data{directory}{rest}"), node);
                }
            });
            anyhow::Ok(())
        };

        DIRECTORIES.into_iter().try_for_each(copy)?;
        self.change("init stops the service", |machine| machine.fence());
        DIRECTORIES.into_iter().try_for_each(copy)?;

        let marks = self.in_world(|world| format!("{} {}", world.new_id(), world.new_id()));
        self.change("init writes the marks", |machine| {
            machine.files.sync(state_dir);
            machine.files.write_durably(&format!("{state_dir}/copy.json"), &marks);
        });
        Ok(())
    }

    fn create_record(&self, settings: &Settings, min_copies: usize) -> anyhow::Result<()> {
        let cluster = self.reach_quorum(settings.lock())?;
        let marks = self.look(|machine| machine.marks(settings.state_dir().to_str().unwrap()));
        let (group, copy) = marks.context("there is no copy")?;

        let record = Record::of_one(group, copy, min_copies);
        let earlier = self.step("create the record", |world| world.clusters[cluster].record.replace(record));
        assert!(earlier.is_none(), "a record was overwritten");
        Ok(())
    }
}

impl Runner for Process {
    fn program(&self) -> anyhow::Result<PathBuf> {
        Ok("/usr/bin/standby-runner".into())
    }

    fn call(&self, _settings_file: &Path, words: &[&str]) -> anyhow::Result<()> {
        let settings = self.settings()?;
        match words {
            ["run", "--check-config"] => Ok(()),
            ["init", "--live", "--min-copies", number] => {
                self.create_copy(settings.state_dir().to_str().unwrap())?;
                self.create_record(&settings, number.parse()?)
            }
            ["promote", "--accept-loss"] => self.create_record(&settings, 2),
            _ => self.change_record(&settings, words),
        }
    }

    fn status(&self, _settings_file: &Path) -> anyhow::Result<Status> {
        let nothing = Status::unknown(GROUP, "etcd", "see the simulation".to_owned());
        let (cluster, Some(record)) = self.find_record(&self.settings()?)? else {
            return Ok(Status { exists: Some(false), ..nothing });
        };

        Ok(self.in_world(|world| {
            let members = store_members(world, cluster);
            let healthy = members.iter().filter(|member| member.is_healthy).count();
            Status {
                exists: Some(true),
                epoch: Some(record.epoch),
                paused: Some(record.is_paused),
                min_copies: Some(record.min_copies),
                primary: record.primary.map(|number| world.machines[number].ip.to_string()),
                machines: record.copies.values().map(|ip| row(world, &record, *ip)).collect(),
                can_lose_machine: record.linked.len() > record.min_copies
                    && (healthy - 1) * 2 > members.len(),
                store_members: Some(members),
                ..nothing
            }
        }))
    }

    fn responds(&self, _id: &str, _secret_file: &Path, address: SocketAddr) -> anyhow::Result<bool> {
        Ok(self.connects(address))
    }

    fn service_works(&self, _id: &str, _secret_file: &Path, _address: &str) -> anyhow::Result<bool> {
        Ok(self.in_world(|world| !world.crashes_under_runner && world.now >= world.end_of_start))
    }

    fn dismiss(
        &self,
        _id: &str,
        lock: &str,
        _old_address: SocketAddr,
        _new_ip: IpAddr,
    ) -> anyhow::Result<()> {
        let cluster = self.reach_quorum(lock)?;
        self.step("dismiss", |world| {
            world.clusters[cluster].record.as_mut().map(|record| record.is_dismissed = true)
        });
        Ok(())
    }

    fn end_group(&self, id: &str, lock: &str, founder: IpAddr) -> anyhow::Result<()> {
        self.dismiss(id, lock, SocketAddr::new(founder, 7160), founder)
    }

    fn copy_in(&self, state_dir: &Path) -> anyhow::Result<Option<CopyState>> {
        let has_marks = self.host().disk.exists(&state_dir.join("copy.json"))?;
        Ok(has_marks.then_some(CopyState { integrity: Integrity::Intact, reached: None }))
    }

    fn last_record(&self, state_dir: &Path) -> anyhow::Result<Option<standby::Record>> {
        let text = self.host().disk.read(&state_dir.join("record.json"))?;
        Ok(text.map(|text| serde_json::from_str(&text).unwrap()))
    }

    fn is_bookkeeping(&self, name: &str) -> bool {
        ["copy.json", "record.json"].contains(&name)
    }
}

fn store_members(world: &World, cluster: usize) -> Vec<StoreMember> {
    let member = |seat: &Seat| StoreMember {
        name: seat.name.clone(),
        host: ip_in(&seat.peer_url).unwrap().to_string(),
        is_healthy: world.is_running(seat),
        is_in_address: true,
    };
    world.clusters[cluster].seats.iter().filter(|seat| !seat.is_learner).map(member).collect()
}

fn row(world: &World, record: &Record, ip: IpAddr) -> Row {
    let running = world.machine_at(ip).filter(|number| world.machines[*number].runner.is_some());
    let in_sync = running.is_some_and(|number| record.linked.contains(&number));
    let role = match running {
        None => Activity::Unreachable,
        Some(_) if running == record.primary => Activity::Primary,
        Some(_) if in_sync => Activity::Standby,
        Some(_) => Activity::Waiting,
    };
    Row { role, in_sync, ..Row::unreachable(&format!("{ip}:7160")) }
}
