//! The simulated machines, and what systemd, etcd and the runners do on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_gateway::Seat;
use standby::{Amendments, Id};

use super::files::{Files, MOUNTS, Node};
use crate::group_files::store::ip_in;
use crate::settings::Settings;

pub(super) const GROUP: &str = "wiki";
pub(super) const DIRECTORIES: [&str; 2] = ["/srv/wiki", "/var/lib/wiki"];
/// Each write of the client changes all of these.
pub(super) const DATA: [&str; 3] = ["/srv/wiki/index", "/srv/wiki/pages/home", "/var/lib/wiki/db/table"];

pub(super) const SERVICE: &str = "wiki.service";
pub(super) const RUNNER: &str = "standby-runner@wiki.service";
pub(super) const STORE: &str = "standby-runner-store-wiki.service";
pub(super) const INVITE: &str = "standby-runner-invite-wiki.service";
pub(super) const DISMISS: &str = "standby-runner-dismiss-wiki.service";
pub(super) const BACKUP: &str = "standby-runner-backup-wiki.service";

pub(super) const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";
/// While it exists, only a runner can start the service.
pub(super) const FENCE: &str = "/etc/systemd/system/wiki.service.d/fence.conf";
pub(super) const SETTINGS_FILE: &str = "/etc/standby-runner/wiki.toml";
pub(super) const STATE_DIR: &str = "/var/lib/standby-runner/wiki";
pub(super) const HOME: &str = "/etc/standby-runner/wiki";
/// Has the id of the member's seat.
pub(super) const STORE_DATA: &str = "/var/lib/private/standby-runner-store-wiki/member/wal";
/// The store of a machine that is alone.
const LOCAL_STORE: &str = "/var/lib/standby-runner/wiki.store";
const EXPIRY: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    pub(super) clusters: Vec<Cluster>,
    pub(super) now: Duration,
    /// The number of the client's last acknowledged write.
    pub(super) acknowledged: u64,
    /// Under a runner, the service takes writes for a moment, and then ends.
    pub(super) crashes_under_runner: bool,
    /// Until then, the runner does not say that the service works.
    pub(super) end_of_start: Duration,
    /// The service fails while this is mirrored.
    pub(super) fatal_directory: Option<PathBuf>,
    last_id: u64,
}

#[derive(Clone)]
pub(super) struct Machine {
    pub(super) ip: IpAddr,
    pub(super) is_on: bool,
    pub(super) boots: u32,
    pub(super) files: Files,
    pub(super) free_bytes: [u64; 3],
    /// Its disk returns other bytes than a copy has written.
    pub(super) spoils_copies: bool,
    pub(super) has_broken_runner: bool,
    /// Something keeps renewing it there.
    pub(super) has_floating_address: bool,
    /// Those that systemd keeps starting. They may fail each time.
    pub(super) units: BTreeSet<String>,
    /// The id of its member of etcd, while that runs.
    pub(super) seat: Option<u64>,
    pub(super) runner: Option<Runner>,
    /// Clients use a machine from the moment at which it has joined.
    pub(super) has_clients: bool,
}

/// What a runner has read at its start.
#[derive(Clone)]
pub(super) struct Runner {
    pub(super) state_dir: String,
    pub(super) secret: String,
}

#[derive(Clone, Default)]
pub(super) struct Cluster {
    /// It is no etcd, but a directory on this machine.
    pub(super) local_to: Option<usize>,
    pub(super) authority: String,
    pub(super) seats: Vec<Seat>,
    pub(super) record: Option<Record>,
}

#[derive(Clone, Default)]
pub(super) struct Record {
    pub(super) group: u64,
    /// It is 0 until a machine has led, and rises by any amount.
    pub(super) epoch: u64,
    pub(super) is_paused: bool,
    pub(super) min_copies: usize,
    pub(super) copies: BTreeMap<u64, IpAddr>,
    pub(super) in_sync: BTreeSet<u64>,
    pub(super) primary: Option<usize>,
    /// The machines that get each change, with the primary.
    pub(super) linked: Vec<usize>,
    pub(super) lease_ends: Duration,
    pub(super) is_dismissed: bool,
    pub(super) amendments: Amendments,
    /// Those that the state directories have.
    remembered: Amendments,
}

pub(super) fn ip(last: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, last as u8).into()
}

