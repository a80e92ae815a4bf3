//! Copies a directory of this machine into the mirror, for `protect`.
//!
//! The copy grows in a [`Stage`] while the service runs, and is completed while it is stopped. One rename then gives it
//! its place. That reaches the standbys like any change, so every copy has all of the directory or nothing, and an
//! attempt that is interrupted leaves the service on this machine's own.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};

use crate::copy::DATA;
use crate::layout::STAGE;
use crate::run::host::mount_point;
use crate::run::state::node::Node;
use crate::run::state::term::Term;
use crate::stage::{Stage, Step};

const NO_LONGER_PRIMARY: &str = "it has stopped being the primary";

/// Returns when the standbys have the directory.
pub(crate) async fn adopt(node: &Arc<Node>, term: &Term, name: &Path) -> anyhow::Result<()> {
    // An earlier call goes on although its command was interrupted.
    let _adopting = term.adopting.lock().await;
    ensure!(node.amendments().directories.contains(name), "the group's record does not have that directory");

    if !node.layout().contains(name) {
        let has_ended = |plan: &standby::Plan| plan.resign.is_some() || plan.lead != Some(term.epoch);
        node.unless(has_ended, copy_in(node, term, name)).await.context(NO_LONGER_PRIMARY)??;
    }
    Ok(node.replicated(term).await?)
}

/// The last primary may have been lost in the middle of a copy.
pub(crate) async fn clear_leftovers(node: &Arc<Node>, term: &Term) -> Infallible {
    let has_directories = node.layout().has_directories();
    if has_directories && node.on_disk(|copy| copy.path().join(DATA).join(STAGE).exists()).await {
        while !term.is_mounted() {
            tokio::time::sleep(standby::SILENCE).await;
        }

        let _adopting = term.adopting.lock().await;
        let clear = async { Stage::start(&node.layout().mount)?.take(&Step::Clear).await };
        if let Err(error) = clear.await {
            tracing::warn!(
                "cannot remove {STAGE}, which an interrupted `protect` has left in the copy: {error:#}"
            );
        }
    }
    std::future::pending().await
}

async fn copy_in(node: &Arc<Node>, term: &Term, name: &Path) -> anyhow::Result<()> {
    tracing::info!("copying {} into the mirror", name.display());
    let mut stage = Stage::start(&node.layout().mount)?;

    let copied = match stage.take(&Step::Begin(name.display().to_string())).await {
        Ok(()) => finish(node, term, &mut stage).await,
        failed => failed,
    };
    let cleared = stage.take(&Step::Clear).await;
    copied.and(cleared.context("cannot remove what is left of the copy"))
}

async fn finish(node: &Arc<Node>, term: &Term, stage: &mut Stage) -> anyhow::Result<()> {
    term.is_turn_wanted.send_replace(true);
    let _service_is_stopped = term.turn.lock().await;
    term.is_turn_wanted.send_replace(false);

    stage.take(&Step::Finish).await?;

    // Not only at the next start: during a pause, a command of `exec` may use the directory before that.
    let node = node.clone();
    let mount = term.mounted.get().cloned().unwrap_or_default();
    threads::blocking(move || {
        let layout = node.installation.update_layout(&node.amendments());
        let mount = mount.upgrade().context(NO_LONGER_PRIMARY)?;
        mount_point::show_directories(&mount, &layout, &node.copy.path().join(DATA))
    })
    .await
}
