//! Parses the settings into the typed configuration, and reports all problems together.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use daemon::settings::{Address, Key, Problems, Values, key, read_as};
use floating_address::FloatingAddress;
use gone::lease::Timing;
use gone::lock::{Id, Lock};
use managed_service::Service;
use runner::api::ApiConfig;
use runner::health::{FailsOn, HealthCheck, HealthConfig};
use runner::will::LockUrl;
use service_needs::{Declared, Overrides, Subject};
use standby::{Amendments, Keeps};
use supervise::User;
use transparent_relay::ClientAddress;

use crate::layout::{Directory, Layout};
use crate::peer::Keys;
use crate::port::{Port, is_wildcard, loopback_addresses};
use crate::stop_grace::StopGrace;

const COMMAND_VARIABLE: &str = "STANDBY_RUNNER_COMMAND";
pub(crate) const LOCK_VARIABLE: &str = "STANDBY_RUNNER_LOCK";

/// The whole configuration, from flags, environment and file.
#[derive(Clone, Debug)]
pub struct Config {
    pub(crate) id: Id,
    pub(crate) lock: Arc<dyn Lock>,
    pub(crate) secret_file: Option<PathBuf>,
    state_dir: Option<PathBuf>,
    pub(crate) advertise: Option<String>,
    pub(crate) user: Option<User>,
    pub(crate) run: Option<RunConfig>,
    pub(crate) init: Option<InitConfig>,
}

#[derive(Clone, Debug)]
pub(crate) struct InitConfig {
    pub(crate) directories: Vec<Directory>,
    /// Units or a compose project.
    pub(crate) service: Option<Service>,
    pub(crate) overrides: Overrides,
}

#[derive(Clone, Debug)]
pub(crate) struct RunConfig {
    pub(crate) address: String,
    pub(crate) listen: Address,
    pub(crate) layout: Layout,
    pub(crate) ports: Vec<Port>,
    pub(crate) client_address: AddressRule,
    pub(crate) max_connections: usize,
    pub(crate) floating_addresses: Vec<FloatingAddress>,
    pub(crate) on_takeover: Option<String>,
    pub(crate) lock_url: LockUrl,
    pub(crate) timing: Timing,
    pub(crate) failover_keeps: Keeps,
    pub(crate) stop_grace: StopGrace,
    pub(crate) service: Service,
    pub(crate) api: Option<ApiConfig>,
    pub(crate) health: HealthConfig,
    pub(crate) declared: Declared,
    /// Those that the runner reads at its start.
    pub(crate) own_files: Vec<PathBuf>,
    pub(crate) tuning: Tuning,
}

/// Whose address the service is to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressRule {
    /// The runner does not start if it cannot keep to this.
    Fixed(ClientAddress),
    /// The client's own, wherever one from the network would look local. A command may run without the rights for that.
    RealWhereNeeded,
    /// A loopback address, since the PROXY protocol tells the real one. A service that reads it may rely on that.
    ByProxyProtocol,
}

/// What a reload changes, beside the health check, the API and what is [`Declared`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    pub(crate) proxy_protocol: bool,
    pub(crate) client_wait: Duration,
    pub(crate) drain_timeout: Duration,
    /// How long requests under way may keep new clients waiting before the service is stopped.
    pub(crate) request_wait: Duration,
    pub(crate) fsync_waits_for_standbys: bool,
    /// What the service has synced must be on the standbys' disks before a client is told of it.
    pub(crate) waits_for_standbys_disks: bool,
    pub(crate) verify_every: Duration,
    pub(crate) verify_rate: u64,
}

impl RunConfig {
    /// With the ports and units that `protect` has added. A runner can change those only at its start.
    pub(crate) fn amended(&self, amendments: &Amendments) -> Self {
        let mut amended = self.clone();

        let added_ports = amendments.ports_at(&self.address).filter_map(|text| Port::parse(&text).ok());
        let is_new = |port: &Port| self.ports.iter().all(|own| own.public.port() != port.public.port());
        amended.ports.extend(added_ports.filter(is_new));

        if let Service::Units(units) = &mut amended.service {
            let added: Vec<String> =
                amendments.units.iter().filter(|unit| !units.contains(unit)).cloned().collect();
            units.extend(added);
        }
        amended
    }

    pub(crate) fn has_same_ports_and_service(&self, other: &Self) -> bool {
        self.ports == other.ports && self.service == other.service
    }
}

