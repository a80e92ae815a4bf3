//! `exec`: runs a command beside the service, on this machine, if it is the primary.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use supervise::{Boottime, Io, Status};

use super::group::{Group, say};
use crate::config::{Config, LOCK_VARIABLE};
use crate::mount_name::mount_name;
use crate::protocol::Call;

/// `EX_TEMPFAIL` of sysexits.
const NOT_PRIMARY: u8 = 75;
/// The runner says when the command must end, so its guard needs no deadline.
const NO_DEADLINE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(crate) async fn run(config: &Config, values: &Values, words: &[String]) -> anyhow::Result<()> {
    ensure!(!words.is_empty(), Failure::usage("a command is required: put it after `--`"));
    let group = Group::find(config).await?;
    let (primary, name) = (group.primary()?, mount_name(&group.record));
    let mounts: Vec<PathBuf> =
        mirror::mounts()?.into_iter().filter_map(|(mounted, at)| (mounted == *name).then_some(at)).collect();
    if !config.advertise.as_ref().map_or(!mounts.is_empty(), |own| own == primary) {
        let skipped = format!("the command was not run, because the primary is {primary}");
        return if values.switch(key!("if-primary")) {
            say(skipped)
        } else {
            Err(Failure::code(NOT_PRIMARY, skipped).into())
        };
    }
    let ((), mut stream) = group.call_primary(&Call::Exec { epoch: group.record.epoch }).await?;
    ensure!(
        !mounts.is_empty(),
        "the runner's mount cannot be seen from here: run this inside the runner's container"
    );
    let mut spec = runner::command::spec(words, LOCK_VARIABLE).stdin(Io::Inherit);
    // The caller may have entered the directory before it was mounted.
    let is_in_mount = |here: &PathBuf| mounts.iter().any(|mount| here.starts_with(mount));
    if let Some(here) = std::env::current_dir().ok().filter(is_in_mount) {
        spec = spec.directory(here);
    }
    if let Some(user) = &config.user {
        spec = spec.user(user.clone());
    }
    let child = spec
        .spawn(Boottime::now() + NO_DEADLINE)
        .await
        .map_err(|error| Failure::code(127, error.to_string()))?;
    let exit = tokio::select! {
        exit = child.wait() => exit,
        _ = stream.receiver.frame() => {
            let _ = child.kill();
            child.wait().await;
            bail!("the command was killed, because this machine is no longer the primary: check what it has done");
        }
    };
    let confirmed = async {
        stream.sender.json(&()).await?;
        stream.receiver.answer::<()>().await
    };
    confirmed.await.context("the command has ended, but its last changes may be lost")?;
    match exit.status {
        Status::Code(0) => Ok(()),
        Status::Code(code) => Err(Failure::silent(code as u8).into()),
        Status::Signal(signal) => Err(Failure::silent(128 + signal as u8).into()),
        Status::Unknown => bail!("the command was killed with its guard"),
    }
}
