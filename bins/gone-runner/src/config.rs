//! Parses the settings into the typed configuration, and reports all problems together.

mod periodic;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use daemon::settings::{Address, Config as DaemonConfig, Key, Problems, Values, key, read_as};
use gone::lease::Timing;
use gone::lock::{Id, Lock};
use gone::message::stdin::Form;
use gone::message::{Encryption, HolderLimits};
use jiff::Timestamp;
use managed_service::Service;
use runner::api::ApiConfig;
use runner::health::HealthConfig;
use runner::will::LockUrl;
use runner::{lease, service};
use zmq_link::{KeyPair, key_file};

pub use self::periodic::{OnceConfig, Scheduled};
use self::periodic::{once, scheduled};
use crate::fencing;

const COMMAND_VARIABLE: &str = "GONE_RUNNER_COMMAND";

/// The whole configuration, from flags, environment and file.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of the job; present for every subcommand that needs it.
    pub id: Option<Id>,
    /// The lock store.
    pub lock: Arc<dyn Lock>,
    /// Whether legacy (go-one) nodes share the lock.
    pub compat: bool,
    /// The key that encrypts messages; `None` if the holder publishes one, or with `compat`.
    pub key: Option<KeyPair>,
    /// Timeout of the subcommands other than `run`.
    pub timeout: Duration,
    /// Maximum message size, in bytes.
    pub max_message: usize,
    /// The HTTP API of `run`.
    pub api: Option<ApiConfig>,
    /// Settings of `run`.
    pub run: Option<RunConfig>,
    /// Settings of `once`.
    pub once: Option<OnceConfig>,
}

/// Settings of `run`.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Lease timing: expiry, renewal interval and grace period.
    pub timing: Timing,
    /// The store, for the process that releases the lease if the runner is killed.
    pub lock_url: LockUrl,
    /// Time between SIGTERM and SIGKILL for a planned stop.
    pub stop_grace: Duration,
    /// Acquire the lease immediately if the store has no record of it.
    pub fresh: bool,
    /// Accept a job that the runner may be unable to stop.
    pub ignores_fencing: bool,
    /// The command after `--`, or what the settings name.
    pub service: Service,
    /// When the command runs; `None` if it runs all the time.
    pub scheduled: Option<Scheduled>,
    /// Listen address for messages; `None` to choose one automatically.
    pub listen: Option<SocketAddr>,
    /// Host and port advertised to senders; port 0 means the port that was bound.
    pub advertise: Option<Address>,
    /// Format of messages on the child's stdin; `None` leaves stdin empty.
    pub form: Option<Form>,
    /// Whether the child acknowledges messages itself (`--ack child`).
    pub child_acknowledges: bool,
    /// Limits for messages.
    pub limits: HolderLimits,
    /// Settings that can be reloaded.
    pub reloadable: ReloadableConfig,
}

/// Settings that can be reloaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReloadableConfig {
    /// What happens when the child exits or is unhealthy.
    pub policy: ChildPolicy,
    /// The health check of the child.
    pub health: HealthConfig,
    /// Timeout for releasing the lease at shutdown.
    pub release_timeout: Duration,
}

impl AsRef<HealthConfig> for ReloadableConfig {
    fn as_ref(&self) -> &HealthConfig {
        &self.health
    }
}

/// What happens to the lease when the child exits on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExit {
    /// Release it, and contend for it again after a pause.
    Release,
    /// Keep it, and restart the child after a pause.
    Restart,
    /// Release it, and exit with the child's code.
    Exit,
    /// Keep it, and wait for the next time of the schedule.
    AwaitRun,
}

/// What to do when the child exits or is unhealthy. Can be reloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChildPolicy {
    /// Applies when the child exits on its own.
    pub on_exit: OnExit,
    /// Consecutive failed checks after which the lease is released.
    pub failures: u32,
    /// Startup period in which failed checks are ignored, until one succeeds.
    pub check_start: Duration,
    /// With [`OnExit::Exit`]: the lease is held for at least this long from the child's start, even if the
    /// child exits earlier.
    pub at_least: Duration,
}

impl Config {
    /// Encryption of messages, unless the holder publishes a key.
    pub fn encryption(&self) -> Encryption {
        self.key.clone().map_or(Encryption::PlainText, Encryption::Key)
    }
}

/// What the settings are for.
#[derive(Clone, Debug)]
pub enum Call {
    /// A subcommand that uses the store.
    WithStore(Box<Config>),
    /// `keygen`, the only one that does not.
    Keygen,
}

