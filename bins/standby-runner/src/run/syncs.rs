//! Holds the service's `fsync` until the standbys have its changes.
//!
//! The gate sees only what goes to clients. A service may also tell others of a change, as a worker does when it
//! deletes a job from a remote queue, and it syncs first.

use std::sync::Arc;
use std::time::Duration;

use mirror::PendingSync;
use standby::{Gate, SILENCE};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::node::Node;
use super::term::Term;

const LOOK_FOR_KILL_EVERY: Duration = Duration::from_millis(50);

/// What the mount of this term does with each sync.
pub(super) fn holder(node: Arc<Node>, term: Arc<Term>) -> impl Fn(PendingSync) + Send + Sync {
    let runtime = Handle::current();
    move |sync| {
        // The changes have travelled while the local disk was busy, so often there is nothing to wait for.
        if !node.tuning().fsync_waits_for_standbys || node.gate(&term, sync.last_change()) == Gate::Open {
            sync.confirm();
        } else {
            runtime.spawn(hold(node.clone(), term.clone(), sync));
        }
    }
}

/// The call fails only when the service cannot see that any more, because many services go on after a failed sync.
async fn hold(node: Arc<Node>, term: Arc<Term>, sync: PendingSync) {
    let is_safe = tokio::select! {
        Ok(()) = node.until_gate_opens(&term, sync.last_change()) => true,
        () = until_killed(&sync) => false,
        () = until_service_is_dead(&node, &term) => false,
    };

    if is_safe { sync.confirm() } else { sync.fail() }
}

async fn until_killed(sync: &PendingSync) {
    loop {
        sleep(LOOK_FOR_KILL_EVERY).await;
        if sync.is_caller_killed() {
            return;
        }
    }
}

/// The limit for a caller that nobody kills, such as an operator's shell. It holds the file's lock, for which the
/// service may be waiting.
async fn until_service_is_dead(node: &Node, term: &Term) {
    node.until(|plan| plan.resign.is_some() || plan.lead != Some(term.epoch)).await;
    sleep(node.tuning().drain_timeout + node.run.stop_grace + SILENCE).await;
}
