//! A stand-in for consul-template 0.41, for the flags that our docs use: it follows Consul, writes files, and
//! runs and signals a command. It polls instead of using blocking queries.
//!
//! Like the real one, it runs the command with `sh -c`, signals the whole process group, starts the command
//! only once every file exists, and exits with the command's exit code.

use std::net::ToSocketAddrs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;
use testkit::consul_template::{Child, Ended, Source, Template};
use testkit::http::ask;

/// Polling interval for Consul, the command and signals.
const LOOK: Duration = Duration::from_millis(50);
/// Exit codes: SIGINT, bad usage, failure.
const INTERRUPTED: u8 = 12;
const WRONG_FLAGS: u8 = 13;
const FAILED: u8 = 14;

#[expect(clippy::print_stderr, reason = "a test program says on stderr why it ended")]
fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(WRONG_FLAGS);
        }
    };
    match Runner::new(options).and_then(Runner::run) {
        Ok(Ended(code)) => ExitCode::from(code),
        Err(error) => {
            eprintln!("[ERR] (cli) {error}");
            ExitCode::from(FAILED)
        }
    }
}

struct Options {
    /// `HOST:PORT`.
    consul: String,
    token: Option<String>,
    templates: Vec<(PathBuf, PathBuf)>,
    /// How long the data must be stable before a file is written, and the maximum delay.
    wait: (Duration, Duration),
    exec: String,
    reload: Signal,
    kill: Signal,
    kill_timeout: Duration,
}

impl Options {
    fn parse(words: impl Iterator<Item = String>) -> Result<Self, String> {
        let consul = std::env::var("CONSUL_HTTP_ADDR").unwrap_or_else(|_| "127.0.0.1:8500".to_owned());
        let mut options = Self {
            consul,
            token: None,
            templates: Vec::new(),
            wait: (Duration::ZERO, Duration::ZERO),
            exec: String::new(),
            reload: Signal::HUP,
            kill: Signal::TERM,
            kill_timeout: Duration::from_secs(30),
        };
        let (mut words, mut retries_for_ever, mut reloads) = (words, false, false);
        while let Some(word) = words.next() {
            let flag = word.trim_start_matches('-');
            let (flag, value) = match flag.split_once('=') {
                Some((flag, value)) => (flag, Some(value.to_owned())),
                None => (flag, words.next()),
            };
            let value = value.ok_or(format!("flag needs an argument: -{flag}"))?;
            match flag {
                "consul-addr" => options.consul = value,
                "consul-token-file" => options.token = Some(read_token(&value)?),
                "consul-retry-attempts" => retries_for_ever = value == "0",
                "template" => {
                    let (from, to) = value.split_once(':').ok_or(format!("{value}: where to?"))?;
                    options.templates.push((from.into(), to.into()));
                }
                "wait" => {
                    let (least, most) = value.split_once(':').ok_or(format!("{value}: no MIN:MAX"))?;
                    options.wait = (duration(least)?, duration(most)?);
                }
                "exec" => options.exec = value,
                "exec-reload-signal" => (options.reload, reloads) = (signal(&value)?, true),
                "exec-kill-signal" => options.kill = signal(&value)?,
                "exec-kill-timeout" => options.kill_timeout = duration(&value)?,
                _ => return Err(format!("flag provided but not defined: -{flag}")),
            }
        }
        // Without these flags, the real one eventually gives up, and restarts the command on every change.
        match (retries_for_ever, reloads) {
            (true, true) => Ok(options),
            _ => Err("-consul-retry-attempts 0 and -exec-reload-signal are needed here".to_owned()),
        }
    }
}