impl Config {
    pub(crate) fn keys(&self) -> Result<Keys, Failure> {
        let file =
            self.secret_file.as_ref().ok_or(Failure::usage("--secret-file is required, as for run"))?;
        Keys::read(file, &self.id).map_err(|error| Failure::configuration(error.to_string()))
    }

    pub(crate) fn state_dir(&self) -> Result<&Path, Failure> {
        self.state_dir
            .as_deref()
            .ok_or(Failure::usage("--state-dir is required: the directory of this machine's copy"))
    }
}

impl daemon::settings::Config for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let mut reader = Reader { values, problems };
        reader.require(key!("id"), "give the group a name, the same on all machines");
        reader.require(key!("lock"), "name the store, such as etcd://HOST1,HOST2,HOST3");
        let (id, lock) = (reader.parse(key!("id"), Id::new), reader.lock());
        let user = values.knows(key!("user")).then(|| reader.parse(key!("user"), User::find)).flatten();
        let run = if values.knows(key!("mount")) { Some(reader.run(lock.as_deref())?) } else { None };
        let init = if values.knows(key!("from")) { Some(reader.init()?) } else { None };
        Some(Self {
            id: id?,
            lock: lock?,
            secret_file: values.opt_path(key!("secret-file")),
            state_dir: values.opt_path(key!("state-dir")),
            advertise: values.opt_address(key!("advertise")).map(|address| address.to_string()),
            user,
            run,
            init,
        })
    }

    fn report(&self) -> String {
        self.run.as_ref().map_or(String::new(), |run| self.lock.failover(&run.timing).table(&run.timing))
    }

    fn check(values: &Values, problems: &mut Problems) {
        if values.knows(key!("command")) {
            runner::service::check(values, problems, COMMAND_VARIABLE);
        }
        if let Some(Err(error)) = values.opt_path(key!("secret-file")).map(|file| Keys::secrets(&file)) {
            problems.report(values, key!("secret-file"), error.to_string());
        }
    }
}

fn own_files(values: &Values) -> Vec<PathBuf> {
    let keys = [
        key!("secret-file"),
        key!("api.token-file"),
        key!("tls.cert"),
        key!("tls.key"),
        key!("tls.client-ca"),
    ];
    keys.into_iter().filter_map(|key| values.opt_path(key)).chain(values.file().map(PathBuf::from)).collect()
}

pub(crate) fn overrides(values: &Values) -> Overrides {
    Overrides {
        ignore_fencing: values.switch(key!("ignore-fencing")),
        ignore_memory: values.switch(key!("ignore-memory")),
    }
}

struct Reader<'a> {
    values: &'a Values,
    problems: &'a mut Problems,
}

