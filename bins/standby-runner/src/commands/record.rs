//! The commands that change the group's record: `remove`, `min-copies` and `promote`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use daemon::state_dir::StateDirError;
use standby::{CopyMarks, Halt, Integrity, Record, Setback};
use standby_setup::InstalledGroup;

use super::checks::leadership::candidate;
use super::group::{Group, Survey, ip_of, say};
use crate::config::Config;
use crate::copy::LocalCopy;
use crate::last_record;
use crate::protocol::unix_time;
use crate::store::{COMMAND_TIMEOUT, NoGroup, Store};

pub(super) const RISK_OF_ONE_COPY: &str = "With min-copies 1, a primary without a standby responds alone, \
    and those writes can be lost with its disk.";

async fn write(store: &mut Store, record: &Record) -> anyhow::Result<()> {
    ensure!(store.change(record).await?, "the group has changed just now, and nothing was done: try again");
    Ok(())
}

pub(crate) async fn remove(
    config: &Config,
    installed: Option<&InstalledGroup>,
    address: &str,
) -> anyhow::Result<()> {
    if let Some(name) = remove_backup(config, address).await? {
        return say(format!("Removed the backup {name}. If it still runs, it adds itself again."));
    }

    let had_copy = match remove_copy(config, address).await {
        // A machine can be lost between its `join` and the group's start.
        Err(error) if error.is::<NoGroup>() && installed.is_some() => false,
        removed => removed?,
    };
    let had_seat = match installed.cloned().zip(ip_of(address)) {
        Some((installed, ip)) => {
            threads::blocking(move || installed.remove_store_member(ip, had_copy)).await?
        }
        None => false,
    };

    ensure!(had_copy || had_seat, "the group has no machine {address}: `standby-runner status` lists them");
    say(format!("Removed {address}."))?;
    if had_seat {
        say("Its member of etcd is removed too. To come back, it has to join again.")?;
    }
    Ok(())
}

/// Returns the backup's whole name, if `given` is that, or the name of a machine that has one backup and no copy.
async fn remove_backup(config: &Config, given: &str) -> anyhow::Result<Option<String>> {
    if ip_of(given).is_some() {
        return Ok(None);
    }

    let mut store = Store::new(config, COMMAND_TIMEOUT)?;
    let mut record = store.existing().await?;
    let is_on_that_host = |name: &&String| name.split_once(':').is_some_and(|(host, _)| host == given);
    let has_copy = record.copies.values().any(|address| is_on_that_host(&address));

    let named: Vec<String> = record
        .backups
        .keys()
        .filter(|name| *name == given || !has_copy && is_on_that_host(name))
        .cloned()
        .collect();
    ensure!(named.len() <= 1, "{given} has the backups {}: name one of them", named.join(" and "));
    let Some(name) = named.into_iter().next() else { return Ok(None) };

    record.backups.remove(&name);
    write(&mut store, &record).await?;
    Ok(Some(name))
}

/// Returns whether the record had this machine.
async fn remove_copy(config: &Config, given: &str) -> anyhow::Result<bool> {
    let mut group = Group::find(config).await?;
    let survey = group.survey().await;
    let on_that_host: Vec<_> = survey
        .machines
        .iter()
        .filter(|(known, _)| known == given || ip_of(given).is_some_and(|ip| ip_of(known) == Some(ip)))
        .collect();

    let has_port = given.parse::<SocketAddr>().is_ok();
    let (address, answer) = match on_that_host[..] {
        [] => return Ok(false),
        [only] if !has_port => only,
        _ => on_that_host.iter().find(|(known, _)| known == given).with_context(|| {
            format!("the group has no machine {given}: `standby-runner status` lists them")
        })?,
    };
    ensure!(answer.is_err(), "{address} is running, and would join again: stop its runner first");

    group.record.copies.retain(|_, known| known != address);
    if !group.record.in_sync.iter().all(|copy| group.record.copies.contains_key(copy)) {
        bail!("{address} is one of the last machines with the latest data: {}", way_to_do_without(&survey));
    }
    write(&mut group.store, &group.record).await?;
    Ok(true)
}

