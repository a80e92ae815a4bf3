//! Builds the typed configuration from setting values, and reports all problems at once.

use std::path::PathBuf;
use std::time::Duration;

use daemon::Failure;
use daemon::http::{BodyLimits, Guard, Limits, LocalUsers, Token};
use daemon::settings::{Address, Config as DaemonConfig, Problems, Values, key};
use daemon::tls::{ClientAuth, ListenerTls, TlsKeys};
use reception::{Attributes, Client, Error, Service, Tag};

use crate::checks::{self, OwnCheck};
use crate::data_dir::DataDir;
use crate::render::{self, RenderSpec};
use crate::spawn::{self, SpawnSpec};
use crate::tags;
use crate::term_times::TermTimes;
use crate::{id_file, store};

/// Default time between SIGTERM and SIGKILL for the command of `register`.
const GRACE: Duration = Duration::from_secs(5);

/// The configuration from flags, environment and file.
#[derive(Clone, Debug)]
pub struct Config {
    /// Client for the store.
    pub client: Client,
    /// How long a dead instance can stay listed.
    pub ttl: Duration,
    /// Timeout for each request to the store.
    pub timeout: Duration,
    /// The instance or candidate; for `register` and `elect`.
    pub instance: Option<Instance>,
    /// Only for `register`.
    pub on_disconnect: Option<OnDisconnect>,
    /// Only for `register`, and only if the store does not run the check.
    pub own_check: Option<OwnCheck>,
    /// The tags by which `list` and `watch` select.
    pub with_tags: Vec<Tag>,
    /// Only for `serve`.
    pub serve: Option<ServeConfig>,
    /// The `[[render]]` files; only for the `render` subcommand.
    pub render: Option<Vec<RenderSpec>>,
}

/// Settings of the instance or candidate (all but its name) and of its command.
#[derive(Clone, Debug)]
pub struct Instance {
    /// `None` selects the id in `id_file`, or else a random one.
    pub id: Option<String>,
    /// The file that keeps the id.
    pub id_file: Option<PathBuf>,
    /// The advertised host; may be empty for a candidate.
    pub address: String,
    /// The advertised port; 0 for a candidate without one.
    pub port: u16,
    /// The `--attr` pairs.
    pub attributes: Attributes,
    /// The `--tag` values.
    pub tags: Vec<Tag>,
    /// The command from the configuration file; may be empty.
    pub command: Vec<String>,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
}

/// What to do when the registration is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnDisconnect {
    /// Stop the command, then exit.
    Exit,
    /// Log the loss.
    Log,
    /// Log the loss and run this command with `sh -c`.
    Command(String),
}

impl OnDisconnect {
    /// Parses the value of `--on-disconnect`.
    pub fn of(text: &str) -> Self {
        match text {
            "exit" => Self::Exit,
            "log" => Self::Log,
            line => Self::Command(line.to_owned()),
        }
    }
}

/// Settings that only `serve` has.
#[derive(Clone, Debug)]
pub struct ServeConfig {
    /// Listen address of the API.
    pub api: Address,
    /// Connection limits.
    pub limits: Limits,
    /// `None` for plain HTTP.
    pub tls: Option<ListenerTls>,
    /// Checks who may make changes.
    pub guard: Guard,
    /// Limits of request bodies.
    pub body: BodyLimits,
    /// Limits on watches, long polls, streams and registrations.
    pub bounds: Bounds,
    /// State directory that records which proxy nodes this agent added.
    pub data_dir: DataDir,
    /// Whether the store was given, which elections require.
    pub has_given_store: bool,
    /// Files to keep up to date.
    pub render: Vec<RenderSpec>,
    /// Proxies whose nodes follow the instances of a service.
    pub spawn: Vec<SpawnSpec>,
}

/// Resource limits of `serve`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// How long an unused list is kept up to date.
    pub watch_idle: Duration,
    /// Maximum number of lists watched for callers.
    pub watches: usize,
    /// Maximum wait of a long poll.
    pub wait: Duration,
    /// Maximum number of concurrent event streams.
    pub streams: usize,
    /// Maximum number of pending long polls.
    pub polls: usize,
    /// Interval between keep-alive comments on an idle stream.
    pub heartbeat: Duration,
    /// Maximum number of instances and candidates held for callers.
    pub registrations: usize,
}

impl Instance {
    /// Builds the record for this instance under the service `name`.
    ///
    /// # Errors
    /// If the name, id, address or attributes are invalid.
    pub fn service(&self, name: &str) -> Result<Service, Error> {
        let service = Service::new(name, &self.address, self.port)?;
        let service = match &self.id {
            Some(id) => service.with_id(id)?,
            None => service,
        };
        service.with_attributes(self.attributes.clone())?.with_tags(&self.tags)
    }

