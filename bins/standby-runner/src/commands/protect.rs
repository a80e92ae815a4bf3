//! `protect` and `ignore`: settle a finding of `status`, for the whole group.
//!
//! Each first writes to the group's record, and every later step only makes a machine follow that. So a command that is
//! interrupted leaves a group that works, and whose `status` still names what is open.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::{Key, Values, key};
use standby::{Accepted, Amendments, OWN_HOST};
use standby_setup::{HumanBytes, spinner};
use terminal_text::{operand, word};
use tokio::time::{Instant, sleep};

use super::group::{Group, Survey, call_machine, say};
use super::{checks, status};
use crate::config::Config;
use crate::coverage::{Subject, without_dots};
use crate::protocol::{Call, Details, Examination, ServiceState};

/// The primary writes the record too, so a write may have to be repeated.
const WRITE_ATTEMPTS: usize = 5;
/// A runner reads the record every second.
const LONGEST_READ: Duration = Duration::from_secs(15);
const LONGEST_RESTARTS: Duration = Duration::from_secs(300);
/// The runners look every second at what is settled, and a standby needs a moment after a restart.
const LONGEST_SETTLING: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn protect(config: &Config, values: &Values) -> anyhow::Result<()> {
    let wanted = wish(values)?;
    let mut group = Group::find(config).await?;
    let survey = group.survey().await;
    check_versions(&survey)?;

    if values.switch(key!("undo")) {
        ensure!(
            wanted.directories.is_empty(),
            Failure::usage(
                "--undo takes no --dir, since the directory has the service's data: the reference says how to drop one"
            )
        );
        take_back(&mut group, &wanted).await?;
        say_about_dropped_units(&wanted)?;
    } else {
        let plan = Plan::make(&group, &survey, wanted).await?;
        plan.show()?;
        if !values.switch(key!("yes")) {
            standby_setup::confirm()?;
        }

        amend(&mut group, |amendments| amendments.add(&plan.resolved)).await?;
        plan.carry_out(&group).await.context("`protect` is not complete, and can be run again")?;
    }

    until_applied(&mut group).await?;
    say_what_is_left(config, &mut group).await
}

