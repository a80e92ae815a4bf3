//! `backup --follow`: keeps a backup that follows the service. It needs no store, and only connects outwards.
//!
//! It can be killed at any moment, and so has no way of stopping in order.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use daemon::settings::{Address, Problems, Values, key};
use daemon::{Failure, Start};
use gone::lock::Id;
use safe_path::real_path;
use standby_backup::{Follower, Retention};
use tokio::sync::{Notify, watch};

use super::following::Following;
use super::known::Known;
use super::{contact, missing_disk, receiving, upkeep, verifying};
use crate::peer::Keys;

/// The settings of `backup --follow`.
#[derive(Debug)]
pub struct Config {
    id: Id,
    secret_file: PathBuf,
    machines: Vec<String>,
    retention: Retention,
}

impl daemon::settings::Config for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let required = [
            (key!("id"), "give the group's name"),
            (key!("secret-file"), "copy the group's secret to this machine"),
            (key!("machines"), "give the --advertise of one of the group's machines"),
        ];
        for (key, advice) in required.into_iter().filter(|(key, _)| !values.is_set(*key)) {
            problems.report(
                values,
                key,
                format!("is required: {advice}, or use `standby-runner join TOKEN --backup DIR`"),
            );
        }
        if values.is_set(key!("share-with")) {
            problems.report(values, key!("share-with"), "is for a backup without --follow: leave it out");
        }

        let machines = values.texts(key!("machines"));
        let is_address =
            |text: &&String| text.parse::<Address>().is_ok_and(|address| address.host().is_some());
        if let Some(text) = machines.iter().find(|text| !is_address(text)) {
            problems.report(
                values,
                key!("machines"),
                format!("'{text}' is not HOST:PORT: write one, as in 192.0.2.1:7160"),
            );
        }

        let secret_file = values.opt_path(key!("secret-file"))?;
        if let Err(error) = Keys::secrets(&secret_file) {
            problems.report(values, key!("secret-file"), error.to_string());
        }

        let id = Id::new(&values.opt_text(key!("id"))?)
            .map_err(|problem| problems.report(values, key!("id"), problem));
        let retention = Retention {
            copy_every: values.opt_duration(key!("copy-every"))?,
            changes: values.opt_duration(key!("keep-changes"))?,
            days: values.opt_integer(key!("keep-days"))?,
        };
        Some(Self { id: id.ok()?, secret_file, machines, retention })
    }
}

/// Runs until it is killed.
///
/// # Errors
/// If the directory cannot hold this backup.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    let Config { id, secret_file, machines, retention } = &start.config;
    let directory = real_path(start.arguments.get("dir").unwrap_or_default().as_ref())?;
    check_is_not_mirrored(&directory)?;

    let keys = Keys::read(secret_file, id).map_err(|error| Failure::configuration(error.to_string()))?;
    let runtime = threads::runtime(1)?;
    if !Follower::has_begun(&directory) {
        Follower::check_directory(&directory, id.as_str())?;
        runtime.block_on(missing_disk::until_backup_may_begin(&keys, &directory, machines));
    }

    let follower = Follower::open(&directory, id.as_str())?;
    let known = Known::read(&directory)?;
    let shared = Arc::new(Following {
        id: id.to_string(),
        directory,
        keys,
        retention: *retention,
        follower,
        primary: watch::Sender::default(),
        advanced: Notify::new(),
        problems: Default::default(),
    });

    let receiver = shared.clone();
    let keeper = shared.clone();
    let verifier = shared.clone();

    // A panic in one part must end the others, whose threads never return.
    let runtime = std::mem::ManuallyDrop::new(runtime);
    runtime.block_on(async {
        tokio::select! {
            never = contact::keep(shared, machines.clone(), known) => match never {},
            never = threads::blocking(move || receiving::keep_receiving(&receiver)) => match never {},
            never = threads::blocking(move || verifying::keep_verifying(&verifier)) => match never {},
            () = threads::blocking(move || upkeep::keep_up_while_in_place(&keeper)) => Err(start_again()),
        }
    })
}

/// A new process has nothing open on the disk that is gone, and waits for it. Returns only if that fails.
fn start_again() -> anyhow::Error {
    tracing::error!("the backup is no longer in its directory");

    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let error = Command::new("/proc/self/exe").arg0(name).args(words).exec();
    anyhow!("cannot start again ({error}): mount the backup's disk, and run this again")
}

/// Each change that such a backup stored would be another change to store.
pub(crate) fn check_is_not_mirrored(directory: &Path) -> anyhow::Result<()> {
    let is_mirrored = |(name, at): &(String, PathBuf)| {
        name.starts_with(service_needs::bare::MOUNT_PREFIX) && directory.starts_with(at)
    };
    let mounts = mirror::mounts()?.into_iter().map(|(name, at)| (name.to_string_lossy().into_owned(), at));

    ensure!(
        !mounts.collect::<Vec<_>>().iter().any(is_mirrored),
        "{} lies inside the service's own files: name a directory outside",
        directory.display()
    );
    Ok(())
}
