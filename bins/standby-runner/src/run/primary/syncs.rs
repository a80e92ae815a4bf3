//! Holds the service's `fsync` until the standbys have its changes.
//!
//! The gate sees only what goes to clients. A service may also tell others of a change, as a worker does when it
//! deletes a job from a remote queue, and it syncs first.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use gone::clock;
use mirror::PendingSync;
use standby::Gate;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::run::state::node::Node;
use crate::run::state::term::Term;

const LOOK_FOR_KILL_EVERY: Duration = Duration::from_millis(50);
/// The time that the guard gets to send SIGKILL to all of the service's processes.
const KILL_TIME: Duration = Duration::from_millis(300);

/// What the mount of this term does with each sync.
pub(super) fn holder(node: Arc<Node>, term: Arc<Term>) -> impl Fn(PendingSync) + Send + Sync {
    let runtime = Handle::current();
    move |sync| {
        // The gate waits for every change, and so for this one.
        if node.tuning().responses_wait_for_syncs && term.source.append_barrier().is_err() {
            return sync.fail();
        }

        // The changes were sent while the local disk was syncing, so the standbys often have them already.
        let is_mirrored = || node.gate(&term, sync.last_change()) == Gate::Open && term.is_mounted();
        if !node.tuning().fsync_waits_for_standbys || is_mirrored() {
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
        () = term.syncs_released.notified() => false,
        _ = node.until(|plan| plan.lead != Some(term.epoch)) => false,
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

/// Ends all waiting syncs, again and again, once the service has got SIGKILL. Another caller, such as an operator's
/// shell, may hold the lock of a file for which the service waits.
pub(super) async fn release_after_kill(node: &Node, term: &Term, grace: Duration) -> Infallible {
    let graceful_until = clock::now() + grace;
    loop {
        let kill_time = graceful_until.min(node.plan().deadline);
        if clock::now() >= kill_time + KILL_TIME {
            term.syncs_released.notify_waiters();
        }
        sleep(LOOK_FOR_KILL_EVERY).await;
    }
}
