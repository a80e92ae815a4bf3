//! `protect` and `ignore`: settle a finding of `status`, for the whole group. `standby_setup` has their steps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use common::status::Check;
use daemon::Failure;
use daemon::settings::{Key, Values, key, read_as};
use service_needs::{Subject, without_dots};
use standby::Amendments;
use standby_setup::{Host, RunningGroup, Wish, unprotect};
use tokio::time::{Instant, sleep};

use super::checks::Work;
use super::group::{Group, LONG_INSPECTION, say};
use super::running_group::Runners;
use super::{checks, status};
use crate::config::Config;

/// The runners look every second at what is settled, and a standby needs a moment after a restart.
const LONGEST_SETTLING: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn protect(config: &Config, host: Host, values: &Values) -> anyhow::Result<()> {
    let wanted = named(values)?;
    let is_undo = values.switch(key!("undo"));
    let source = values.opt_address(key!("from-machine")).map(|address| address.to_string());

    let users = values.texts(key!("protected-passwords"));
    if !users.is_empty() {
        ensure!(wanted.is_empty() && !is_undo, Failure::usage("give --password-of alone, or with --from"));
        return carry_passwords(config, host, users, source).await;
    }

    if source.is_some() {
        let has_only_files = Amendments { files: BTreeSet::new(), ..wanted.clone() }.is_empty();
        let is_valid = has_only_files && !wanted.is_empty() && !is_undo;
        ensure!(
            is_valid,
            Failure::usage("--from says whose version of a file to copy: give it with --file alone")
        );
    }
    if wanted.is_empty() {
        ensure!(!is_undo, Failure::usage("name what to undo, with --dir, --file, --port or --unit"));
        return settle_all(config, host).await;
    }

    let steps = move |host: &Host, group: &mut dyn RunningGroup| match source {
        _ if is_undo => unprotect(host, group, &wanted).and_then(|()| group.until_applied(false)),
        Some(source) => {
            group.machines()?.check_has(&source)?;
            standby_setup::protect(host, group, &Wish::of_files(wanted.files, source))
        }
        None => standby_setup::protect(host, group, &wanted.into()),
    };
    change_group(config, host, steps).await.map(drop)
}

async fn carry_passwords(
    config: &Config,
    host: Host,
    users: Vec<String>,
    source: Option<String>,
) -> anyhow::Result<()> {
    let survey = Group::find(config).await?.survey().await;
    for user in &users {
        ensure!(
            survey.answering().any(|machine| machine.service.needs.passwords.logins.contains(user)),
            "the service has not been seen to check the password of {user}, so each machine keeps its own"
        );
    }

    let steps = move |host: &Host, group: &mut dyn RunningGroup| {
        let machines = group.machines()?;
        let source = source.unwrap_or(machines.primary.clone());
        machines.check_has(&source)?;
        standby_setup::protect(host, group, &Wish::of_passwords(&users, &source, &machines))
    };
    change_group(config, host, steps).await.map(drop)
}

async fn settle_all(config: &Config, host: Host) -> anyhow::Result<()> {
    let group = Group::find(config).await?;
    let work = status::open_work(config, &group).await;
    let Work { remedies, manual } = work.context("the group has no primary: see `standby-runner status`")?;

    let steps = move |host: &Host, group: &mut dyn RunningGroup| {
        standby_setup::settle(host, group, &remedies, manual)
    };
    let checks = change_group(config, host, steps).await?;

    ensure!(!checks::leave_work(&checks), Failure::silent(1));
    Ok(())
}

pub(crate) async fn ignore(config: &Config, host: Host, values: &Values, name: &str) -> anyhow::Result<()> {
    let subject = subject_of(name)?;
    let ignored = Amendments { ignored: [subject.to_string()].into(), ..Amendments::default() };
    let is_undo = values.switch(key!("undo"));

    let steps = move |host: &Host, group: &mut dyn RunningGroup| {
        if is_undo {
            unprotect(host, group, &ignored)?;
            say(format!("{subject} is no longer ignored."))?;
            if matches!(subject, Subject::Path(_)) {
                say(
                    "Writes were not recorded while it was, so `status` fails only once the service has written there again.",
                )?;
            }
            Ok(())
        } else {
            group.amend(&|amendments| amendments.add(&ignored))?;
            say(match subject {
                Subject::ClosedPort(number) => {
                    format!("`status` no longer checks that port {number} is open.")
                }
                _ => format!("{subject} stays behind in a failover, and `status` now accepts that."),
            })
        }
    };
    change_group(config, host, steps).await.map(drop)
}

/// Returns the checks of `status` as they are afterwards.
async fn change_group(
    config: &Config,
    host: Host,
    steps: impl FnOnce(&Host, &mut dyn RunningGroup) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<Vec<Check>> {
    let mut runners = Runners::of(Group::find(config).await?).await?;
    threads::blocking(move || steps(&host, &mut runners)).await?;

    say_what_is_left(config, &mut Group::find(config).await?).await
}

/// A relative path counts only if it exists, or any mistyped port or unit would pass for one.
fn subject_of(name: &str) -> anyhow::Result<Subject> {
    match name.parse() {
        Err(_) if Path::new(name).exists() => Ok(Subject::Path(absolute(name)?)),
        parsed => Ok(parsed.map_err(Failure::usage)?),
    }
}

fn absolute(path: &str) -> anyhow::Result<PathBuf> {
    Ok(without_dots(&std::path::absolute(path).with_context(|| format!("cannot use the path '{path}'"))?))
}

fn named(values: &Values) -> anyhow::Result<Amendments> {
    let paths = |key: Key<read_as::Texts>| {
        values.texts(key).iter().map(|path| absolute(path)).collect::<anyhow::Result<BTreeSet<_>>>()
    };
    let with_kind = |unit: String| match unit.parse() {
        Ok(Subject::Unit(_)) => unit,
        _ => format!("{unit}.service"),
    };

    Ok(Amendments {
        directories: paths(key!("protected-directories"))?,
        files: paths(key!("protected-files"))?,
        ports: values.texts(key!("protected-ports")).into_iter().collect(),
        units: values.texts(key!("protected-units")).into_iter().map(with_kind).collect(),
        ..Amendments::default()
    })
}

/// Ends with the last line of `status`, which names the next finding if there is one.
async fn say_what_is_left(config: &Config, group: &mut Group) -> anyhow::Result<Vec<Check>> {
    let end = Instant::now() + LONGEST_SETTLING;
    loop {
        group.record = group.store.existing().await?;
        let is_alone = group.survey_after_inspection(LONG_INSPECTION).await.is_alone();
        let checks = status::run_checks(config, &group.keys, group.record.clone()).await;

        match checks::advice(&checks, is_alone) {
            Ok(sentence) => return say(sentence).map(|()| checks),
            Err(sentence) if Instant::now() >= end => {
                say("Now `status` says:")?;
                return say(sentence).map(|()| checks);
            }
            Err(_) => sleep(LOOK_EVERY).await,
        }
    }
}
