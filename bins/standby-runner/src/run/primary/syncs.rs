//! Holds the service's `fsync` until the standbys have its changes.
//!
//! The gate sees only what goes to clients. A service may also tell others of a change, as a worker does when it
//! deletes a job from a remote queue, and it syncs first.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use gone::clock;
use mirror::PendingSync;
use standby::{Gate, Keeps};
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
        let Ok(awaited) = last_awaited_change(&node, &term, &sync) else { return sync.fail() };

        // The changes were sent while the local disk was syncing, so the standbys often have them already.
        let is_mirrored = || node.gate(&term, awaited) == Gate::Open && term.is_mounted();
        // A reload can change the first setting, and not the second.
        let must_wait = node.tuning().fsync_waits_for_standbys || node.run.failover_keeps == Keeps::Synced;
        if !must_wait || is_mirrored() {
            sync.confirm();
        } else {
            runtime.spawn(hold(node.clone(), term.clone(), sync, awaited));
        }
    }
}

/// A standby acknowledges a barrier only when its disk has finished this sync. If the response does not wait for
/// that, the call itself has to.
fn last_awaited_change(node: &Node, term: &Term, sync: &PendingSync) -> io::Result<u64> {
    if !node.tuning().waits_for_standbys_disks {
        return Ok(sync.last_change());
    }

    term.source.append_barrier()?;
    Ok(match node.run.failover_keeps {
        Keeps::All => sync.last_change(),
        Keeps::Synced => term.journal.hurry(),
    })
}

/// The call fails only when the service cannot see that any more, because many services go on after a failed sync.
async fn hold(node: Arc<Node>, term: Arc<Term>, sync: PendingSync, awaited: u64) {
    let is_safe = tokio::select! {
        Ok(()) = node.until_gate_opens(&term, awaited) => true,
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