    /// The instance as it is published. Unlike [`Self::service`], this reads or creates the id file.
    ///
    /// # Errors
    /// If the name is not valid, or the id file cannot be used.
    pub fn publish_as(&self, name: &str) -> Result<Service, Failure> {
        let service = self.service(name).map_err(|error| Failure::usage(error.to_string()))?;

        match &self.id_file {
            Some(path) => id_file::apply(path, service),
            None => Ok(service),
        }
    }
}

impl Config {
    /// The timing of a leadership term with this grace period.
    pub fn terms(&self, grace: Duration) -> TermTimes {
        terms(Some(&self.client), self.ttl, grace)
    }
}

/// If the term has no time limit, or the store is unknown, the ttl is used instead.
fn terms(client: Option<&Client>, ttl: Duration, grace: Duration) -> TermTimes {
    TermTimes::of(client.and_then(|client| client.bounds().term).unwrap_or(ttl), grace)
}

impl DaemonConfig for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let client = store::client(values, problems);
        let registers = values.knows(key!("on-disconnect"));
        if values.knows(key!("attr")) && !registers {
            store::require_for_election(values, problems);
        }
        let instance =
            values.knows(key!("attr")).then(|| instance(values, problems, client.as_ref(), registers));
        let on_disconnect = registers.then(|| OnDisconnect::of(&values.text(key!("on-disconnect"))));
        let own_check = if registers { checks::own(values, problems) } else { Some(None) };
        let with_tags =
            values.knows(key!("with-tag")).then(|| tags::read(values, key!("with-tag"), problems));
        let serve = values.knows(key!("max-watches")).then(|| serve(values, problems));
        let render = values.knows(key!("dry-run")).then(|| render::specs(values, problems));
        Some(Self {
            client: client?,
            ttl: values.opt_duration(key!("ttl"))?,
            timeout: values.opt_duration(key!("timeout"))?,
            instance: required(instance)?,
            on_disconnect,
            own_check: own_check?,
            with_tags: required(with_tags)?.unwrap_or_default(),
            serve: required(serve)?,
            render: required(render)?,
        })
    }

    fn report(&self) -> String {
        let bounds = self.client.bounds();
        let row = |what: &str, time: Duration, because: &str| {
            format!("{what:<24}{:>9.3}s  {because}\n", time.as_secs_f64())
        };
        let mut text = format!("{}: {}\n", self.client.address(), bounds.because);
        text += &row("dead instance", bounds.instance, "until it is removed from lists");
        text += &row("dead leader", bounds.leader, "until it is replaced, from the end of the fault");
        if let (Some(instance), None) = (&self.instance, &self.on_disconnect) {
            let terms = self.terms(instance.grace);
            let until = terms.lasts.saturating_sub(terms.margin);
            text += &row("margin", terms.margin, "1 % of a term + 50ms");
            text += &row(
                "SIGTERM",
                until.saturating_sub(terms.grace),
                "without a renewal, if the store uses a ttl",
            );
            text += &row("SIGKILL", until, "without a renewal: the term minus the margin");
        }
        text
    }

    fn check(values: &Values, problems: &mut Problems) {
        if values.knows(key!("render")) {
            render::check(values, problems);
        }
        if values.knows(key!("spawn")) {
            spawn::check(values, problems);
            check_data_dir(values, problems);
        }
    }
}

fn check_data_dir(values: &Values, problems: &mut Problems) {
    if !values.tables(key!("spawn")).is_empty()
        && let Err(refusal) = DataDir::choose(values).check_none_is_left_behind()
    {
        problems.report_combination(values, key!("data-dir"), refusal.to_string());
    }
}

/// Fails only if the subcommand has these settings and they are invalid.
fn required<T>(value: Option<Option<T>>) -> Option<Option<T>> {
    value.map_or(Some(None), |found| found.map(Some))
}

