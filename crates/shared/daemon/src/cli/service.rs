//! `service install | remove | start | stop | status`: writes the systemd unit and runs systemctl.
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};

use super::written::{self, hidden_top};
use crate::error::Failure;
use crate::settings::{Environment, Flags, Key, Kind, Loaded, Program, Source, Values, key};
use crate::systemd::{UnitOptions, unit_text};

/// A parsed `service` command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request {
    verb: Verb,
    root: PathBuf,
    name: Option<String>,
    user: Option<String>,
    executable: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verb {
    Install,
    Remove,
    Start,
    Stop,
    Status,
}

const VERBS: &[(&str, Verb, &str)] = &[
    ("install", Verb::Install, "Write the systemd unit and enable it at boot"),
    ("remove", Verb::Remove, "Stop the service and delete its unit"),
    ("start", Verb::Start, "Start the service"),
    ("stop", Verb::Stop, "Stop the service"),
    ("status", Verb::Status, "Show the status of the service"),
];

/// Not `name`, which is a setting of some daemons.
const NAME: &str = "unit-name";

/// The `service` subcommand with its verbs.
pub(super) fn subcommand(program: &Program) -> Command {
    let root = Arg::new("root")
        .long("root")
        .value_name("DIR")
        .default_value("/")
        .help("Treat this directory as the root of the file system, and do not start or stop anything");
    let name = (program.unit.job.is_some() || program.unit.several).then(|| {
        Arg::new(NAME).long("name").value_name("NAME").help(
            "Name the unit PROGRAM-NAME, to run several on one host [default: PROGRAM]"
                .replace("PROGRAM", program.name),
        )
    });
    let verbs = VERBS.iter().map(|(word, verb, about)| {
        let command = Command::new(*word).about(*about).arg(root.clone()).args(&name);
        match verb {
            Verb::Install => command
                .args((!program.unit.mounts).then(|| {
                    Arg::new("user")
                        .long("user")
                        .value_name("NAME")
                        .help("Run as this user [default: a dynamic user]")
                }))
                .arg(Arg::new("executable").long("executable").value_name("FILE").help(
                    "Path at which the unit finds the program, if you build a package or an image [default: \
                     its current path]",
                )),
            _ => command,
        }
    });
    Command::new("service")
        .about("Install and control the systemd service")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .subcommands(verbs)
}

/// Parses `service VERB` or a bare `VERB`.
pub(super) fn request(word: &str, matches: &ArgMatches) -> Result<Request, clap::Error> {
    if word == "service" {
        return match matches.subcommand() {
            Some((verb, inner)) => request(verb, inner),
            None => Err(clap::Error::new(clap::error::ErrorKind::MissingSubcommand)),
        };
    }
    let known = VERBS.iter().find(|(name, ..)| *name == word);
    let Some((_, verb, _)) = known else {
        return Err(clap::Error::new(clap::error::ErrorKind::InvalidSubcommand));
    };
    let text = |name| matches.try_get_one::<String>(name).ok().flatten().cloned();
    let root = text("root").unwrap_or_else(|| "/".to_owned()).into();
    let (name, user, executable) = (text(NAME), text("user"), text("executable"));
    Ok(Request { verb: *verb, root, name, user, executable })
}

/// Executes the request and returns the text for stdout.
pub(super) fn perform(
    program: &'static Program,
    request: &Request,
    flags: &Flags,
) -> Result<String, Failure> {
    if request.root.as_os_str().is_empty() {
        return Err(Failure::usage("--root is empty: name a directory, or leave it out for this system"));
    }
    let name = match request.name.as_deref() {
        None => program.name.to_owned(),
        Some(name)
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) =>
        {
            let what =
                format!("--name {name:?} is not a valid unit name: use letters, digits, '_', '.' and '-'");
            return Err(Failure::usage(what));
        }
        Some(name) => format!("{}-{name}", program.name),
    };
    let service = Service::at(&request.root, name);
    if request.verb != Verb::Install {
        service.check_is_meant(program, &request.root, flags)?;
    }

    match request.verb {
        Verb::Install => service.install(program, request, flags),
        Verb::Remove => service.remove(),
        Verb::Start => service.drive("start", &["start"]),
        Verb::Stop => service.drive("stop", &["stop"]),
        Verb::Status => service.status(),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "made for `map_err`")]