impl DaemonConfig for Call {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        // Each of the others has one of these settings.
        let uses_store = [key!("command"), key!("wait"), key!("from"), key!("json")];
        if !uses_store.into_iter().any(|key| values.knows(key)) {
            return Some(Self::Keygen);
        }
        Config::from_values(values, problems).map(Box::new).map(Self::WithStore)
    }

    fn report(&self) -> String {
        let Self::WithStore(config) = self else { return String::new() };
        let Some(run) = &config.run else { return String::new() };

        let timings = config.lock.failover(&run.timing).table(&run.timing);
        match &run.scheduled {
            Some(Scheduled { schedule, .. }) => {
                format!("next runs: {}\n{timings}", schedule.preview(Timestamp::now()))
            }
            None => timings,
        }
    }

    fn check(values: &Values, problems: &mut Problems) {
        if values.knows(key!("command")) {
            service::check(values, problems, COMMAND_VARIABLE);
        }

        if let Some(hazard) = unfenced_call(values) {
            problems.report(
                values,
                key!("command"),
                format!("{hazard}, or accept that with --ignore-fencing"),
            );
        }
    }
}

/// Why the job would be out of the runner's reach, unless the user has accepted that.
fn unfenced_call(values: &Values) -> Option<String> {
    if !values.knows(key!("ignore-fencing")) || values.switch(key!("ignore-fencing")) {
        return None;
    }

    let command = values.texts(key!("command"));
    if values.knows(key!("listen")) {
        Service::Command(command).hidden_call_warning()
    } else {
        fencing::hazard_of_once(&command)
    }
}

impl Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let lock = lock(values, problems);
        let id = id(values, problems);
        // Other subcommands do not need these secrets, and their user may not be allowed to read them.
        let runs = values.knows(key!("listen"));
        let sends = values.knows(key!("each-line")) || values.knows(key!("from"));
        let key = if runs || sends { key(values, problems) } else { Some(None) };
        let api = if runs { ApiConfig::from_values(values, problems) } else { Some(None) };
        let compat = values.opt_choice(key!("compat")).is_some();
        if compat && key.as_ref().is_some_and(Option::is_some) {
            problems.report_combination(
                values,
                key!("compat"),
                "go-one nodes cannot encrypt: remove either the key file or --compat",
            );
        }
        if compat && lock.as_ref().is_some_and(|lock| !lock.address().starts_with("redis")) {
            problems.report_combination(
                values,
                key!("compat"),
                "go-one keeps its lock in Redis: --lock must be a redis:// URL",
            );
        }
        let max_message = usize::try_from(values.opt_size(key!("max-message"))?).ok()?;
        let run = runs.then(|| {
            run(values, problems, lock.as_deref(), id.as_ref().and_then(Option::as_ref), max_message)
        });
        let once = values.knows(key!("at-least")).then(|| once(values, problems, lock.as_deref(), &id));
        if compat && once.is_some() {
            problems.report_combination(values, key!("compat"), "once does not work with go-one nodes");
        }
        Some(Self {
            id: id?,
            lock: lock?,
            compat,
            key: key?,
            timeout: values.opt_duration(key!("timeout"))?,
            max_message,
            api: api?,
            run: match run {
                Some(run) => Some(run?),
                None => None,
            },
            once: match once {
                Some(once) => Some(once?),
                None => None,
            },
        })
    }
}

/// There is no default, because a store on each host would give each a lease of its own.
fn lock(values: &Values, problems: &mut Problems) -> Option<Arc<dyn Lock>> {
    if !values.is_set(key!("lock")) {
        let what = "is required: name the store that all hosts share, as in --lock redis://10.0.0.5:6379";
        problems.report(values, key!("lock"), what);
    }
    lease::lock(values, problems)
}

fn id(values: &Values, problems: &mut Problems) -> Option<Option<Id>> {
    let needed = [key!("command"), key!("wait"), key!("from")].into_iter().any(|key| values.knows(key));
    match values.opt_text(key!("id")).map(|text| Id::new(&text)) {
        Some(Ok(id)) => Some(Some(id)),
        Some(Err(error)) => {
            problems.report(values, key!("id"), error);
            None
        }
        None if needed => {
            problems.report(values, key!("id"), "is required: give the job a name, the same on all hosts");
            None
        }
        None => Some(None),
    }
}

fn key(values: &Values, problems: &mut Problems) -> Option<Option<KeyPair>> {
    let Some(path) = values.opt_path(key!("key-file")) else { return Some(None) };
    match key_file::read(&path) {
        Ok(pair) => Some(Some(pair)),
        Err(error) => {
            problems.report(values, key!("key-file"), error.to_string());
            None
        }
    }
}

