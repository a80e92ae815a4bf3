//! Runs the command of `register` or `elect` as a child process under a guard.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use daemon::error::exit;
use daemon::{Failure, Start};
use reception::Service;
use supervise::{Child, Error, Exit, Spec, Status};

use crate::config::{Config, Instance};

/// The environment variable for the store's URL, which may contain a password.
const BACKEND: &str = "RECEPTION_AGENT_BACKEND";

/// How the command is started.
#[derive(Clone, Debug)]
pub struct Command {
    words: Vec<String>,
    environment: Vec<(&'static str, String)>,
    grace: Duration,
}

impl Command {
    /// The command after `--`, or else the one in the configuration file. `None` if neither is set.
    pub fn of(start: &Start<Config>, instance: &Instance, service: &Service) -> Option<Self> {
        let given = start.arguments.all("command");
        let words = if given.is_empty() { instance.command.clone() } else { given.to_vec() };
        let environment = environment(service);
        (!words.is_empty()).then_some(Self { words, environment, grace: instance.grace })
    }

    /// Time between SIGTERM and SIGKILL.
    pub fn grace(&self) -> Duration {
        self.grace
    }

    /// Caps the grace period at `grace`.
    pub fn within(mut self, grace: Duration) -> Self {
        self.grace = self.grace.min(grace);
        self
    }

    /// Builds the process spec. `token` is the term's fencing token. The guard keeps `kept` open until all
    /// processes are dead.
    pub fn spec(&self, token: Option<u64>, kept: Option<&Arc<OwnedFd>>) -> Result<Spec, std::io::Error> {
        let (program, args) = self
            .words
            .split_first()
            .map_or((OsString::new(), &[][..]), |(program, args)| (OsString::from(program), args));
        let mut spec = without_agent_variables(Spec::new(program).args(args)).grace(self.grace);
        for (key, value) in &self.environment {
            spec = spec.env(key, value);
        }
        if let Some(token) = token {
            spec = spec.env("RECEPTION_TOKEN", token.to_string());
        }
        match kept {
            Some(kept) => Ok(spec.keep(kept.try_clone()?)),
            None => Ok(spec),
        }
    }
}

/// The environment variables that describe the instance to commands and hooks.
pub fn environment(service: &Service) -> Vec<(&'static str, String)> {
    vec![
        ("RECEPTION_NAME", service.name.to_string()),
        ("RECEPTION_ID", service.id.clone()),
        ("RECEPTION_ADDRESS", service.address.clone()),
        ("RECEPTION_PORT", service.port.to_string()),
    ]
}

/// Removes the agent's own variables: systemd's, and the store's URL if it contains a password.
pub fn without_agent_variables(spec: Spec) -> Spec {
    let own = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];
    let spec = own.into_iter().fold(spec, Spec::env_remove);
    match std::env::var(BACKEND) {
        Ok(url) if http_fetch::url::has_password(&url) => spec.env_remove(BACKEND),
        _ => spec,
    }
}

/// The exit code as in a shell: the code, 128 plus the signal, or 1 if it is unknown.
pub fn exit_code(status: Status) -> u8 {
    match status {
        Status::Code(code) => u8::try_from(code & 0xff).unwrap_or(exit::FAILED),
        Status::Signal(signal) => u8::try_from(128 + signal).unwrap_or(u8::MAX),
        Status::Unknown => exit::FAILED,
    }
}

/// Maps a spawn error to the exit code that a shell would use.
pub fn not_started(error: &Error) -> Failure {
    let code = match error {
        Error::NotFound { .. } => 127,
        Error::NotExecutable { .. } | Error::Exec { .. } | Error::Directory { .. } => 126,
        _ => exit::FAILED,
    };
    Failure::code(code, error.to_string())
}

/// Waits for the child to exit. Never resolves if there is no child.
pub async fn ended(child: Option<&Child>) -> Exit {
    match child {
        Some(child) => child.wait().await,
        None => std::future::pending().await,
    }
}

/// Sends a request to the guard, and logs a failure.
pub fn send_to_guard(child: Option<&Child>, what: &str, order: impl FnOnce(&Child) -> Result<(), Error>) {
    match child.map(order) {
        // The child's exit is the next event.
        None | Some(Ok(()) | Err(Error::Gone)) => {}
        Some(Err(error)) => {
            tracing::error!(%error, "cannot send {what} to the guard; its deadline still applies")
        }
    }
}
