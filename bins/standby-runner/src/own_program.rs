//! This program, as the installer uses it.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use daemon::release::TooOld;
use gone::lock::Id;
use standby::Record;
use standby::status::Status;
use standby_backup::{Archive, Follower};
use standby_setup::{CopyState, Host, Runner};
use tokio::runtime::Handle;

use crate::commands::{details_of, init};
use crate::copy::{self, LocalCopy};
use crate::peer::{Keys, OtherSecret, is_due_to};
use crate::store::{COMMAND_TIMEOUT, Store};
use crate::{backup, last_record, reached};

/// See [`standby_setup::this_machine`].
pub(crate) fn this_machine(runtime: &Handle, is_confirmed: bool) -> Host {
    standby_setup::this_machine(Arc::new(OwnProgram { runtime: runtime.clone() }), runtime, is_confirmed)
}

struct OwnProgram {
    runtime: Handle,
}

impl Runner for OwnProgram {
    fn program(&self) -> anyhow::Result<PathBuf> {
        std::env::current_exe().context("cannot find this program")
    }

    fn call(&self, settings_file: &Path, words: &[&str]) -> anyhow::Result<()> {
        output_of(settings_file, words).map(drop)
    }

    fn restore(&self, settings_file: &Path, words: &[&str]) -> anyhow::Result<Vec<String>> {
        Ok(output_of(settings_file, words)?.lines().map(str::to_owned).collect())
    }

    fn status(&self, settings_file: &Path) -> anyhow::Result<Status> {
        let output = run(settings_file, &["status", "--json"])?;
        serde_json::from_slice(&output.stdout)
            .map_err(|_| anyhow!("`status` failed: {}", String::from_utf8_lossy(&output.stderr).trim()))
    }

    fn responds(&self, id: &str, secret_file: &Path, address: SocketAddr) -> anyhow::Result<bool> {
        let keys = Keys::read(secret_file, &Id::new(id).map_err(anyhow::Error::msg)?)?;
        let answer = self.runtime.block_on(details_of(&keys, &address.to_string()));
        Ok(answer.err().is_none_or(|error| is_due_to::<OtherSecret>(&error) || is_due_to::<TooOld>(&error)))
    }

    fn service_works(&self, id: &str, secret_file: &Path, address: &str) -> anyhow::Result<bool> {
        let keys = Keys::read(secret_file, &Id::new(id).map_err(anyhow::Error::msg)?)?;
        let answer = self.runtime.block_on(details_of(&keys, address));
        Ok(answer.is_ok_and(|machine| machine.service.state == crate::protocol::ServiceState::Working))
    }

    fn failed_start(&self, id: &str, secret_file: &Path, address: &str) -> Option<u64> {
        let keys = Keys::read(secret_file, &Id::new(id).ok()?).ok()?;
        let machine = self.runtime.block_on(details_of(&keys, address)).ok()?;
        Some(machine.service.starts.failed?.time)
    }

    fn dismiss(&self, id: &str, lock: &str, old_address: SocketAddr, new_ip: IpAddr) -> anyhow::Result<()> {
        let id = Id::new(id).map_err(anyhow::Error::msg)?;
        self.runtime.block_on(async {
            let lock = gone::lock::dial(lock)?;
            Store::at(&*lock, &id, COMMAND_TIMEOUT)?.dismiss(&old_address.to_string(), new_ip).await
        })
    }

    fn end_group(&self, id: &str, lock: &str, founder: IpAddr) -> anyhow::Result<()> {
        let id = Id::new(id).map_err(anyhow::Error::msg)?;
        self.runtime.block_on(async {
            let lock = gone::lock::dial(lock)?;
            Store::at(&*lock, &id, COMMAND_TIMEOUT)?.end(founder).await
        })
    }

    fn copy_in(&self, state_dir: &Path) -> anyhow::Result<Option<CopyState>> {
        let Some(mut marks) = LocalCopy::peek(state_dir)?.filter(|marks| marks.group.is_some()) else {
            return Ok(None);
        };

        // No runner may have started since a power cut.
        let position = marks.start(&copy::present_boot()?);
        Ok(Some(CopyState { integrity: marks.integrity, reached: position.or(reached::peek(state_dir)?) }))
    }

    fn last_record(&self, state_dir: &Path) -> anyhow::Result<Option<Record>> {
        last_record::read(state_dir)
    }

    fn check_backup_directory(&self, id: &str, directory: &Path) -> anyhow::Result<()> {
        backup::follow::check_is_not_mirrored(directory)?;
        Follower::check_directory(directory, id)?;
        standby_backup::check_file_system(directory)
    }

    fn backup_time(&self, directory: &Path) -> Option<i64> {
        Some(Archive::open(directory).ok()?.newest_mark().ok()??.time)
    }

    fn begin_backup(&self, directory: &Path) -> anyhow::Result<()> {
        Follower::begin(directory)?;
        backup::known::forget_group(directory)
            .with_context(|| format!("cannot write to {}", directory.display()))
    }

    fn knows_backup(
        &self,
        id: &str,
        secret_file: &Path,
        directory: &Path,
        machines: &[String],
    ) -> anyhow::Result<bool> {
        let keys = Keys::read(secret_file, &Id::new(id).map_err(anyhow::Error::msg)?)?;
        Ok(self.runtime.block_on(backup::is_known(&keys, directory, machines)))
    }

    fn forget_backup(
        &self,
        id: &str,
        secret_file: &Path,
        directory: &Path,
        machines: Vec<String>,
    ) -> anyhow::Result<bool> {
        let keys = Keys::read(secret_file, &Id::new(id).map_err(anyhow::Error::msg)?)?;
        Ok(self.runtime.block_on(backup::forget(&keys, directory, machines)))
    }

    fn is_bookkeeping(&self, name: &str) -> bool {
        // A file that is being replaced has this ending.
        let name = name.trim_end_matches(".new");
        copy::BOOKKEEPING.contains(&name) || ["lock", "standby-runner.format"].contains(&name)
    }
}

fn output_of(settings_file: &Path, words: &[&str]) -> anyhow::Result<String> {
    let output = run(settings_file, words)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let said = String::from_utf8_lossy(&output.stderr);
    let reason = said.lines().last().unwrap_or("it was killed");
    bail!("`{}` failed: {}", words[0], reason.trim_start_matches("standby-runner: "))
}

fn run(settings_file: &Path, words: &[&str]) -> anyhow::Result<Output> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("standby-runner").args(words).arg("--config").arg(settings_file);

    // Variables would override the file, and may be meant for another group.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("STANDBY_RUNNER_") {
            command.env_remove(name);
        }
    }
    command
        .env(init::RUN_BY_INSTALLER, "1")
        .stdin(Stdio::null())
        .output()
        .context("cannot run standby-runner")
}
