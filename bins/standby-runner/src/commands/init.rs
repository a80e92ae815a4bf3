//! `init`: creates the group, with this machine's copy as its only member.

use std::path::Path;

use anyhow::{Context, ensure};
use daemon::settings::{Values, key};
use mirror::Tree;
use standby::{Id, Position, Record};

use super::group::say;
use crate::config::Config;
use crate::copy::{DATA, LocalCopy};
use crate::store::{COMMAND_TIMEOUT, Store};

pub(crate) async fn run(config: &Config, values: &Values) -> anyhow::Result<()> {
    let (id, lock, dir) = (&config.id, config.lock.address(), config.state_dir()?);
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
    let copy = LocalCopy::open(dir)?;
    let record = Record::new(Id::of(rand::random()), copy.id, values.integer(key!("min-copies")));
    gone::keeper::create_released(config.lock.as_ref(), id, COMMAND_TIMEOUT).await?;
    if let Some(from) = values.opt_path(key!("from")) {
        fill(&copy, &from).with_context(|| format!("cannot copy {} to {}", from.display(), dir.display()))?;
    }
    // The record comes last, so that no group exists whose data is not on disk.
    copy.mark(|marks| marks.accept(&record))?;
    copy.complete(Position { epoch: 0, number: 0 })?;
    copy.close()?;
    ensure!(store.write(&record).await?, "{exists}, since a moment ago: remove {} to join it", dir.display());
    if record.min_copies == 1 {
        say(super::record::RISK_OF_ONE_COPY)?;
    }
    let settings = values.file().map(|file| format!("--config {file}")).unwrap_or(format!(
        "--id {id} --lock {lock} --state-dir {} --secret-file FILE \\\n      \
         --advertise HOST:7160 --mount DIR --port PUBLIC=SERVICE -- COMMAND",
        dir.display()
    ));
    let content = if values.is_set(key!("from")) { "" } else { ", without files" };
    say(format!(
        "Created the group '{id}'{content}. Now run this on each machine, this one included:\n\n  standby-runner run {settings}"
    ))
}

fn fill(copy: &LocalCopy, from: &Path) -> anyhow::Result<()> {
    let is_inside = copy.path().canonicalize()?.starts_with(from.canonicalize()?);
    ensure!(!is_inside, "the state directory lies inside it: choose another --state-dir");
    // The directory was empty, and must be so again for the next attempt.
    let undo = |_: &_| drop(std::fs::remove_dir_all(copy.path().join(DATA)));
    Ok(mirror::copy_tree(&Tree::open(from)?, &copy.tree).inspect_err(undo)?)
}
