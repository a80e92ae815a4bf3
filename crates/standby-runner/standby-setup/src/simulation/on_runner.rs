//! The runner's commands, as a simulated process calls them.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use etcd_gateway::Seat;
use standby::Integrity;
use standby::status::{Activity, Row, Status, StoreMember};

use super::trial::Process;
use super::world::{DIRECTORIES, GROUP, Record, World};
use crate::group_files::store::ip_in;
use crate::host::{CopyState, Network, Runner};
use crate::installed::InstalledGroup;
use crate::settings::Settings;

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

    /// Copies the directories before the service stops and again after it, as `init --live` does. `source` is the
    /// directory of a backup, or empty for the service's own files.
    fn create_copy(&self, state_dir: &str, source: &str) -> anyhow::Result<()> {
        ensure!(
            self.look(|machine| machine.files.tree(state_dir).len() <= 1),
            "the state directory has files"
        );
        let copy = |directory: &str| {
            self.reach_disk(directory)?;
            self.change(&format!("init copies {directory}"), |machine| {
                for (rest, node) in machine.files.tree(&format!("{source}{directory}")) {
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
            ["init", "--live", "--min-copies", number, from @ ..] => {
                let source = from.get(1).copied().unwrap_or_default();
                self.create_copy(settings.state_dir().to_str().unwrap(), source)?;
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

    fn failed_start(&self, _id: &str, _secret_file: &Path, _address: &str) -> Option<u64> {
        None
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

    fn restore(&self, settings_file: &Path, words: &[&str]) -> anyhow::Result<Vec<String>> {
        Runner::call(self, settings_file, words).map(|()| Vec::new())
    }

    fn check_backup_directory(&self, _id: &str, _directory: &Path) -> anyhow::Result<()> {
        Ok(())
    }

    fn backup_time(&self, _directory: &Path) -> Option<i64> {
        let follows = self.look(|machine| machine.units.iter().any(|unit| is_backup(unit)));
        follows.then(|| self.in_world(|world| world.now.as_millis() as i64))
    }

    fn begin_backup(&self, _directory: &Path) -> anyhow::Result<()> {
        Ok(())
    }

    fn knows_backup(
        &self,
        _id: &str,
        _secret_file: &Path,
        _directory: &Path,
        _machines: &[String],
    ) -> anyhow::Result<bool> {
        Ok(self.look(|machine| machine.units.iter().any(|unit| is_backup(unit))))
    }

    fn forget_backup(
        &self,
        _id: &str,
        _secret_file: &Path,
        _directory: &Path,
        machines: Vec<String>,
    ) -> anyhow::Result<bool> {
        Ok(machines.iter().any(|machine| self.connects(machine.parse().unwrap())))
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

fn is_backup(unit: &str) -> bool {
    unit.starts_with("standby-runner-backup-")
}