fn no_systemctl(error: std::io::Error) -> Failure {
    Failure::running(match error.kind() {
        std::io::ErrorKind::NotFound => {
            "systemctl is not installed; run the daemon under this host's service manager".to_owned()
        }
        _ => format!("cannot run systemctl: {error}"),
    })
}

/// The given flags as arguments for the unit. Paths are made absolute, because the service has a different
/// working directory.
fn words(
    program: &Program,
    flags: &Flags,
    absolute: impl Fn(&str) -> Result<String, Failure>,
) -> Result<Vec<String>, Failure> {
    let mut words = Vec::new();
    for setting in program.settings_for(program.unit.subcommand) {
        let (Some(flag), Some(texts)) = (setting.flag, flags.texts.get(setting.key)) else { continue };
        for text in texts {
            let text = if matches!(setting.kind, Kind::Path) { absolute(text)? } else { text.clone() };
            words.push(format!("--{flag}={text}"));
        }
    }
    Ok(words)
}

/// The maximum duration of a graceful shutdown with these settings.
fn stop_within(program: &Program, values: &Values) -> Duration {
    let own = program.unit.stop_after.iter().map(|key| Key::unchecked(key));
    let keys = [key!("drain-delay"), key!("drain-timeout")].into_iter().chain(own);
    keys.filter_map(|key| values.opt_duration(key)).fold(Duration::ZERO, Duration::saturating_add)
}

/// The state directory, if a flag or the file sets one. A relative path in the file is ignored, because the
/// service has a different working directory.
fn state_dir(program: &Program, values: &Values) -> Option<PathBuf> {
    let flag = program.unit.state_flag?;
    let own = program.settings_for(program.unit.subcommand);
    let named = Key::unchecked(own.iter().find(|setting| setting.flag == Some(flag))?.key);
    let dir = values.opt_path(named).filter(|_| values.is_set(named.untyped()))?;
    match values.source(named.untyped()) {
        Source::Flag => std::path::absolute(dir).ok(),
        _ => Some(dir).filter(|dir| dir.is_absolute()),
    }
}

/// The directories given as `file:DIR`, through which the services of one host coordinate.
fn shared_folders(program: &Program, values: &Values) -> Result<Vec<PathBuf>, Failure> {
    let mut folders = Vec::new();
    for setting in program.settings_for(program.unit.subcommand) {
        let url =
            matches!(setting.kind, Kind::Url).then(|| values.opt_text(Key::unchecked(setting.key))).flatten();
        let Some(folder) = url.as_deref().and_then(|url| url.strip_prefix("file:")) else { continue };
        let hidden = hidden_top(program, Path::new(folder)).is_some();
        if !hidden && folder.starts_with('/') {
            folders.push(PathBuf::from(folder));
        } else if program.unit.job.is_some() {
            // Two jobs that do not see each other's lock would both run.
            return Err(Failure::usage(format!(
                "file:{folder}: this path is private to each service, so no other would see its lock; \
                 use a directory such as /var/lib/{}",
                program.name
            )));
        }
    }
    Ok(folders)
}

/// Extracts the configuration file and the job from the `ExecStart` line of a unit that we wrote.
fn flags_of(unit: &str, key: &'static str) -> Flags {
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap_or_default();
    let word = |flag: &str| {
        let (before, rest) = start.split_once(flag)?;
        let (rest, end) = match rest.strip_prefix('"') {
            Some(rest) => (rest, '"'),
            None if before.ends_with('"') => (rest, '"'),
            None => (rest, ' '),
        };
        rest.split(end).next().map(str::to_owned)
    };
    let job = word(&format!("--{key}=")).map(|job| (key, vec![job]));
    Flags { config: word("--config "), texts: job.into_iter().collect() }
}

struct Service {
    name: String,
    unit: PathBuf,
    /// Whether the unit belongs to the running system, and not to another `--root`.
    live: bool,
}