fn run(
    values: &Values,
    problems: &mut Problems,
    lock: Option<&dyn Lock>,
    id: Option<&Id>,
    max_message: usize,
) -> Option<RunConfig> {
    let service = service::read(values, problems, COMMAND_VARIABLE);
    let is_command = matches!(service, None | Some(Service::Command(_)));
    if !is_command && values.is_set(key!("stdin")) && values.opt_choice(key!("stdin"))? != "none" {
        problems.report_combination(
            values,
            key!("stdin"),
            "units and containers cannot get messages: remove it",
        );
    }
    let timing = lease::timing(values, problems, values.opt_duration(key!("expiry"))?, lock);
    let listen = listen(values, problems);
    let advertise = advertise(values, problems);
    if listen.flatten().is_some_and(|addr| addr.ip().is_unspecified()) && advertise == Some(None) {
        problems.report_combination(
            values,
            key!("listen"),
            "is a wildcard address, which senders cannot connect to: add --advertise tcp://HOST:PORT",
        );
    }
    let reloadable = reloadable(values, problems, timing);
    let limits = limits(values, problems, max_message);
    let scheduled = scheduled(values, problems, id)?;
    Some(RunConfig {
        timing,
        lock_url: lease::lock_url(values),
        stop_grace: values.opt_duration(key!("stop-grace")).unwrap_or(timing.grace),
        fresh: values.switch(key!("fresh")),
        ignores_fencing: values.switch(key!("ignore-fencing")),
        service: service?,
        listen: listen?,
        advertise: advertise?,
        form: values.opt_choice(key!("stdin"))?.parse().ok().filter(|_| scheduled.is_none()),
        scheduled,
        child_acknowledges: values.opt_choice(key!("ack"))? == "child",
        limits: limits?,
        reloadable: reloadable?,
    })
}

fn reloadable(values: &Values, problems: &mut Problems, timing: Timing) -> Option<ReloadableConfig> {
    let health = HealthConfig::from_values(values, problems, timing.expiry)?;
    let on_exit = match values.opt_choice(key!("on-exit"))?.as_str() {
        _ if values.is_set(key!("schedule")) => OnExit::AwaitRun,
        "restart" => OnExit::Restart,
        "exit" => OnExit::Exit,
        _ => OnExit::Release,
    };
    Some(ReloadableConfig {
        policy: ChildPolicy {
            on_exit,
            failures: health.failures,
            check_start: health.start,
            at_least: Duration::ZERO,
        },
        health,
        release_timeout: values.opt_duration(key!("drain-timeout"))?,
    })
}

fn limits(values: &Values, problems: &mut Problems, max_message: usize) -> Option<HolderLimits> {
    let in_flight = values.opt_integer(key!("max-pending"))?;
    let usual = HolderLimits::default();
    let limits = HolderLimits {
        in_flight,
        in_flight_bytes: usize::try_from(values.opt_size(key!("max-pending-bytes"))?).ok()?,
        max_message,
        // Each message in flight can come from a different sender.
        senders: usual.senders.max(in_flight.saturating_mul(2)),
    };
    if let Err(error) = limits.check() {
        problems.report_combination(values, key!("max-pending"), error.to_string());
    }
    Some(limits)
}

/// The part after `tcp://`.
fn endpoint(values: &Values, problems: &mut Problems, key: Key<read_as::Text>) -> Option<Option<String>> {
    let Some(text) = values.opt_text(key) else { return Some(None) };
    let rest = text.strip_prefix("tcp://").map(str::to_owned);
    if rest.is_none() {
        problems.report(values, key.untyped(), format!("'{text}' is not an endpoint; write tcp://HOST:PORT"));
    }
    rest.map(Some)
}

fn listen(values: &Values, problems: &mut Problems) -> Option<Option<SocketAddr>> {
    let Some(rest) = endpoint(values, problems, key!("listen"))? else { return Some(None) };
    // This accepts IPv4 too.
    let text = rest.strip_prefix("*:").map_or(rest.clone(), |port| format!("[::]:{port}"));
    match text.strip_suffix(":*").map_or(text.clone(), |host| format!("{host}:0")).parse() {
        Ok(addr) => Some(Some(addr)),
        Err(_) => {
            let what = format!("'tcp://{rest}' is not an IP address and port; write tcp://IP:PORT");
            problems.report(values, key!("listen"), what);
            None
        }
    }
}

fn advertise(values: &Values, problems: &mut Problems) -> Option<Option<Address>> {
    let Some(rest) = endpoint(values, problems, key!("advertise"))? else { return Some(None) };
    match rest.parse::<Address>() {
        Ok(address) if address.host().is_some() => Some(Some(address)),
        Ok(_) => {
            problems.report(
                values,
                key!("advertise"),
                "senders need a host to connect to: write tcp://HOST:PORT",
            );
            None
        }
        Err(error) => {
            problems.report(values, key!("advertise"), error.to_string());
            None
        }
    }
}