pub(super) fn content(path: &str, write: u64) -> String {
    format!("{path} after write {write}")
}

pub(super) fn own_content(directory: &str, machine: usize) -> String {
    format!("what machine {machine} had in {directory}")
}

impl Machine {
    fn new(number: usize) -> Self {
        let mut files = Files::default();
        files.write_durably(&format!("{ENABLED}/{SERVICE}"), "");
        for directory in DIRECTORIES {
            files.write_durably(&format!("{directory}/own"), &own_content(directory, number));
        }

        Self {
            ip: ip(number + 1),
            is_on: true,
            boots: 0,
            files,
            free_bytes: [1 << 40; 3],
            spoils_copies: false,
            has_broken_runner: false,
            has_floating_address: false,
            units: [SERVICE.to_owned()].into(),
            seat: None,
            runner: None,
            has_clients: number == 0,
        }
    }

    pub(super) fn switch_off(&mut self, losing: &[&str]) {
        self.is_on = false;
        self.units.clear();
        self.seat = None;
        self.runner = None;
        self.files.lose_unsynced(losing);
    }

    pub(super) fn boot(&mut self) {
        self.is_on = true;
        self.boots += 1;

        // As systemd-tmpfiles does.
        self.files.put("/srv/wiki/pages", Node::Directory);
        self.files.put("/var/lib/wiki/db", Node::Directory);
        if self.files.get(DATA[0]).is_none() {
            self.files.put(DATA[0], Node::File("a default".into()));
        }

        self.units =
            self.files.tree(ENABLED).iter().filter_map(|(rest, _)| Some(rest.get(1..)?.to_owned())).collect();
        if self.files.get(FENCE).is_some() {
            self.units.remove(SERVICE);
        }
    }

    pub(super) fn fence(&mut self) {
        self.files.write_durably(FENCE, "");
        self.units.remove(SERVICE);
        self.has_clients = true;
    }

    pub(super) fn settings(&self) -> Option<Settings> {
        Settings::parse(self.files.text(SETTINGS_FILE)?).ok()
    }

    /// The ids of the group and of the copy.
    pub(super) fn marks(&self, state_dir: &str) -> Option<(u64, u64)> {
        let (group, copy) = self.files.text(&format!("{state_dir}/copy.json"))?.split_once(' ')?;
        Some((group.parse().ok()?, copy.parse().ok()?))
    }

    fn start_runner(&mut self) -> Option<Runner> {
        let settings = self.settings()?;
        let secret = self.files.text(settings.secret_file().to_str()?)?.to_owned();
        self.fence();

        let has_token =
            settings.api_token_file().is_none_or(|file| self.files.get(file.to_str().unwrap()).is_some());
        let state_dir = settings.state_dir().display().to_string();
        (has_token && !self.has_broken_runner && settings.addresses().ip() == self.ip)
            .then_some(Runner { state_dir, secret })
    }

    pub(super) fn state_dir(&self) -> String {
        self.runner.as_ref().unwrap().state_dir.clone()
    }
}

impl Record {
    pub(super) fn of_one(group: u64, copy: u64, min_copies: usize) -> Self {
        Self { group, min_copies, in_sync: [copy].into(), ..Self::default() }
    }
}

