//! What a machine does about damage in its own copy.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mirror::{Damage, RelativePath};
use standby::Machine;
use tokio::time::{sleep, timeout};

use crate::copy::{LocalCopy, OUTVOTED};
use crate::protocol::Answer;
use crate::run::state::node::{Node, Topic};
use crate::run::state::term::Term;

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How long an outvoted primary goes on serving for the sake of a refill.
const WAIT_FOR_REFILL: Duration = Duration::from_secs(60);

/// Once damage is found in the primary's copy, gives the service to a standby. The next primary repairs it.
pub(crate) async fn hand_over(node: &Arc<Node>, term: &Term) -> Infallible {
    node.solved(Topic::Damage);
    let damage = loop {
        match term.source.damage() {
            Some(damage) => break damage.clone(),
            None => sleep(LOOK_EVERY).await,
        }
    };

    let dir = node.copy.path().display();
    node.problem(
        Topic::Damage,
        format!("{damage}: this machine is repaired once a standby has taken over; check the disk of {dir}"),
    );
    if let Damage::Outvoted(path, block) = damage {
        keep_before_refill(node, path, block).await;
        let _ = timeout(WAIT_FOR_REFILL, until_standbys_are_in_sync(node)).await;
    }

    loop {
        node.update(Machine::damaged);
        sleep(LOOK_EVERY).await;
    }
}

/// The successor may be damaged in another file. Without a third copy to break the tie, it would copy that file to
/// this machine.
async fn until_standbys_are_in_sync(node: &Node) {
    while node.ask(|machine| machine.in_sync().count()) < node.plan().links.len() {
        sleep(LOOK_EVERY).await;
    }
}

/// Keeps a file that a comparison has outvoted. The refill itself would do so only if size and mtime are right.
pub(crate) async fn keep_before_refill(node: &Arc<Node>, path: RelativePath, block: Option<u64>) {
    // No refill begins while this is held, even if this task is cancelled.
    let applying = node.copy.applying.clone().lock_owned().await;
    node.on_disk(move |copy| {
        let _applying = applying;
        let _logged = keep_aside(copy, &path, block.as_slice());
    })
    .await;
}

/// Keeps this copy's version of a file, and logs where. Waits for the disk.
pub(crate) fn keep_aside(copy: &LocalCopy, path: &RelativePath, blocks: &[u64]) -> Answer<()> {
    let directory = copy.path().join(OUTVOTED);
    match mirror::keep_aside(&copy.tree, path, blocks, &directory) {
        Ok(None) => Ok(()),
        Ok(Some(kept)) => {
            tracing::warn!(
                "{path} differs from the other copies: this version is kept as {}",
                kept.display()
            );
            Ok(())
        }
        Err(error) => {
            let why = format!(
                "its version cannot be kept in {} ({error}): move the files there away, or make room on the disk",
                directory.display()
            );
            tracing::error!("{path} differs from the other copies, and {why}");
            Err(why)
        }
    }
}