/// Only a primary takes a machine out of the in-sync set, and only down to `min-copies`.
fn way_to_do_without(survey: &Survey) -> String {
    match survey.answering().filter(|machine| survey.is_in_sync(machine)).count() {
        0 => "another one has to lead first, and `standby-runner status` says how".to_owned(),
        in_sync if in_sync < survey.record.min_copies => {
            format!("add another one first, or lower min-copies with `standby-runner min-copies {in_sync}`")
        }
        _ => "try again in a moment, when the primary has noticed its loss".to_owned(),
    }
}

pub(crate) async fn set_min_copies(config: &Config, number: &str) -> anyhow::Result<()> {
    let min_copies = number.parse().ok().filter(|number| (1..=9).contains(number));
    let min_copies = min_copies.ok_or(Failure::usage(format!("'{number}' is not a number from 1 to 9")))?;
    let mut store = Store::new(config, COMMAND_TIMEOUT)?;
    let record = store.existing().await?;
    ensure!(
        min_copies <= record.in_sync.len().max(record.min_copies),
        "fewer than {min_copies} machines are in sync, so clients would wait: add machines first"
    );
    write(&mut store, &Record { min_copies, ..record }).await?;
    if min_copies == 1 {
        say(RISK_OF_ONE_COPY)
    } else {
        say(format!("Responses now wait for {min_copies} copies."))
    }
}

/// Makes this copy the last primary and the only member. By the usual rules it then leads, intact or not.
pub(crate) async fn promote(config: &Config, values: &Values) -> anyhow::Result<()> {
    let dir = config.state_dir()?.display();
    let marks = present_marks(config)?.filter(|marks| marks.integrity != Integrity::Partial);
    let unusable = || {
        format!("the copy in {dir} is empty or half refilled: promote another machine, or restore a backup")
    };
    let (group, marks) = marks.and_then(|marks| Some((marks.group?, marks))).with_context(unusable)?;
    let mut store = Store::new(config, COMMAND_TIMEOUT)?;
    let stored = store.read().await?;
    let objection = marks.objection(stored.as_ref());
    ensure!(
        objection != Some(Halt::OtherGroup),
        "{dir} belongs to another group: check --id, --lock and --state-dir"
    );
    if let Some(record) = stored.clone().filter(|_| objection.is_none())
        && let Some(machine) = candidate(&Survey::take(&config.keys()?, record).await)
    {
        bail!("{} has the latest data and needs no promotion: see `standby-runner status`", machine.address);
    }
    let warning = "all other copies will be overwritten with this one, and the service loses what only they have: make sure \
                   that their runners are stopped, save their `data` directories if you can, and add --accept-loss";
    ensure!(values.switch(key!("accept-loss")), Failure::usage(warning));
    let old = match stored {
        Some(record) if objection.is_none() => record,
        lost => remembered_record(config, lost.unwrap_or(Record::new(group, marks.copy, 2)))?,
    };
    // Other copies may have seen later records than this one has. The clock is ahead of them all.
    let now = (unix_time() + 1) * 1000;
    let (epoch, counter) = (now.max(old.epoch.max(marks.epoch) + 1), now.max(old.counter.max(marks.counter)));
    let in_sync = BTreeSet::from([marks.copy]);
    let setback = Some(Setback::for_all(epoch));
    let promoted =
        Record { epoch, counter, primary: marks.copy, in_sync, floor: None, successor: None, setback, ..old };
    write(&mut store, &promoted).await?;
    say(format!(
        "The copy in {dir} leads next, with min-copies {}. Start the runners that are not running.",
        old.min_copies
    ))
}

/// A new or outdated record, with what the operator had set in the one that the store has lost.
fn remembered_record(config: &Config, new: Record) -> anyhow::Result<Record> {
    let Some(Record { min_copies, paused, amendments, backups, .. }) =
        last_record::read(config.state_dir()?)?
    else {
        return Ok(new);
    };
    Ok(Record { min_copies, paused, amendments, backups, ..new })
}

/// A directory that was restored gets its new id only when it is opened.
fn present_marks(config: &Config) -> anyhow::Result<Option<CopyMarks>> {
    let dir = config.state_dir()?;
    if LocalCopy::peek(dir)?.is_some() {
        match LocalCopy::open(dir) {
            Err(error) if matches!(error.downcast_ref(), Some(StateDirError::Locked { .. })) => {}
            opened => {
                let copy = opened?;
                if let Some(finding) = copy.find_foreign_change() {
                    copy.distrust(&finding);
                }
                copy.close()?;
            }
        }
    }
    LocalCopy::peek(dir)
}
