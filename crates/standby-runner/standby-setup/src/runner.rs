//! The runner's own commands, as an operator would call them.

use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;

use anyhow::{Context, bail};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::process::Command;

use crate::home::Home;

/// What `status --json` prints.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// `None` if the store does not respond.
    pub(crate) exists: Option<bool>,
    pub(crate) min_copies: usize,
    pub(crate) machines: Vec<Machine>,
    pub(crate) advice: String,
    /// `None` if the store does not list them.
    pub(crate) store_members: Option<Vec<IgnoredAny>>,
    /// Whether it has exited with 0.
    #[serde(skip)]
    pub(crate) is_whole: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Machine {
    pub(crate) address: String,
    pub(crate) role: String,
    pub(crate) in_sync: bool,
    pub(crate) refill: Option<Refill>,
    pub(crate) obstacle: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Refill {
    pub(crate) sent_bytes: u64,
}

impl Machine {
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.address.parse::<SocketAddr>().ok().map(|address| address.ip())
    }

    pub(crate) fn responds(&self) -> bool {
        self.role != "unreachable"
    }
}

impl Status {
    pub(crate) fn machine(&self, ip: IpAddr) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.ip() == Some(ip))
    }

    /// Two machines with a member of the store each cannot lose one, however long we wait.
    pub(crate) fn lacks_third_machine(&self) -> bool {
        self.store_members.as_ref().is_some_and(|members| members.len() < 3) && self.machines.len() < 3
    }

    pub(crate) fn in_sync(&self) -> usize {
        self.machines.iter().filter(|machine| machine.in_sync).count()
    }
}

impl Home {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("standby-runner").args(words).arg("--config").arg(self.settings_file());
        // Variables would override the file, and may be meant for another group.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("STANDBY_RUNNER_"))
        {
            command.env_remove(name);
        }
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs a subcommand on this group. Its last line is the error.
    pub(crate) async fn call(&self, words: &[&str]) -> anyhow::Result<()> {
        let output = self.command(words).output().await.context("cannot run standby-runner")?;
        if output.status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&output.stderr);
        let reason = said.lines().last().unwrap_or("it was killed");
        bail!("`{}` failed: {}", words[0], reason.trim_start_matches("standby-runner: "))
    }

    pub(crate) async fn status(&self) -> anyhow::Result<Status> {
        let output =
            self.command(&["status", "--json"]).output().await.context("cannot run standby-runner")?;
        let Ok(status) = serde_json::from_slice(&output.stdout) else {
            bail!("`status` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        };
        Ok(Status { is_whole: output.status.success(), ..status })
    }

    /// With three copies, responses can wait for two and the group can still lose a machine. True if this has changed it.
    pub(crate) async fn raise_min_copies(&self, status: &Status) -> anyhow::Result<bool> {
        let is_due = status.min_copies == 1 && status.machines.len() >= 3 && status.in_sync() >= 2;
        if is_due {
            self.call(&["min-copies", "2"]).await?;
        }
        Ok(is_due)
    }
}
