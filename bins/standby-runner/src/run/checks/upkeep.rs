//! What keeps the copy's trail true and short: the search for foreign changes at a start, and the checkpoints.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::copy::LocalCopy;
use crate::run::state::node::Node;

/// A power cut leaves in doubt what was used in one or two such times.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);

pub(crate) async fn keep_checkpointing(node: Arc<Node>) {
    loop {
        if let Err(error) = node.on_disk(|copy| copy.trail.checkpoint()).await {
            tracing::warn!("{error}: check the disk");
        }
        sleep(CHECKPOINT_EVERY).await;
    }
}

/// With many files this takes seconds, in which the copy may follow a primary, but is not the first to lead.
pub(crate) async fn look_for_foreign_changes(node: Arc<Node>) {
    if let Some(finding) = node.on_disk(LocalCopy::find_foreign_change).await {
        // The lock is asked for first, so that no new connection comes between.
        let end_connection = async { node.stop_following.notify_waiters() };
        let (_applying, ()) = tokio::join!(biased; node.copy.applying.lock(), end_connection);
        node.on_disk(move |copy| copy.distrust(&finding)).await;
    }
    node.is_vetted.send_replace(true);
}