impl World {
    /// Each machine runs the service, and the first has its data.
    pub(super) fn new(count: usize) -> Self {
        let mut machines: Vec<_> = (0..count).map(Machine::new).collect();
        DATA.iter().for_each(|path| machines[0].files.write_durably(path, &content(path, 0)));
        Self {
            machines,
            clusters: Vec::new(),
            now: Duration::ZERO,
            acknowledged: 0,
            crashes_under_runner: false,
            end_of_start: Duration::ZERO,
            fatal_directory: None,
            last_id: 0,
        }
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// For a story with only one group.
    pub(super) fn record(&self) -> &Record {
        self.clusters.iter().find_map(|cluster| cluster.record.as_ref()).unwrap()
    }

    pub(super) fn record_mut(&mut self) -> &mut Record {
        self.clusters.iter_mut().find_map(|cluster| cluster.record.as_mut()).unwrap()
    }

    /// The directories that this machine would cover as the primary.
    pub(super) fn mirrored_on(&self, machine: usize) -> Vec<PathBuf> {
        let machine = &self.machines[machine];
        let is_in_copy =
            |path: &Path| machine.files.get(&format!("{STATE_DIR}/data{}", path.display())).is_some();
        self.record().amendments.mirrored(machine.settings().unwrap().directories(), is_in_copy)
    }

    /// The primary loses power, and is back when another machine has taken over.
    pub(super) fn fail_over(&mut self) {
        let Some(primary) = self.record().primary else { return };
        self.machines[primary].switch_off(&MOUNTS);
        self.settle();

        self.now += EXPIRY;
        self.settle();
        self.machines[primary].boot();
        self.settle();
    }

    pub(super) fn machine_at(&self, ip: IpAddr) -> Option<usize> {
        self.machines.iter().position(|machine| machine.is_on && machine.ip == ip)
    }

    /// The cluster of this machine's running member.
    pub(super) fn cluster_of(&self, machine: usize) -> Option<usize> {
        let own = self.machines[machine].seat?;
        self.clusters.iter().position(|cluster| cluster.seats.iter().any(|seat| seat.id == own))
    }

    pub(super) fn local_store_of(&self, machine: usize) -> Option<usize> {
        self.clusters.iter().position(|cluster| cluster.local_to == Some(machine))
    }

    pub(super) fn works(&self, cluster: usize) -> bool {
        self.clusters[cluster].local_to.is_some() || self.has_quorum(&self.clusters[cluster].seats)
    }

    /// A local store, and the record in it, last as long as its directory.
    fn settle_local_store(&mut self, number: usize) {
        match (self.machines[number].files.get(LOCAL_STORE), self.local_store_of(number)) {
            (Some(_), None) => self.clusters.push(Cluster { local_to: Some(number), ..Cluster::default() }),
            (None, Some(cluster)) => self.clusters[cluster] = Cluster::default(),
            _ => {}
        }
    }

    pub(super) fn is_running(&self, seat: &Seat) -> bool {
        self.machines.iter().any(|machine| machine.seat == Some(seat.id))
    }

    pub(super) fn has_quorum(&self, seats: &[Seat]) -> bool {
        let voters = seats.iter().filter(|seat| !seat.is_learner);
        voters.clone().filter(|seat| self.is_running(seat)).count() * 2 > voters.count()
    }

    /// Lets the daemons react to what has changed.
    pub(super) fn settle(&mut self) {
        for number in 0..self.machines.len() {
            self.settle_local_store(number);
            if !self.machines[number].units.contains(STORE) {
                self.machines[number].seat = None;
            } else if self.cluster_of(number).is_none() {
                self.machines[number].seat = self.start_store(number);
            }

            let machine = &mut self.machines[number];
            if !machine.units.contains(RUNNER) {
                machine.runner = None;
            } else if machine.runner.is_none() {
                machine.runner = machine.start_runner();
            }
        }

        for cluster in 0..self.clusters.len() {
            if let Some(mut record) = self.clusters[cluster].record.take() {
                self.run_group(cluster, &mut record);
                self.clusters[cluster].record = Some(record);
            }
        }
    }

    pub(super) fn fail_over_if_crashing(&mut self) {
        let records = self.clusters.iter_mut().filter_map(|cluster| cluster.record.as_mut());
        for record in records.filter(|record| self.crashes_under_runner && !record.is_paused) {
            if let Some(&last) = record.linked.last() {
                record.primary = Some(last);
                record.epoch += 1;
            }
        }
    }

    /// A member that has once started cannot start again without its data, nor with that of another seat.
    fn start_store(&mut self, number: usize) -> Option<u64> {
        let id = self.new_id();
        let Machine { files, ip, .. } = &mut self.machines[number];
        let peer_url = format!("https://{ip}:7163");
        let authority = files.text(&format!("{HOME}/authority.pem"))?.to_owned();
        let environment = files.text(&format!("{HOME}/store.env"))?;
        environment.find(&format!("LISTEN_PEER_URLS={peer_url}"))?;

        let stored = files.text(STORE_DATA);
        if stored.is_none() && environment.contains("CLUSTER_STATE=new") {
            let seats = vec![Seat { id, name: String::new(), peer_url, is_learner: false }];
            self.clusters.push(Cluster { authority: authority.clone(), seats, ..Cluster::default() });
        }

        let is_ours = |seat: &&mut Seat| {
            ip_in(&seat.peer_url) == Some(*ip)
                && stored.map_or(seat.name.is_empty(), |id| id == seat.id.to_string())
        };
        let trusted = self.clusters.iter_mut().filter(|cluster| cluster.authority == authority);
        let seat = trusted.flat_map(|cluster| &mut cluster.seats).find(is_ours)?;
        seat.name = ip.to_string();
        files.write_durably(STORE_DATA, &seat.id.to_string());
        Some(seat.id)
    }

    fn run_group(&mut self, cluster: usize, record: &mut Record) {
        let runners = self.runners_of(cluster, record);
        let may_lead =
            |(_, copy): &(&usize, &Option<u64>)| copy.is_some_and(|copy| record.in_sync.contains(&copy));
        let candidate = runners.iter().find(may_lead).map(|(number, _)| *number);

        record.primary = record.primary.filter(|primary| runners.contains_key(primary));
        if record.primary.is_none() && candidate.is_some() && self.now >= record.lease_ends {
            record.primary = candidate;
            record.epoch += 10;
        }
        if record.primary.is_some() || !self.works(cluster) {
            record.lease_ends = self.now + EXPIRY;
        }

        let were_linked = std::mem::take(&mut record.linked);
        let Some(primary) = record.primary else { return };
        let mut present = BTreeSet::new();
        for (&number, &copy) in &runners {
            let secret_of = |number: usize| &self.machines[number].runner.as_ref().unwrap().secret;
            assert_eq!(secret_of(number), secret_of(primary), "two runners of one store have other secrets");

            let copy = copy.unwrap_or_else(|| self.new_id());
            if !record.in_sync.contains(&copy) {
                self.refill(number, primary, &format!("{} {copy}", record.group));
            }
            record.copies.retain(|_, known| *known != self.machines[number].ip);
            record.copies.insert(copy, self.machines[number].ip);
            record.linked.push(number);
            present.insert(copy);
        }

        if present.len() >= record.min_copies {
            record.in_sync.clear();
        }
        record.in_sync.extend(present);
        if record.linked != were_linked || record.amendments != record.remembered {
            record.remembered = record.amendments.clone();
            self.remember_record(record, runners[&primary].unwrap());
        }
    }

    /// The machines whose runners reach this record, with the ids of their copies. One with a foreign copy exits.
    fn runners_of(&mut self, cluster: usize, record: &Record) -> BTreeMap<usize, Option<u64>> {
        let has_quorum = self.works(cluster);
        let mut runners = BTreeMap::new();

        for number in 0..self.machines.len() {
            if !has_quorum
                || self.cluster_of(number).or(self.local_store_of(number)) != Some(cluster)
                || self.machines[number].runner.is_none()
            {
                continue;
            }

            let machine = &mut self.machines[number];
            let marks = machine.marks(&machine.state_dir());
            let has_files = machine.files.get(&format!("{}/data", machine.state_dir())).is_some();
            if record.is_dismissed || marks.map_or(has_files, |(group, _)| group != record.group) {
                machine.units.remove(RUNNER);
                machine.runner = None;
            } else {
                runners.insert(number, marks.map(|(_, copy)| copy));
            }
        }
        runners
    }

    fn refill(&mut self, target: usize, primary: usize, marks: &str) {
        let primary = &self.machines[primary];
        let data = primary.files.tree(&format!("{}/data", primary.state_dir()));
        let state_dir = self.machines[target].state_dir();
        let files = &mut self.machines[target].files;

        files.remove(&format!("{state_dir}/data"));
        data.into_iter().for_each(|(rest, node)| files.put(&format!("{state_dir}/data{rest}"), node));
        files.sync(&state_dir);
        files.write_durably(&format!("{state_dir}/copy.json"), marks);
    }

    fn remember_record(&mut self, record: &Record, primary_copy: u64) {
        let seen = standby::Record {
            copies: record.copies.iter().map(|(copy, ip)| (Id(*copy), format!("{ip}:7160"))).collect(),
            in_sync: record.in_sync.iter().copied().map(Id).collect(),
            amendments: record.amendments.clone(),
            ..standby::Record::new(Id(record.group), Id(primary_copy), record.min_copies)
        };
        let text = serde_json::to_string(&seen).unwrap();

        for &number in &record.linked {
            let file = format!("{}/record.json", self.machines[number].state_dir());
            self.machines[number].files.write_durably(&file, &text);
        }
    }
}
