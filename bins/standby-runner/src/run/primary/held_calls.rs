//! Holds the service's `fsync`, and some of its writes, until the standbys have its changes.
//!
//! The gate sees only what goes to clients. A service may also tell others of a change, as a worker does when it
//! deletes a job from a remote queue.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use gone::clock;
use mirror::{CallKind, PendingCall};
use standby::{Gate, Keeps, Plan, Resignation};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::run::state::node::Node;
use crate::run::state::term::Term;

const LOOK_FOR_KILL_EVERY: Duration = Duration::from_millis(50);
/// The time that the guard gets to send SIGKILL to all of the service's processes.
const KILL_TIME: Duration = Duration::from_millis(300);

/// What the mount of this term does with each change and each sync.
pub(super) fn holder(node: Arc<Node>, term: Arc<Term>) -> impl Fn(PendingCall) + Send + Sync {
    let runtime = Handle::current();
    move |call| {
        let awaited = match call.kind() {
            CallKind::Change => Ok(awaited_by_change(&node, &call)),
            CallKind::Sync => awaited_by_sync(&node, &term, &call),
        };
        let Ok(awaited) = awaited else { return };

        // The changes of a sync were sent while the local disk worked, so the standbys often have them already.
        let is_mirrored = |number: &u64| node.gate(&term, *number) == Gate::Open && term.is_mounted();
        match awaited.filter(|number| !is_mirrored(number)) {
            Some(number) => drop(runtime.spawn(hold(node.clone(), term.clone(), call, number))),
            None => call.confirm(),
        }
    }
}

fn awaited_by_change(node: &Node, change: &PendingCall) -> Option<u64> {
    let are_promises_full = node.tuning().fsync_waits_for_standbys && node.run.failover_keeps == Keeps::All;
    if are_promises_full { node.awaited_by_write(change.last_change()) } else { None }
}

fn awaited_by_sync(node: &Node, term: &Term, sync: &PendingCall) -> io::Result<Option<u64>> {
    let awaited = last_awaited_change(node, term, sync)?;
    // A reload can change the first setting, and not the second.
    let must_wait = node.tuning().fsync_waits_for_standbys || node.run.failover_keeps == Keeps::Synced;
    Ok(must_wait.then_some(awaited))
}

/// A standby acknowledges a barrier only when its disk has finished this sync. If the response does not wait for
/// that, the call itself has to.
fn last_awaited_change(node: &Node, term: &Term, sync: &PendingCall) -> io::Result<u64> {
    if !node.tuning().waits_for_standbys_disks {
        return Ok(sync.last_change());
    }

    term.source.append_barrier()?;
    Ok(match node.run.failover_keeps {
        Keeps::All => sync.last_change(),
        Keeps::Synced => term.journal.hurry(),
    })
}

/// A sync fails only when the service cannot see that any more, because many services go on after a failed one. A
/// change has been made, so it never fails.
async fn hold(node: Arc<Node>, term: Arc<Term>, call: PendingCall, awaited: u64) {
    let _held = term.held_calls.open();
    let is_change = call.kind() == CallKind::Change;
    if is_change {
        term.journal.hurry();
    }

    let leaves_alone = |plan: &Plan| plan.resign == Some(Resignation::Leaving) && !plan.mount;
    let is_safe = tokio::select! {
        Ok(()) = node.until_gate_opens(&term, awaited) => true,
        () = until_killed(&call) => false,
        () = term.calls_released.notified() => false,
        _ = node.until(|plan| plan.lead != Some(term.epoch) || is_change && leaves_alone(plan)) => false,
    };

    if is_safe || is_change {
        call.confirm();
    }
}

async fn until_killed(call: &PendingCall) {
    loop {
        sleep(LOOK_FOR_KILL_EVERY).await;
        if call.is_caller_killed() {
            return;
        }
    }
}

/// Ends all waiting calls, again and again, once the service has got SIGKILL. Another caller, such as an operator's
/// shell, may hold the lock of a file for which the service waits.
pub(super) async fn release_after_kill(
    node: &Node,
    term: &Term,
    killed: impl Future<Output = ()>,
) -> Infallible {
    let deadline_passed = async {
        while clock::now() < node.plan().deadline {
            sleep(LOOK_FOR_KILL_EVERY).await;
        }
    };
    tokio::select! {
        () = killed => {}
        () = deadline_passed => {}
    }

    sleep(KILL_TIME).await;
    loop {
        term.calls_released.notify_waiters();
        sleep(LOOK_FOR_KILL_EVERY).await;
    }
}