pub(crate) async fn ignore(config: &Config, values: &Values, name: &str) -> anyhow::Result<()> {
    let subject = subject_of(name)?;
    let ignored = Amendments { ignored: [subject.to_string()].into(), ..Amendments::default() };
    let mut group = Group::find(config).await?;
    check_versions(&group.survey().await)?;

    if values.switch(key!("undo")) {
        take_back(&mut group, &ignored).await?;
        say(format!("{subject} is no longer ignored."))?;
    } else {
        amend(&mut group, |amendments| amendments.add(&ignored)).await?;
        say(format!("{subject} stays behind in a failover, and `status` now accepts that."))?;
    }
    say_what_is_left(config, &mut group).await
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

fn wish(values: &Values) -> anyhow::Result<Amendments> {
    let paths = |key: Key| {
        values.texts(key).iter().map(|path| absolute(path)).collect::<anyhow::Result<BTreeSet<_>>>()
    };
    let with_kind = |unit: String| match unit.parse() {
        Ok(Subject::Unit(_)) => unit,
        _ => format!("{unit}.service"),
    };

    let wanted = Amendments {
        directories: paths(key!("protected-directories"))?,
        files: paths(key!("protected-files"))?,
        ports: values.texts(key!("protected-ports")).into_iter().collect(),
        units: values.texts(key!("protected-units")).into_iter().map(with_kind).collect(),
        ..Amendments::default()
    };
    ensure!(!wanted.is_empty(), Failure::usage("name what to protect, with --dir, --file, --port or --unit"));
    Ok(wanted)
}

/// An older runner would drop the amendments from the record, or their signature.
fn check_versions(survey: &Survey) -> anyhow::Result<()> {
    match survey.answering().find(|machine| machine.accepted().is_none()) {
        Some(old) => bail!(
            "the runner on {} is too old for this command, and nothing was done: upgrade it first",
            old.address
        ),
        None => Ok(()),
    }
}

/// What `protect` is about to do, as all machines that respond have agreed.
struct Plan {
    primary: String,
    standbys: Vec<String>,
    resolved: Amendments,
    bytes: u64,
    /// The standbys on which the service has also written to one of the paths, while they were the primary.
    left_behind: Vec<(String, PathBuf)>,
}

impl Plan {
    async fn make(group: &Group, survey: &Survey, wanted: Amendments) -> anyhow::Result<Self> {
        let primary = survey.primary().context("the group has no primary: see `standby-runner status`")?;
        let examine = async |address: &str, wanted: Amendments, bytes| {
            let examined =
                call_machine::<Examination>(&group.keys, address, &Call::Examine { wanted, bytes }).await;
            examined.with_context(|| format!("nothing was changed, because of {address}"))
        };
        let Examination { resolved, bytes, written } = examine(&primary.address, wanted, 0).await?;

        let needs_restarts = !resolved.ports.is_empty() || !resolved.units.is_empty();
        if let Some((absent, _)) =
            survey.machines.iter().find(|(_, answer)| needs_restarts && answer.is_err())
        {
            bail!(
                "a port or a unit needs every runner to restart, and {absent} does not respond: start it, or `standby-runner remove` it"
            );
        }

        let standbys = survey.answering().filter(|machine| !survey.is_primary(machine));
        let standbys: Vec<String> = standbys.map(|machine| machine.address.clone()).collect();
        let mut left_behind = Vec::new();
        for standby in &standbys {
            for path in examine(standby, resolved.clone(), bytes).await?.written {
                ensure!(
                    written.contains(&path),
                    "the service has written to {} on {standby}, and not on the primary, so the primary's \
                     version would hide that data: run `standby-runner switchover --to {}` first, or \
                     delete it on that machine if it is outdated",
                    word(&path),
                    word(standby)
                );
                left_behind.push((standby.clone(), path));
            }
        }
        Ok(Self { primary: primary.address.clone(), standbys, resolved, bytes, left_behind })
    }

    fn show(&self) -> anyhow::Result<()> {
        let Self { primary, resolved, .. } = self;
        if !resolved.directories.is_empty() {
            let size = HumanBytes(self.bytes);
            say(format!(
                "These directories of {primary} will be mirrored ({size}). The service is restarted once for each:"
            ))?;
            resolved
                .directories
                .iter()
                .try_for_each(|directory| say(format!("  {}", directory.display())))?;
        }
        if !resolved.files.is_empty() {
            say(format!(
                "These files of {primary} will be copied to the other machines, whose own versions are \
                 moved aside:"
            ))?;
            resolved.files.iter().try_for_each(|file| say(format!("  {}", file.display())))?;
        }
        if !resolved.ports.is_empty() || !resolved.units.is_empty() {
            say(
                "The runners will restart one at a time, and the service will move once, to take these along:",
            )?;
            resolved
                .ports
                .iter()
                .try_for_each(|port| say(format!("  port {}", port.replace(OWN_HOST, "ADDRESS-OF-EACH"))))?;
            resolved.units.iter().try_for_each(|unit| say(format!("  {unit}")))?;
        }

        for (standby, path) in &self.left_behind {
            say(format!(
                "The service has also written to {} on {standby}. That stays there, and is not merged: copy what you need.",
                path.display()
            ))?;
        }
        Ok(())
    }

    async fn carry_out(&self, group: &Group) -> anyhow::Result<()> {
        for file in &self.resolved.files {
            for standby in &self.standbys {
                let fetched =
                    call_machine::<Option<PathBuf>>(&group.keys, standby, &Call::FetchFile(file.clone()))
                        .await;
                if let Some(kept) =
                    fetched.with_context(|| format!("cannot copy {} to {standby}", file.display()))?
                {
                    say(format!("{standby} has kept its own version as {}.", kept.display()))?;
                }
            }
        }

        for directory in &self.resolved.directories {
            let _progress = spinner(&format!("copying {}", directory.display()));
            let adopted =
                call_machine::<()>(&group.keys, &self.primary, &Call::Adopt(directory.clone())).await;
            adopted.with_context(|| format!("{} cannot mirror {}", self.primary, directory.display()))?;
        }
        Ok(())
    }
}

async fn take_back(group: &mut Group, unwanted: &Amendments) -> anyhow::Result<()> {
    let mut rest = group.record.amendments.clone();
    rest.remove(unwanted);
    ensure!(
        rest != group.record.amendments,
        "no `protect` or `ignore` has added that: if `setup` has, remove it from the group's file in /etc/standby-runner on each machine"
    );
    amend(group, |amendments| amendments.remove(unwanted)).await
}

fn say_about_dropped_units(dropped: &Amendments) -> anyhow::Result<()> {
    dropped.units.iter().try_for_each(|unit| {
        say(format!(
            "{unit} keeps the runner's drop-in on each machine. `systemctl cat {}` shows how to remove that.",
            operand(unit)
        ))
    })
}

/// The newest amendments that the store can prove, or that a runner has accepted. Signing whatever the store has would
/// make a forgery genuine.
fn newest_accepted(group: &Group, survey: &Survey) -> anyhow::Result<Accepted> {
    let of_runners = survey.answering().filter_map(Details::accepted).cloned();
    let known = of_runners.chain(Accepted::of_stored(&group.record, &group.keys));

    // Before the first signature, a new machine and one that was upgraded have the same revision.
    let newest =
        known.max_by_key(|accepted| (accepted.revision, accepted.amendments == group.record.amendments));
    newest.or_else(|| group.record.amendments.is_empty().then(Accepted::default)).context(
        "the record is not signed with this secret, and no runner responds that could vouch for it: start one",
    )
}

/// Returns when every machine that reaches the store has accepted the change.
async fn amend(group: &mut Group, change: impl Fn(&mut Amendments)) -> anyhow::Result<()> {
    for _ in 0..WRITE_ATTEMPTS {
        group.record = group.store.existing().await?;
        let mut next = newest_accepted(group, &group.survey().await)?;
        next.revision += 1;
        change(&mut next.amendments);

        if group.store.change(&next.signed_into(&group.record, &group.keys)).await? {
            let has_accepted = |machine: &Details| {
                machine.accepted().is_some_and(|accepted| accepted.revision >= next.revision)
                    || !machine.reaches_store
            };
            wait_for(group, LONGEST_READ, |survey| survey.answering().all(has_accepted)).await?;
            return Ok(());
        }
    }
    bail!("the group keeps changing, and nothing was done: try again")
}

/// Waits while runners restart, and until the service is back.
async fn until_applied(group: &mut Group) -> anyhow::Result<()> {
    let _progress = spinner("waiting for the service");
    let is_applied = |survey: &Survey| {
        let is_back = |primary: &Details| {
            let has_failed = primary.service.as_ref().is_some_and(|service| service.failure.is_some());
            has_failed || matches!(primary.service_state(), ServiceState::Working | ServiceState::Paused)
        };
        survey.primary().is_some_and(is_back) && !survey.answering().any(|machine| machine.awaits_restart())
    };

    if !wait_for(group, LONGEST_RESTARTS, is_applied).await? {
        bail!(
            "the change is recorded, but the service does not run with it yet: see `standby-runner status`"
        );
    }
    Ok(())
}

/// False if the time is up.
async fn wait_for(
    group: &mut Group,
    longest: Duration,
    is_done: impl Fn(&Survey) -> bool,
) -> anyhow::Result<bool> {
    let end = Instant::now() + longest;
    while Instant::now() < end {
        group.record = group.store.existing().await?;
        if is_done(&group.survey().await) {
            return Ok(true);
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(false)
}

/// Ends with the last line of `status`, which names the next finding if there is one.
async fn say_what_is_left(config: &Config, group: &mut Group) -> anyhow::Result<()> {
    let end = Instant::now() + LONGEST_SETTLING;
    loop {
        group.record = group.store.existing().await?;
        let is_alone = group.survey().await.is_alone();
        let checks = status::run_checks(config, &group.keys, group.record.clone()).await;

        match checks::advice(&checks, is_alone) {
            Ok(sentence) => return say(sentence),
            Err(sentence) if Instant::now() >= end => {
                say("That is recorded, and `status` says:")?;
                return say(sentence);
            }
            Err(_) => sleep(LOOK_EVERY).await,
        }
    }
}
