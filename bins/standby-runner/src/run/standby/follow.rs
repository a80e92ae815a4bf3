//! Keeps a standby connected to the primary.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use standby::{Hello, Record};

use super::orders::Standby;
use crate::peer::{Peer, Purpose};
use crate::protocol::{self, Call};
use crate::replica::Replica;
use crate::run::checks::damage;
use crate::run::observe;
use crate::run::state::node::{Node, Topic};

const RETRY: Duration = Duration::from_millis(200);
/// Enough for a small tree. A change that is applied meanwhile can hide a foreign one to the same file.
const WAIT_FOR_VETTING: Duration = Duration::from_millis(500);
/// How long it may take from the end of one primary to the start of the next, if that is planned.
const HANDOVER: Duration = Duration::from_secs(2);

pub(crate) async fn follow(node: &Arc<Node>) -> Infallible {
    let _ = tokio::time::timeout(WAIT_FOR_VETTING, node.until_vetted()).await;

    let mut failing_since = None;
    loop {
        let epoch = node.until(|plan| plan.follow.is_some()).await.follow;
        let attempt = async {
            if let Some(record) = node.record().filter(|record| Some(record.epoch) == epoch) {
                tokio::select! {
                    () = follow_once(node, &record, &mut failing_since) => {}
                    () = node.stop_following.notified() => {}
                }
            }
            tokio::time::sleep(RETRY).await;
        };
        if node.unless(|plan| plan.follow != epoch, attempt).await.is_none() {
            failing_since = None;
        }
        node.reread.notify_one();
    }
}

async fn follow_once(node: &Arc<Node>, record: &Record, failing_since: &mut Option<Instant>) {
    let Some(primary) = record.primary_address() else {
        let text = "waiting for `standby-runner run` on the machine that has the data";
        return node.problem(Topic::Primary, text.into());
    };

    let mut was_accepted = false;
    let Err(error) = session(node, record, primary, &mut was_accepted).await else { return };
    if was_accepted && node.is_in_sync() {
        *failing_since = None;
    }

    // Every switchover ends the connection, so that is a problem only if it lasts.
    let text = format!("cannot follow the primary {primary}, retrying: {error}");
    match failing_since {
        None => tracing::info!("{text}"),
        Some(since) if since.elapsed() < HANDOVER => {}
        Some(_) => node.problem(Topic::Primary, text),
    }
    failing_since.get_or_insert_with(Instant::now);
}

async fn session(
    node: &Arc<Node>,
    record: &Record,
    primary: &str,
    was_accepted: &mut bool,
) -> io::Result<()> {
    let applying = node.copy.applying.clone().lock_owned().await;
    let peer = Peer::connect(&node.keys, primary, Purpose::Following).await?;
    observe::check_release(node, record.group, &peer).await?;

    let joined = record.clone();
    node.on_disk(move |copy| {
        copy.mark(|marks| {
            if marks.group.is_none() {
                marks.accept(&joined)
            }
        })
    })
    .await?;
    let hello = Hello {
        epoch: record.epoch,
        copy: node.copy.id,
        address: node.run.address.clone(),
        position: node.copy.local().position,
        revision: protocol::REVISION,
        lacks_trail: node.on_disk(|copy| copy.trail.history().spans.is_empty()).await,
        may_have_more: node.copy.marks().may_have_more,
    };
    let ((), stream) = peer.call(&Call::Follow { group: record.group, hello, setup: node.setup() }).await?;
    *was_accepted = true;
    tracing::info!(primary, epoch = record.epoch, "this machine is a standby");
    node.solved(Topic::Primary);
    let node = node.clone();
    Replica::run(node.copy.tree.clone(), stream, move |replica| {
        let _applying = applying;
        node.update(|machine| machine.following(true));
        let mut standby = Standby::new(&node, replica);
        let ended = standby.run();
        node.update(|machine| machine.following(false));
        if let Some(path) = standby.outvoted {
            let node = node.clone();
            // In a task, so that the connection ends first and no response waits for this.
            tokio::spawn(async move { damage::keep_before_refill(&node, path, None).await });
        }
        ended
    })
    .await
}