impl Service {
    fn at(root: &Path, name: String) -> Self {
        let unit = root.join("etc/systemd/system").join(format!("{name}.service"));
        Self { unit, name, live: root == Path::new("/") }
    }

    fn install(
        &self,
        program: &'static Program,
        request: &Request,
        flags: &Flags,
    ) -> Result<String, Failure> {
        // Validate first: every user of the host can read the unit, and a service with invalid flags never
        // starts.
        let problems = Loaded::flag_problems(program, program.unit.subcommand, flags);
        if !problems.is_empty() {
            return Err(Failure::usage(problems.to_string().replace('\n', "; ")));
        }
        let executable = match &request.executable {
            Some(path) => path.clone(),
            None => std::env::current_exe()
                .map_err(|error| {
                    Failure::running(format!("cannot find the executable of {}: {error}", self.name))
                })?
                .display()
                .to_string(),
        };
        let absolute = |path: &str| {
            std::path::absolute(path)
                .map(|path| path.display().to_string())
                .map_err(|error| Failure::usage(format!("'{path}' is not a path: {error}")))
        };
        let values = written::values(program, &request.root, flags);
        let written = written::folders(program, &values);
        self.check_job(program, flags, &values)?;
        let manages = program.unit.manages_with.iter().any(|key| values.is_set(Key::unchecked(key)));
        if manages && request.user.is_some() && !program.unit.mounts {
            return Err(Failure::usage("only root can run units or containers: leave out --user"));
        }
        let options = UnitOptions {
            name: request.name.as_ref().map_or(String::new(), |_| self.name.clone()),
            executable,
            config: flags.config.as_deref().map(absolute).transpose()?,
            flags: words(program, flags, absolute)?,
            state_dir: state_dir(program, &values),
            writable: shared_folders(program, &values)?.into_iter().chain(written.iter().cloned()).collect(),
            user: request.user.clone().filter(|_| !program.unit.mounts),
            manages,
            stop_within: stop_within(program, &values),
            systemd: if self.live { self.systemd_version().unwrap_or_default() } else { 0 },
        };
        self.check_paths(program, &options)?;
        let text = unit_text(program, &options).map_err(Failure::usage)?;
        let folder = self.unit.parent().unwrap_or(Path::new("/"));
        std::fs::create_dir_all(folder)
            .and_then(|()| std::fs::write(&self.unit, text))
            .map_err(|error| self.refused("written", &error))?;
        let hidden = if manages { String::new() } else { written::hidden(program, &values) };
        let advice = written::advice(&written, request.user.as_deref()) + &hidden;
        let mut report = format!("{} written\n{advice}", self.unit.display());
        if self.live {
            self.systemctl(&["daemon-reload"])?;
            self.systemctl(&["enable", &self.name])?;
            let name = request.name.as_ref().map_or(String::new(), |name| format!(" --name {name}"));
            report.push_str(&format!(
                "{} will start at boot; start it now with '{} service start{name}'\n",
                self.name, program.name
            ));
        }
        Ok(report)
    }

