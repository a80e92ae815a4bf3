//! Watches the local disk. A service that is idle, or reads from its cache, would not show that the disk hangs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gone::clock;
use standby::Machine;
use tokio::time::{Instant, sleep};

use super::node::{Node, Topic};

const INSPECT_EVERY: Duration = Duration::from_millis(100);
const WRITE_EVERY: Duration = Duration::from_secs(2);

/// Measures the free space, and notices a directory that has been taken away.
pub(super) async fn keep_inspecting(node: Arc<Node>) {
    loop {
        if let Err(error) = node.on_disk(|copy| copy.inspect()).await {
            node.fail(error);
        }
        sleep(INSPECT_EVERY).await;
    }
}

/// One probe at a time, so a disk that hangs holds one thread.
pub(super) async fn keep_probing(node: Arc<Node>) {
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

pub(super) fn report_stall(node: &Node) {
    if node.ask(Machine::disk_stalls) {
        let dir = node.copy.path().display();
        node.problem(Topic::Stall, format!("the disk of {dir} has completed no write for seconds: check it"));
    } else if node.solved(Topic::Stall) {
        tracing::info!("the disk responds again");
    }
}
