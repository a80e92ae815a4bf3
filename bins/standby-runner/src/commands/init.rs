//! `init`: creates the group, with this machine's copy as its only member.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use managed_service::{Options, Plan};
use mirror::{LiveCopy, Tree};
use safe_path::real_path;
use service_needs::Hazard;
use standby::{Id, Position, Record};
use standby_backup::{Archive, LIST_OF_SINGLE_FILES};
use terminal_text::word;

use super::group::say;
use crate::backup::restore::{Chosen, remarks_on};
use crate::config::{Config, InitConfig};
use crate::copy::{DATA, LocalCopy};
use crate::layout::Layout;
use crate::store::{COMMAND_TIMEOUT, Store};

/// The installer sets this variable. It shows the remarks on a restore, and has its own words for what comes next.
pub(crate) const RUN_BY_INSTALLER: &str = "MUSTER_RUN_BY_INSTALLER";

pub(crate) async fn run(config: &Config, values: &Values) -> anyhow::Result<()> {
    let (id, lock, dir) = (&config.id, config.lock.address(), config.state_dir()?);
    let init = config.init.as_ref().context("the settings of init are missing")?;
    let from = values.opt_path(key!("from"));
    let mut store = Store::new(config, COMMAND_TIMEOUT)?;
    let exists = format!("the group '{id}' exists already in {lock}");
    ensure!(
        store.read().await?.is_none(),
        "{exists}: other machines join it with `standby-runner run` alone; to restore a backup, choose a new --id"
    );
    ensure!(
        LocalCopy::peek(dir)?.is_none_or(|marks| marks.group.is_none()),
        "{} holds a copy of a group already: choose another --state-dir, or use `standby-runner promote` if the \
         store has lost that group",
        dir.display()
    );
    if let Some(archive) =
        from.as_deref().and_then(|from| from.canonicalize().ok()).as_deref().and_then(Archive::around)
    {
        bail!("--from names a part of a backup: name the backup itself, {}", archive.display());
    }
    let backup = from
        .as_deref()
        .filter(|from| Archive::is_at(from))
        .map(|from| Chosen::find(from, values))
        .transpose()?;
    ensure!(
        backup.is_some() || !values.is_set(key!("at")) && !values.switch(key!("partial")),
        Failure::usage("--at and --partial need a backup that has followed a service: name it with --from")
    );
    check_sources(config, init, from.as_deref(), backup.is_some())?;
    let plan = plan_of_service(config, init, values.switch(key!("live")))?;
    // A backup is of a group that has existed, and nothing may keep that from being restored.
    if let Some(plan) = plan.as_ref().filter(|_| backup.is_none()) {
        check_hazards(plan, init)?;
    }

    let copy = LocalCopy::open(dir)?;
    let record = Record::new(Id::of(rand::random()), copy.id, values.integer(key!("min-copies")));
    gone::keeper::create_released(config.lock.as_ref(), id, COMMAND_TIMEOUT).await?;
    let filled = match &backup {
        Some(backup) => restore(config, &copy, init, backup, plan).await,
        None => fill(&copy, init, from.as_deref(), plan).await,
    };
    // The directory was empty, and must be so again for the next attempt.
    filled.inspect_err(|_| drop(std::fs::remove_dir_all(copy.path().join(DATA))))?;
    // The record comes last, so that no group exists whose data is not on disk.
    copy.mark(|marks| marks.accept(&record))?;
    copy.complete(Position { epoch: 0, number: 0 })?;
    copy.close()?;
    ensure!(store.write(&record).await?, "{exists}, since a moment ago: remove {} to join it", dir.display());

    if std::env::var_os(RUN_BY_INSTALLER).is_some() {
        return Ok(());
    }
    if let Some(backup) = backup {
        say(format!("Restored the files of {}.", backup.time_in_words()))?;
    }
    if record.min_copies == 1 {
        say(super::record::RISK_OF_ONE_COPY)?;
    }

    let content = if from.is_some() || !init.directories.is_empty() { "" } else { ", without files" };
    say(format!("Created the group '{id}'{content}. Now run this on each machine, this one included:"))?;
    say("")?;

    let Some(file) = values.file() else {
        say(format!(
            "  standby-runner run --id {} --lock {} --state-dir {} --secret-file FILE \\",
            word(id.as_str()),
            word(&lock),
            word(dir)
        ))?;
        return say("      --advertise HOST:7160 --mount DIR --port PUBLIC=SERVICE -- COMMAND");
    };
    let instance = file.strip_prefix("/etc/standby-runner/").and_then(|name| name.strip_suffix(".toml"));
    say(match instance {
        Some(name) => format!("  systemctl enable --now standby-runner@{}", word(name)),
        None => format!("  standby-runner run --config {}", word(file)),
    })
}

