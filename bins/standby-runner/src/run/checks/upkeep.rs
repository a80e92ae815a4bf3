//! What keeps the copy's trail true and short: the search for foreign changes, and the checkpoints.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::copy::LocalCopy;
use crate::run::state::node::Node;

/// A power cut leaves in doubt what was used in one or two such times.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);
/// The pause after a search for foreign changes is this many times as long as the search.
const REST_FACTOR: u32 = 50;
const SHORTEST_REST: Duration = Duration::from_secs(2);

pub(crate) async fn keep_checkpointing(node: Arc<Node>) {
    loop {
        if let Err(error) = node.on_disk(|copy| copy.trail.checkpoint()).await {
            tracing::warn!("{error}: check the disk");
        }
        sleep(CHECKPOINT_EVERY).await;
    }
}

/// With many files the first search takes seconds, in which the copy may follow a primary, but is not the first to lead.
pub(crate) async fn look_for_foreign_changes(node: Arc<Node>) {
    let mut finding = node.on_disk(|copy| copy.find_recent_change().or(copy.find_foreign_change())).await;
    let mut took = Duration::ZERO;
    loop {
        if let Some(finding) = finding {
            // The lock is asked for first, so that no new connection comes between.
            let end_connection = async { node.stop_following.notify_waiters() };
            let (_applying, ()) = tokio::join!(biased; node.copy.applying.lock(), end_connection);
            node.on_disk(move |copy| copy.distrust(&finding)).await;
        }
        node.is_vetted.send_replace(true);

        sleep(SHORTEST_REST.max(took * REST_FACTOR)).await;
        let began = Instant::now();
        finding = node.on_disk(LocalCopy::find_recent_change).await;
        took = began.elapsed();
    }
}