impl Reader<'_> {
    fn require(&mut self, key: Key, advice: &str) {
        if !self.values.is_set(key) {
            self.problems.report(self.values, key, format!("is required: {advice}"));
        }
    }

    fn accept<T>(&mut self, key: Key, result: Result<T, impl Into<String>>) -> Option<T> {
        result.map_err(|problem| self.problems.report(self.values, key, problem)).ok()
    }

    fn parse<T>(&mut self, key: Key<read_as::Text>, parse: fn(&str) -> Result<T, String>) -> Option<T> {
        self.accept(key.untyped(), parse(&self.values.opt_text(key)?))
    }

    fn lock(&mut self) -> Option<Arc<dyn Lock>> {
        if self.values.opt_text(key!("lock"))?.starts_with("redis") {
            let why = "Redis can forget a confirmed write in a failover, and then a copy without the latest data \
                       could lead: use etcd, Consul, Kubernetes or PostgreSQL";
            return self.accept(key!("lock"), Err(why));
        }
        runner::lease::lock(self.values, self.problems)
    }

    fn fsync_waits_for_standbys(&mut self) -> Option<bool> {
        let waits = self.values.opt_choice(key!("fsync-waits-for"))? == "standbys";
        if waits || !self.values.texts(key!("ports")).is_empty() {
            return Some(waits);
        }
        let why =
            "must be `standbys` for a service without a --port, or nothing of its work would be protected";
        self.accept(key!("fsync-waits-for"), Err(why))
    }

    fn failover_keeps(&mut self) -> Option<Keeps> {
        if self.values.opt_choice(key!("failover-keeps"))? == "all" {
            return Some(Keeps::All);
        }

        if self.values.opt_choice(key!("fsync-waits-for"))? == "disk" {
            let why = "with `fsync-waits-for disk` as well, nothing would wait for the standbys: remove one of them";
            self.problems.report_combination(self.values, key!("failover-keeps"), why);
        }
        Some(Keeps::Synced)
    }

    fn directories(&mut self) -> Option<Vec<Directory>> {
        self.accept(key!("directories"), Directory::parse_all(&self.values.texts(key!("directories"))))
    }

    fn init(&mut self) -> Option<InitConfig> {
        let service = runner::service::read_installed(self.values, self.problems);
        Some(InitConfig { directories: self.directories()?, service, overrides: overrides(self.values) })
    }

    fn layout(&mut self) -> Option<Layout> {
        let directories = self.directories()?;
        if directories.is_empty() {
            self.require(
                key!("mount"),
                "name the directory in which the service keeps its data, or several with --dir",
            );
            return self.values.opt_path(key!("mount")).map(Layout::of_mount);
        }

        if self.values.is_set(key!("mount")) {
            let why = "`directories` takes its place: remove one of them";
            self.problems.report_combination(self.values, key!("mount"), why);
        }
        Some(Layout::of_directories(&self.values.opt_text(key!("id"))?, directories))
    }

    fn ports(&mut self, service: Option<&Service>) -> Option<Vec<Port>> {
        let ports = self.values.texts(key!("ports")).iter().map(|text| Port::parse(text)).collect();
        let ports: Vec<Port> = self.accept(key!("ports"), ports)?;

        match ports.iter().find_map(Port::kept) {
            Some(kept) if matches!(service, Some(Service::Command(_))) => {
                let why = format!(
                    "only a `unit` or a `compose` project can keep its port {kept}: move a command to another one, and \
                     write PUBLIC=SERVICE, as in 0.0.0.0:80=127.0.0.1:8080"
                );
                self.accept(key!("ports"), Err(why))
            }
            _ => Some(ports),
        }
    }

    fn subjects(&mut self, key: Key<read_as::Texts>) -> Option<Vec<Subject>> {
        let subjects = self.values.texts(key).iter().map(|text| text.parse::<Subject>()).collect();
        self.accept(key.untyped(), subjects)
    }

    fn declared(&mut self) -> Option<Declared> {
        let ignored = self.subjects(key!("ignore-unprotected"));
        let undecided = self.subjects(key!("undecided"));

        let absolute = |text: String| match text.starts_with('/') {
            true => Ok(PathBuf::from(text)),
            false => Err(format!("'{text}' is not an absolute path")),
        };
        let equal_files = self.values.texts(key!("equal-files")).into_iter().map(absolute).collect();
        let equal_files = self.accept(key!("equal-files"), equal_files);

        Some(Declared {
            equal_files: equal_files?,
            ignored: ignored?,
            undecided: undecided?,
            overrides: overrides(self.values),
            ..Declared::default()
        })
    }

    fn client_address(&mut self, service: &Service, ports: &[Port]) -> Option<AddressRule> {
        let elsewhere = ports
            .iter()
            .filter_map(|port| port.service.as_ref())
            .find(|service| loopback_addresses(service).is_none());

        match (self.values.opt_choice(key!("client-address")).as_deref(), elsewhere) {
            (Some("real"), Some(address)) => {
                let why = format!(
                    "`real` works only for a service on a loopback address: move it there from {address}"
                );
                self.accept(key!("client-address"), Err(why))
            }
            (Some("real"), None) => Some(AddressRule::Fixed(ClientAddress::Real)),
            (Some(_), _) => Some(AddressRule::Fixed(ClientAddress::Loopback)),
            (None, _) if self.values.switch(key!("proxy-protocol")) => Some(AddressRule::ByProxyProtocol),
            (None, _) if matches!(service, Service::Command(_)) => Some(AddressRule::RealWhereNeeded),
            (None, _) => Some(AddressRule::Fixed(ClientAddress::Real)),
        }
    }

    fn health(&mut self, expiry: Duration) -> Option<HealthConfig> {
        let mut health = HealthConfig::from_values(self.values, self.problems, expiry)?;
        if let Some(HealthCheck::Url(url)) = &mut health.check
            && self.values.opt_choice(key!("check.fails-on"))? == "server-error"
        {
            url.fails_on = FailsOn::ServerError;
        }
        Some(health)
    }

    fn run(&mut self, lock: Option<&dyn Lock>) -> Option<RunConfig> {
        let values = self.values;
        self.require(
            key!("secret-file"),
            "make one with `(umask 077; openssl rand -hex 32 >secret)`, and copy it to all machines",
        );
        self.require(key!("state-dir"), "name a directory for this machine's copy");
        self.require(key!("advertise"), "give the HOST:PORT at which the other machines reach this one");
        let layout = self.layout();
        let service = runner::service::read(values, self.problems, COMMAND_VARIABLE);
        let ports = self.ports(service.as_ref());
        let client_address = service
            .as_ref()
            .zip(ports.as_ref())
            .and_then(|(service, ports)| self.client_address(service, ports));
        let declared = self.declared();
        let floating_addresses = floating_addresses(values, self.problems);
        let fsync_waits_for_standbys = self.fsync_waits_for_standbys();
        let failover_keeps = self.failover_keeps();
        // Consul's sessions last at least ten seconds.
        let seconds = if lock.is_some_and(|lock| lock.address().starts_with("consul")) { 10 } else { 5 };
        let expiry = values.opt_duration(key!("expiry")).unwrap_or(Duration::from_secs(seconds));
        let timing = runner::lease::timing(values, self.problems, expiry, lock);
        let health = self.health(expiry);
        let api = ApiConfig::from_values(values, self.problems);
        let advertise = values.opt_address(key!("advertise"))?;
        let listen = self.accept(key!("advertise"), default_listen(&advertise))?;
        Some(RunConfig {
            address: advertise.to_string(),
            listen: values.opt_address(key!("listen")).unwrap_or(listen),
            layout: layout?,
            ports: ports?,
            client_address: client_address?,
            max_connections: values.opt_integer(key!("max-connections"))?,
            floating_addresses,
            on_takeover: values.opt_text(key!("on-takeover")).filter(|line| !line.trim().is_empty()),
            lock_url: runner::lease::lock_url(values),
            timing,
            failover_keeps: failover_keeps?,
            stop_grace: StopGrace::new(values.opt_duration(key!("stop-grace")), service.as_ref()?),
            service: service?,
            api: api?,
            health: health?,
            declared: declared?,
            own_files: own_files(values),
            tuning: Tuning {
                proxy_protocol: values.switch(key!("proxy-protocol")),
                client_wait: values.opt_duration(key!("client-wait"))?,
                drain_timeout: values.opt_duration(key!("drain-timeout"))?,
                request_wait: request_wait(values, expiry)?,
                fsync_waits_for_standbys: fsync_waits_for_standbys?,
                waits_for_standbys_disks: values.opt_choice(key!("standbys-sync"))? == "before-response",
                verify_every: values.opt_duration(key!("verify-every"))?,
                verify_rate: values.opt_size(key!("verify-rate"))?,
            },
        })
    }
}