    /// Only `--name` chooses the unit. Refuses to act on it if the other flags name a job that it does not run.
    fn check_is_meant(&self, program: &'static Program, root: &Path, flags: &Flags) -> Result<(), Failure> {
        let (Some(key), Ok(text)) = (program.unit.job, std::fs::read_to_string(&self.unit)) else {
            return Ok(());
        };
        let job_of = |flags: &Flags| written::values(program, root, flags).opt_text(Key::unchecked(key));

        match (job_of(&flags_of(&text, key)), job_of(flags)) {
            (Some(installed), Some(meant)) if installed != meant => Err(Failure::usage(format!(
                "{} runs {installed}, not {meant}: choose the unit with --name, not with --{key} or --config",
                self.unit.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Refuses to overwrite a unit that runs a different job.
    fn check_job(&self, program: &'static Program, flags: &Flags, values: &Values) -> Result<(), Failure> {
        let (Some(key), Ok(text)) = (program.unit.job, std::fs::read_to_string(&self.unit)) else {
            return Ok(());
        };
        let installed = flags_of(&text, key);
        let old = Loaded::best_effort(program, program.unit.subcommand, &installed, &Environment::default());
        let (old_job, job) = (old.opt_text(Key::unchecked(key)), values.opt_text(Key::unchecked(key)));
        let config = flags.config.as_ref().and_then(|path| std::path::absolute(path).ok());
        let same = match (&old_job, &job) {
            (Some(old), Some(new)) => old == new,
            _ => installed.config.as_ref().map(PathBuf::from) == config,
        };
        if same {
            return Ok(());
        }
        let other = old_job.or(installed.config).unwrap_or_default();
        Err(Failure::usage(format!(
            "{} runs {other}: install a separate unit with --name NAME, or remove the existing one first",
            self.unit.display()
        )))
    }

    /// Rejects paths that the sandbox hides from the service. Skipped for another `--root`, whose layout is
    /// unknown.
    fn check_paths(&self, program: &Program, options: &UnitOptions) -> Result<(), Failure> {
        let paths = std::iter::once(options.executable.as_str())
            .chain(options.config.as_deref())
            .chain(options.flags.iter().filter_map(|flag| Some(flag.split_once('=')?.1)));
        for path in paths.filter(|_| self.live && !options.manages) {
            if let Some(top) = hidden_top(program, Path::new(path)) {
                return Err(Failure::running(format!(
                    "{path}: the service would not see it, because {top} is hidden by the unit's sandbox; \
                     put the program in /usr/local/bin and its files in /etc/{}, and install from there",
                    self.name
                )));
            }
        }
        Ok(())
    }

    fn remove(&self) -> Result<String, Failure> {
        if !self.unit.exists() {
            let unit = self.unit.display();
            return Err(Failure::running(format!("{unit} does not exist: the service is not installed")));
        }
        if self.live {
            self.systemctl(&["disable", "--now", &self.name])?;
        }
        std::fs::remove_file(&self.unit).map_err(|error| self.refused("deleted", &error))?;
        if self.live {
            self.systemctl(&["daemon-reload"])?;
        }
        Ok(format!("{} deleted\n", self.unit.display()))
    }

    fn drive(&self, verb: &str, arguments: &[&str]) -> Result<String, Failure> {
        if !self.live {
            return Err(Failure::usage(format!(
                "--root is for install and remove: there is nothing to {verb}"
            )));
        }
        let mut all = arguments.to_vec();
        all.push(&self.name);
        self.systemctl(&all)?;
        Ok(format!("{}: {verb} done\n", self.name))
    }

    fn status(&self) -> Result<String, Failure> {
        if !self.live {
            let state = if self.unit.exists() { "installed" } else { "not installed" };
            return Ok(format!("{}: {state}\n", self.name));
        }
        // Pass on systemctl's output and exit code, which is meaningful: 3 means that the service is stopped.
        let mut systemctl = Process::new("systemctl");
        let status = systemctl.args(["status", "--no-pager", &self.name]).status().map_err(no_systemctl)?;
        match status.code().and_then(|code| u8::try_from(code).ok()) {
            Some(0) => Ok(String::new()),
            code => Err(Failure::code(code.unwrap_or(1), "")),
        }
    }

    /// Parses the version from a line such as `systemd 257 (257.9-1)`.
    fn systemd_version(&self) -> Option<u32> {
        let output = self.call(&["--version"]).ok()?;
        String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1)?.parse().ok()
    }

    fn systemctl(&self, arguments: &[&str]) -> Result<(), Failure> {
        let output = self.call(arguments)?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.trim().lines().next().unwrap_or("no reason given").to_owned();
        Err(Failure::running(format!("systemctl {} failed: {reason}", arguments.join(" "))))
    }

    fn call(&self, arguments: &[&str]) -> Result<std::process::Output, Failure> {
        Process::new("systemctl").args(arguments).output().map_err(no_systemctl)
    }

    fn refused(&self, done: &str, error: &std::io::Error) -> Failure {
        let unit = self.unit.display();
        let hint = match error.kind() {
            std::io::ErrorKind::PermissionDenied => "; run this as root",
            _ => "",
        };
        Failure::running(format!("{unit} cannot be {done}: {error}{hint}"))
    }
}

#[cfg(test)]
mod tests;
