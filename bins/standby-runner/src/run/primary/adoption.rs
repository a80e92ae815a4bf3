//! Copies a directory of this machine into the mirror, or one of the mirror back, for `protect`.
//!
//! Either way, the copy is completed while the service is stopped, and one rename in the mirror then decides. That
//! reaches the standbys like any change, so every copy has all of the directory or nothing, and an attempt that is
//! interrupted before it changes nothing for the service.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use mirror::Mount;
use tokio::sync::MutexGuard;

use crate::copy::DATA;
use crate::layout::{Directory, STAGE};
use crate::run::host::users::check_has_no_user;
use crate::run::host::{bare, mount_point};
use crate::run::state::node::Node;
use crate::run::state::term::Term;
use crate::stage::{Stage, Step};

const NO_LONGER_PRIMARY: &str = "it has stopped being the primary";

/// The names of the group's directories, once none is being added or released, and the standbys have that.
pub(crate) async fn mirrored(node: &Arc<Node>, term: &Term) -> anyhow::Result<Vec<PathBuf>> {
    let _adopting = term.adopting.lock().await;
    ensure!(term.is_mounted(), "the files are not mounted yet: see `standby-runner status`");
    node.replicated(term).await?;

    let node = node.clone();
    let layout = threads::blocking(move || node.installation.update_layout(&node.amendments())).await;
    Ok(layout.directories.iter().map(Directory::name).collect())
}

/// Returns when the standbys have the directory. It gives up if the command is `gone` before the service is stopped.
pub(crate) async fn adopt(
    node: &Arc<Node>,
    term: &Term,
    name: &Path,
    gone: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let _adopting = term.adopting.lock().await;
    check_is_recorded(node, name)?;

    if !node.layout().contains(name) {
        in_stage(node, term, async |stage| copy_in(node, term, stage, name, gone).await).await?;
    }
    Ok(node.replicated(term).await?)
}

/// Returns when the standbys have removed the directory, with the place of the files that this machine had there.
pub(crate) async fn release(node: &Arc<Node>, term: &Term, name: &Path) -> anyhow::Result<Option<PathBuf>> {
    let _adopting = term.adopting.lock().await;
    check_may_release(node, name)?;

    let layout = node.layout();
    let directory = layout.directories.iter().find(|directory| directory.name() == name);
    let directory = directory.context("it is not mirrored")?;
    ensure!(layout.directories.len() > 1, "it is the group's last directory");

    let aside = in_stage(node, term, async |stage| copy_out(node, term, stage, directory).await).await?;
    node.replicated(term).await?;
    Ok(aside)
}

/// The last primary may have been lost in the middle of a copy.
pub(crate) async fn clear_leftovers(node: &Arc<Node>, term: &Term) -> Infallible {
    let has_directories = node.layout().has_directories();
    if has_directories && node.on_disk(|copy| copy.path().join(DATA).join(STAGE).exists()).await {
        while !term.is_mounted() {
            tokio::time::sleep(standby::SILENCE).await;
        }

        let _adopting = term.adopting.lock().await;
        clear_stage(node).await;
    }
    std::future::pending().await
}

/// The secret alone, which a backup has too, must not be enough to read a machine's directory, or to replace one.
fn check_is_recorded(node: &Node, name: &Path) -> anyhow::Result<()> {
    ensure!(node.amendments().directories.contains(name), "the group's record does not have that directory");
    Ok(())
}

fn check_may_release(node: &Node, name: &Path) -> anyhow::Result<()> {
    ensure!(node.amendments().dropped.contains(name), "the group's record does not let that directory go");
    check_is_recorded(node, name)
}

/// The stage's process is killed when the term ends, so that it cannot work below the mounts of a later one.
async fn in_stage<T>(
    node: &Arc<Node>,
    term: &Term,
    work: impl AsyncFnOnce(Stage) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let has_ended = |plan: &standby::Plan| plan.resign.is_some() || plan.lead != Some(term.epoch);
    let work_and_clear = async {
        let result = work(Stage::start(&node.layout().mount)?).await;
        clear_stage(node).await;
        result
    };
    node.unless(has_ended, work_and_clear).await.context(NO_LONGER_PRIMARY)?
}

async fn clear_stage(node: &Node) {
    let clear = async { Stage::start(&node.layout().mount)?.take(&Step::Clear).await };
    if let Err(error) = clear.await {
        tracing::warn!("cannot remove {STAGE}, which `protect` has left in the copy: {error:#}");
    }
}

async fn copy_in(
    node: &Arc<Node>,
    term: &Term,
    mut stage: Stage,
    name: &Path,
    gone: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    tracing::info!("copying {} into the mirror", name.display());

    // This machine may have been a standby while the group last had that directory.
    let place = name.to_owned();
    threads::blocking(move || service_needs::bare::put_back(&place)).await?;

    let begin = Step::Begin(name.display().to_string());
    tokio::select! {
        biased;
        () = gone => return Err(anyhow!("the command has ended")),
        begun = stage.take(&begin) => begun?,
    };

    let _service_is_stopped = stop_service(term).await;
    check_is_recorded(node, name)?;

    // The copy may have taken hours, and only now are the service's own containers out of the way.
    let place = name.to_owned();
    threads::blocking(move || {
        check_has_no_user(&place, None)?;
        bare::obstacle_at(&place).map_or(Ok(()), |obstacle| Err(anyhow!(obstacle)))
    })
    .await?;

    stage.take(&Step::Finish).await?;
    show_directories(node, term).await
}

async fn copy_out(
    node: &Arc<Node>,
    term: &Term,
    mut stage: Stage,
    directory: &Directory,
) -> anyhow::Result<Option<PathBuf>> {
    let name = directory.name().display().to_string();
    let state_dir = std::path::absolute(node.copy.path())?;
    tracing::info!("copying {name} out of the mirror");

    let place = directory.place.clone();
    let service = node.service().map(|service| service.processes.clone());
    threads::blocking(move || check_has_no_user(&place, service.as_ref())).await?;

    let _service_is_stopped = stop_service(term).await;
    let released = async {
        uncover(term, directory.place.clone()).await?;
        check_may_release(node, &directory.name())?;
        stage.take(&Step::Release { name, state_dir }).await
    };
    let released = released.await;

    // After a failure, this covers the directory again.
    let shown = show_directories(node, term).await;
    released.and_then(|aside| shown.map(|()| aside))
}

async fn stop_service(term: &Term) -> MutexGuard<'_, ()> {
    term.is_turn_wanted.send_replace(true);
    let turn = term.turn.lock().await;
    term.is_turn_wanted.send_replace(false);
    turn
}

async fn uncover(term: &Term, place: PathBuf) -> anyhow::Result<()> {
    let mount = mount_of(term)?;
    threads::blocking(move || {
        let hidden = mount.hide(&place);

        // It names the process that keeps the mount busy, or one that has been at work below it all along.
        check_has_no_user(&place, None)?;
        hidden.with_context(|| format!("cannot unmount {}", place.display()))
    })
    .await
}

/// Not only at the next start: during a pause, a command of `exec` may use the directories before that.
async fn show_directories(node: &Arc<Node>, term: &Term) -> anyhow::Result<()> {
    let node = node.clone();
    let mount = mount_of(term)?;
    threads::blocking(move || {
        let layout = node.installation.update_layout(&node.amendments());
        mount_point::show_directories(&mount, &layout, &node.copy.path().join(DATA))
    })
    .await
}

fn mount_of(term: &Term) -> anyhow::Result<Arc<Mount>> {
    term.mounted.get().and_then(std::sync::Weak::upgrade).context(NO_LONGER_PRIMARY)
}