fn instance(
    values: &Values,
    problems: &mut Problems,
    client: Option<&Client>,
    registers: bool,
) -> Option<Instance> {
    let (address, port) = (values.opt_text(key!("address")), values.opt_integer(key!("port")));
    if registers && address.as_ref().is_none_or(String::is_empty) {
        problems.report(
            values,
            key!("address"),
            "is required: the host name or IP address at which clients reach the instance",
        );
    }
    if registers && port.is_none() {
        problems.report(values, key!("port"), "is required: the port that the instance listens on");
    }
    if let Some(problem) = client.and_then(Client::read_only) {
        problems.report_combination(values, key!("backend"), problem);
    }
    let ttl = values.opt_duration(key!("ttl"))?;
    let grace = if registers {
        values.opt_duration(key!("grace")).unwrap_or(GRACE)
    } else {
        let longest = terms(client, ttl, Duration::ZERO).longest_grace();
        values.opt_duration(key!("grace")).unwrap_or_else(|| GRACE.min(ttl / 4).min(longest))
    };
    let has_end = !registers && client.is_none_or(|client| client.bounds().term.is_some());
    if has_end && let Err(problem) = terms(client, ttl, grace).check() {
        problems.report_combination(values, key!("grace"), problem);
    }
    let instance = Instance {
        id: values.opt_text(key!("id")),
        id_file: values.opt_path(key!("id-file")),
        address: address.unwrap_or_default(),
        port: port.unwrap_or(0),
        attributes: attributes(values, problems)?,
        tags: if registers { tags::read(values, key!("tag"), problems)? } else { Vec::new() },
        command: values.texts(key!("command")),
        grace,
    };
    if instance.id.is_some() && instance.id_file.is_some() {
        let problem = "cannot be combined with id: to keep that id, write it into the file, and leave id out";
        problems.report_combination(values, key!("id-file"), problem);
    }
    // The name is an argument, and is checked later.
    if let Err(error) = instance.service("name") {
        let key = match &instance.id {
            Some(id) if Service::new("name", "", 0).and_then(|service| service.with_id(id)).is_err() => {
                key!("id")
            }
            _ if Service::new("name", &instance.address, instance.port).is_err() => key!("address"),
            _ if (Instance { tags: Vec::new(), ..instance.clone() }).service("name").is_ok() => key!("tag"),
            _ => key!("attr"),
        };
        problems.report(values, key, error.to_string());
        return None;
    }
    Some(instance)
}

fn attributes(values: &Values, problems: &mut Problems) -> Option<Attributes> {
    let mut attributes = Attributes::new();
    for text in values.texts(key!("attr")) {
        let problem = match text.split_once('=') {
            None | Some(("", _)) => format!("'{text}' is not an attribute; write KEY=VALUE"),
            Some((key, value)) => match attributes.insert(key.to_owned(), value.to_owned()) {
                None => continue,
                Some(_) => format!("'{key}' is given twice"),
            },
        };
        problems.report(values, key!("attr"), problem);
        return None;
    }
    Some(attributes)
}

fn serve(values: &Values, problems: &mut Problems) -> Option<ServeConfig> {
    let token = values.opt_path(key!("api.token-file")).map(|path| Token::read(&path)).transpose();
    if let Err(error) = &token {
        problems.report(values, key!("api.token-file"), error.clone());
    }
    let tls = ListenerTls::from_values(values, problems, TlsKeys::ONE, ClientAuth::Optional);
    let (render, spawn) = (render::specs(values, problems), spawn::specs(values, problems));
    let (tls, token) = (tls?, token.ok()?);
    let (streams, polls): (usize, usize) =
        (values.opt_integer(key!("max-streams"))?, values.opt_integer(key!("max-polls"))?);
    let connections: usize = values.opt_integer(key!("max-connections"))?;
    if connections <= streams.saturating_add(polls) {
        let problem = "must be greater than --max-streams plus --max-polls: changes and admin routes need \
            connections too";
        problems.report_combination(values, key!("max-connections"), problem);
    }
    let mut limits = Limits::new(connections);
    limits.send_timeout = values.opt_duration(key!("send-timeout"))?;
    Some(ServeConfig {
        api: values.opt_address(key!("api.address"))?,
        limits,
        guard: Guard {
            token,
            certificates: tls.as_ref().is_some_and(|tls| tls.asks),
            insecure: values.switch(key!("api.insecure")),
            cors_origin: None,
            local_users: LocalUsers::from_values(values),
        },
        tls,
        body: BodyLimits {
            max_bytes: values.opt_size(key!("max-body"))?,
            timeout: values.opt_duration(key!("body-timeout"))?,
        },
        bounds: Bounds {
            watch_idle: values.opt_duration(key!("watch-idle"))?,
            watches: values.opt_integer(key!("max-watches"))?,
            wait: values.opt_duration(key!("max-wait"))?,
            streams,
            polls,
            heartbeat: values.opt_duration(key!("heartbeat"))?,
            registrations: values.opt_integer(key!("max-registrations"))?,
        },
        data_dir: DataDir::choose(values),
        has_given_store: values.is_set(key!("backend")),
        render: render?,
        spawn: spawn?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_and_log_are_not_shell_commands() {
        assert_eq!(OnDisconnect::of("exit"), OnDisconnect::Exit);
        assert_eq!(OnDisconnect::of("log"), OnDisconnect::Log);
        assert_eq!(OnDisconnect::of("exit 1"), OnDisconnect::Command("exit 1".into()));
    }
}