pub(crate) fn floating_addresses(values: &Values, problems: &mut Problems) -> Vec<FloatingAddress> {
    let key: Key<read_as::Texts> = key!("floating-address");
    let parse = |text: &String| {
        text.parse().map_err(|problem: String| problems.report(values, key.untyped(), problem)).ok()
    };
    values.texts(key).iter().filter_map(parse).collect()
}

/// A long poll looks like a slow request. So unless the operator has chosen a time, the wait for it and the
/// service's grace together stay below the expiry, which is what a crash would cost.
fn request_wait(values: &Values, expiry: Duration) -> Option<Duration> {
    let drain_timeout = values.opt_duration(key!("drain-timeout"))?;
    let is_chosen = values.is_set(key!("drain-timeout"));
    Some(if is_chosen { drain_timeout } else { drain_timeout.min(expiry * 3 / 5) })
}

fn default_listen(advertise: &Address) -> Result<Address, &'static str> {
    if is_wildcard(advertise) || advertise.port() == 0 {
        return Err("other machines cannot connect to that: give this machine's own address and a port");
    }
    // On the machine itself, its name often means a loopback address.
    let is_name =
        advertise.host().is_some_and(|host| host != "localhost" && host.parse::<std::net::IpAddr>().is_err());
    Ok(if is_name { Address::new("", advertise.port()) } else { advertise.clone() })
}