fn check_sources(
    config: &Config,
    init: &InitConfig,
    from: Option<&Path>,
    is_archive: bool,
) -> anyhow::Result<()> {
    let layout = Layout::of_directories(config.id.as_str(), init.directories.clone());
    let is_taken_whole = |from: &&Path| !is_archive && from.is_dir() && !has_single_files(from);
    if let Some(backup) = from.filter(is_taken_whole).filter(|from| layout.mismatch(from).is_some()) {
        bail!(
            "{} does not have exactly the configured directories under their whole paths, as a backup of such a group \
             has: leave out --from to copy them from their places",
            backup.display()
        );
    }

    let state_dir = real_path(config.state_dir()?)?;
    let own_directories = || init.directories.iter().map(|directory| directory.place.as_path()).collect();
    for source in from.map_or_else(own_directories, |from| vec![from]) {
        let real = real_path(source).and_then(|real| real.symlink_metadata().map(|_| real));
        let real = real.with_context(|| format!("cannot copy {}", source.display()))?;
        ensure!(real.is_dir(), "cannot copy {}: it is a file, so name its directory", source.display());
        ensure!(
            !state_dir.starts_with(real),
            "cannot copy {}: the state directory lies inside it: choose another --state-dir",
            source.display()
        );
    }
    Ok(())
}

/// Whether `restore` has written it, and has put files beside the mirrored directories. Only those are taken then.
fn has_single_files(directory: &Path) -> bool {
    directory.join(LIST_OF_SINGLE_FILES).is_file()
}

/// Without `--live`, the operator chooses the moment at which the service stops.
fn plan_of_service(config: &Config, init: &InitConfig, is_live: bool) -> anyhow::Result<Option<Plan>> {
    let Some(service) = &init.service else {
        ensure!(
            !is_live,
            Failure::usage("--live needs `unit` or `compose`, so that it can stop the service")
        );
        return Ok(None);
    };
    let plan = Plan::new(
        service,
        &Options { owner: managed_service::STANDBY, id: config.id.as_str(), ..Options::default() },
    )?;

    let running = if is_live { Vec::new() } else { plan.running_parts()? };
    ensure!(running.is_empty(), "the service still runs: stop {}, and run this again", running.join(" "));
    Ok(Some(plan))
}

/// What cannot be told of a service that does not run fails `status` later.
fn check_hazards(plan: &Plan, init: &InitConfig) -> anyhow::Result<()> {
    let hazards = plan.describe().map(|description| Hazard::of_service(&description)).unwrap_or_default();
    init.overrides.refusal(&hazards).map_or(Ok(()), |refusal| Err(Failure::configuration(refusal).into()))
}

/// Copies in two passes, between which the service is stopped if it still runs.
async fn fill(
    copy: &LocalCopy,
    init: &InitConfig,
    from: Option<&Path>,
    plan: Option<Plan>,
) -> anyhow::Result<()> {
    let failed = |source: &Path| format!("cannot copy {} to {}", source.display(), copy.path().display());
    let data = copy.path().join(DATA);

    let whole = from.filter(|from| init.directories.is_empty() || !has_single_files(from));
    let mut pairs: Vec<(PathBuf, PathBuf)> =
        whole.map(|from| (from.to_owned(), data.clone())).into_iter().collect();
    for directory in init.directories.iter().filter(|_| whole.is_none()) {
        let source = from.map_or_else(|| directory.place.clone(), |from| from.join(&directory.in_copy));
        if from.is_none() {
            // This machine may have been a standby of an earlier group.
            service_needs::bare::put_back(&source).with_context(|| failed(&source))?;
        }
        directory.create_like(from.unwrap_or(Path::new("/")), &data).with_context(|| failed(&source))?;
        pairs.push((source, data.join(&directory.in_copy)));
    }

    let sources: Vec<PathBuf> = pairs.iter().map(|(source, _)| source.clone()).collect();
    let progress = standby_setup::byte_bar("copying", service_needs::trees::size_of(&sources));
    let mut copies = Vec::new();
    for (source, target) in &pairs {
        let begin =
            || LiveCopy::begin(Tree::open(source)?, Tree::open(target)?, &|bytes| progress.inc(bytes));
        copies.push(begin().with_context(|| failed(source))?);
    }

    stop_service(plan).await?;
    sources.iter().zip(copies).try_for_each(|(source, copy)| copy.finish().with_context(|| failed(source)))
}

async fn restore(
    config: &Config,
    copy: &LocalCopy,
    init: &InitConfig,
    backup: &Chosen,
    plan: Option<Plan>,
) -> anyhow::Result<()> {
    let data = copy.path().join(DATA);
    let progress = standby_setup::spinner("restoring");
    let restored = backup.archive.restore(&backup.state, &backup.request, &copy.tree, &backup.clock)?;
    drop(progress);
    remarks_on(&restored).into_iter().try_for_each(say)?;

    let layout = Layout::of_directories(config.id.as_str(), init.directories.clone());
    if let Some(mismatch) = layout.mismatch(&data) {
        bail!("the backup does not fit the configured directories, because {mismatch}");
    }
    stop_service(plan).await
}

async fn stop_service(plan: Option<Plan>) -> anyhow::Result<()> {
    let Some(plan) = plan else { return Ok(()) };

    // This also keeps a boot from starting the service on its own files, which the group is about to replace.
    let managed = plan.install()?;
    runner::service::inspect(&managed, Arc::new(Path::to_owned)).await;

    let running = managed.running_parts()?;
    ensure!(running.is_empty(), "cannot stop {}: stop it by hand, and run this again", running.join(" "));
    Ok(())
}