fn read_token(path: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    Ok(text.trim().to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
    match (number.parse(), unit) {
        (Ok(number), "s") => Ok(Duration::from_secs(number)),
        (Ok(number), "ms") => Ok(Duration::from_millis(number)),
        _ => Err(format!("invalid duration {text:?}")),
    }
}

fn signal(name: &str) -> Result<Signal, String> {
    match name {
        "SIGHUP" => Ok(Signal::HUP),
        "SIGINT" => Ok(Signal::INT),
        "SIGTERM" => Ok(Signal::TERM),
        _ => Err(format!("invalid signal {name:?}")),
    }
}

/// A rendered file to keep up to date.
struct File {
    template: Template,
    path: PathBuf,
    /// The pending text, when it last changed, and when it first differed from the file on disk.
    new: Option<(String, Instant, Instant)>,
}

struct Runner {
    options: Options,
    files: Vec<File>,
    child: Option<Child>,
    runtime: tokio::runtime::Runtime,
}

impl Runner {
    fn new(options: Options) -> Result<Self, String> {
        let file = |(from, to): &(PathBuf, PathBuf)| {
            let text =
                std::fs::read_to_string(from).map_err(|error| format!("{}: {error}", from.display()))?;
            Ok(File { template: Template::parse(&text)?, path: to.clone(), new: None })
        };
        let files = options.templates.iter().map(file).collect::<Result<_, String>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        Ok(Self { options, files, child: None, runtime })
    }

    fn run(mut self) -> Result<Ended, String> {
        let mut signals =
            Signals::new([SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2]).map_err(|e| e.to_string())?;
        loop {
            for number in signals.pending() {
                match (number, &mut self.child) {
                    (SIGINT, child) => {
                        child.take().map(|mut child| child.end(self.options.kill, self.options.kill_timeout));
                        return Ok(Ended(INTERRUPTED));
                    }
                    // A reload also restarts the command.
                    (SIGHUP, child) => {
                        child.take().map(|mut child| child.end(self.options.kill, self.options.kill_timeout));
                    }
                    (number, Some(child)) if Some(self.options.kill) == Signal::from_named_raw(number) => {
                        return Ok(child.end(self.options.kill, self.options.kill_timeout));
                    }
                    (number, Some(child)) => {
                        Signal::from_named_raw(number).into_iter().for_each(|s| child.signal(s))
                    }
                    (_, None) => {}
                }
            }
            if let Some(ended) = self.child.as_mut().and_then(Child::ended) {
                return Ok(ended);
            }
            // While Consul is unreachable, leave everything as it is.
            let _ = self.follow();
            std::thread::sleep(LOOK);
        }
    }

    /// Writes changed files, then starts or signals the command.
    fn follow(&mut self) -> Result<(), String> {
        let consul = Consul { options: &self.options, runtime: &self.runtime };
        let mut written = false;
        for file in &mut self.files {
            let text = file.template.render(&consul)?;
            if std::fs::read_to_string(&file.path).is_ok_and(|there| there == text) {
                file.new = None;
                continue;
            }
            let now = Instant::now();
            let (since, first) = match &file.new {
                Some((last, since, first)) if *last == text => (*since, *first),
                Some((_, _, first)) => (now, *first),
                None => (now, now),
            };
            let (quiet, longest) = self.options.wait;
            if self.child.is_none() || now - since >= quiet || now - first >= longest {
                replace(&file.path, &text).map_err(|error| format!("{}: {error}", file.path.display()))?;
                (written, file.new) = (true, None);
            } else {
                file.new = Some((text, since, first));
            }
        }
        match &self.child {
            Some(child) if written => child.signal(self.options.reload),
            Some(_) => {}
            None => self.child = Some(Child::start(&self.options.exec).map_err(|error| error.to_string())?),
        }
        Ok(())
    }
}

fn replace(path: &std::path::Path, text: &str) -> std::io::Result<()> {
    let new = path.with_extension("new");
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::write(&new, text)?;
    std::fs::rename(new, path)
}

struct Consul<'a> {
    options: &'a Options,
    runtime: &'a tokio::runtime::Runtime,
}

impl Consul<'_> {
    fn get(&self, path: &str) -> Result<Option<String>, String> {
        let host = self.options.consul.trim_start_matches("http://");
        let mut addresses = host.to_socket_addrs().map_err(|error| format!("{host}: {error}"))?;
        let address = addresses.next().ok_or(format!("{host} has no address"))?;

        let mut request = ask("GET", path).within(Duration::from_secs(2));
        if let Some(token) = &self.options.token {
            request = request.header("x-consul-token", token);
        }

        let answer = self.runtime.block_on(request.try_of(address)).map_err(|error| error.to_string())?;
        match answer.status {
            200 => Ok(Some(answer.text())),
            404 => Ok(None),
            status => Err(format!("{path}: {status} {}", answer.text())),
        }
    }

    fn json(&self, path: &str) -> Result<Value, String> {
        let text = self.get(path)?.ok_or(format!("{path}: 404"))?;
        serde_json::from_str(&text).map_err(|error| format!("{path}: {error}"))
    }
}

/// The worst status among the checks of an instance and of its machine.
fn health(entry: &Value) -> &'static str {
    let has = |status: &&str| {
        entry["Checks"].as_array().into_iter().flatten().any(|check| check["Status"] == *status)
    };
    ["critical", "warning"].into_iter().find(has).unwrap_or("passing")
}

impl Source for Consul<'_> {
    fn services(&self) -> Result<Value, String> {
        let all = self.json("/v1/catalog/services")?;
        let one = |(name, tags): (&String, &Value)| json!({ "Name": name, "Tags": tags });
        Ok(all.as_object().into_iter().flatten().map(one).collect())
    }

    fn service(&self, query: &str) -> Result<Value, String> {
        let (name, filter) = query.split_once('|').unwrap_or((query, "passing"));
        let (tag, name) =
            name.rsplit_once('.').map_or((String::new(), name), |(tag, name)| (format!("&tag={tag}"), name));
        let all = self.json(&format!("/v1/health/service/{name}?stale{tag}"))?;
        let is_wanted =
            |entry: &&Value| filter.split(',').any(|wanted| ["any", health(entry)].contains(&wanted));
        let one = |entry: &Value| {
            let (node, service) = (&entry["Node"], &entry["Service"]);
            let own = service["Address"].as_str().filter(|address| !address.is_empty());
            json!({
                "Node": node["Node"], "ID": service["ID"], "Name": service["Service"], "Tags": service["Tags"],
                "Address": own.or(node["Address"].as_str()), "Port": service["Port"],
            })
        };
        let mut all: Vec<Value> = all.as_array().into_iter().flatten().filter(is_wanted).map(one).collect();
        all.sort_by_key(|one| (one["Node"].to_string(), one["ID"].to_string()));
        Ok(all.into())
    }

    fn key(&self, path: &str) -> Result<Option<String>, String> {
        self.get(&format!("/v1/kv/{path}?raw&stale"))
    }
}
