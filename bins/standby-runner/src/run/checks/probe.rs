//! Watches the local disk. A service that is idle, or reads from its cache, would not show that the disk hangs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gone::clock;
use standby::Machine;
use tokio::time::{Instant, sleep, timeout};

use crate::run::state::node::Node;

const INSPECT_EVERY: Duration = Duration::from_millis(100);
/// A disk that takes longer must not keep the runner from saying that it hangs.
const LONGEST_REFRESH: Duration = Duration::from_millis(300);
const WRITE_EVERY: Duration = Duration::from_secs(2);

/// Measures the free space, and notices a directory that has been taken away.
pub(crate) async fn keep_inspecting(node: Arc<Node>) {
    loop {
        inspect(&node).await;
        sleep(INSPECT_EVERY).await;
    }
}

/// Inspects the disk for `status`, which would otherwise pass a disk that has filled up since the last inspection.
pub(crate) async fn refresh(node: &Arc<Node>) {
    let _ = timeout(LONGEST_REFRESH, inspect(node)).await;

    // The state machine learns of the result with its next step.
    node.update(|_| {});
}

/// One inspection at a time, so a disk that hangs holds one thread, and no older result replaces a newer one.
async fn inspect(node: &Arc<Node>) {
    let turn = node.inspecting.clone().lock_owned().await;
    let inspection = node.on_disk(move |copy| {
        // The thread keeps the turn, also if nobody waits for it any more.
        let _turn = turn;
        copy.inspect()
    });

    if let Err(error) = inspection.await {
        node.fail(error);
    }
}

/// One probe at a time, so a disk that hangs holds one thread.
pub(crate) async fn keep_probing(node: Arc<Node>) {
    loop {
        let next = Instant::now() + WRITE_EVERY;
        node.update(|machine| machine.probe_began(clock::now()));

        match probe(&node).await {
            Err(error) if !mirror::is_full(&error) => tracing::warn!("{error}: check the disk"),
            // A disk that says that it is full has responded.
            _ => node.update(Machine::probe_succeeded),
        }
        tokio::time::sleep_until(next).await;
    }
}

async fn probe(node: &Arc<Node>) -> io::Result<()> {
    let source = node.term().map(|term| term.source.clone());
    node.on_disk(move |copy| {
        // One file can hang while the rest of the disk works.
        if let Some(source) = source {
            source.wait_for_current_change();
        }
        copy.probe()
    })
    .await
}

/// The problem, while the disk stalls.
pub(crate) fn stall(node: &Node) -> Option<String> {
    let dir = node.copy.path().display();
    node.ask(Machine::disk_stalls)
        .then(|| format!("the disk of {dir} has completed no write for seconds: check it"))
}
