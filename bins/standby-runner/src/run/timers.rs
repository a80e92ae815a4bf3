//! Carries the times at which the service's timers last ran to the next primary.
//!
//! systemd keeps each as the time of a file. A machine with an old one would make up for a run that it believes to be
//! missed, and so repeat a daily job after every switchover.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use super::state::node::Node;
use crate::peer::{Peer, Purpose, within};
use crate::protocol::Call;

const STAMPS: &str = "/var/lib/systemd/timers";
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The last primary may be lost, and the service waits meanwhile.
const LONGEST_LAST_QUESTION: Duration = Duration::from_millis(300);

type Runs = BTreeMap<String, SystemTime>;

/// Only a timer with `Persistent=` has a time. It blocks.
pub(super) fn last_runs(node: &Node) -> Runs {
    let timers = node.installation.managed.timers().into_iter();
    timers
        .filter_map(|timer| Some((timer.clone(), stamp_of(&timer).metadata().ok()?.modified().ok()?)))
        .collect()
}

/// A standby keeps the times of the primary.
pub(super) async fn keep_following(node: Arc<Node>) {
    if node.installation.managed.timers().is_empty() {
        return;
    }

    loop {
        node.until(|plan| plan.lead.is_none() && plan.primary.is_some()).await;
        let primary = node.record().and_then(|record| record.primary_address().map(str::to_owned));
        if let Some(primary) = primary.filter(|primary| *primary != node.run.address) {
            copy_from(&node, &primary, ASK_EVERY).await;
            *node.predecessor.lock() = Some(primary);
        }
        sleep(ASK_EVERY).await;
    }
}

/// Before the first start of a term. A job may have run just before the switchover.
pub(super) async fn catch_up(node: &Arc<Node>) {
    let Some(predecessor) = node.predecessor.lock().take() else { return };
    copy_from(node, &predecessor, LONGEST_LAST_QUESTION).await;
}

async fn copy_from(node: &Arc<Node>, address: &str, limit: Duration) {
    let ask = async {
        Peer::connect(&node.keys, address, Purpose::Calls).await?.call::<Runs>(&Call::TimerRuns).await
    };
    // A machine that does not respond is named by `status`.
    let Ok((theirs, _)) = within(limit, ask).await else { return };

    let node = node.clone();
    threads::blocking(move || {
        let own = last_runs(&node);
        for timer in node.installation.managed.timers() {
            let Some(time) = theirs.get(&timer).filter(|time| own.get(&timer) != Some(time)) else {
                continue;
            };
            if let Err(error) = set_last_run(&timer, *time) {
                tracing::warn!(
                    %error,
                    "cannot record the last run of {timer} in {STAMPS}: it may run again after a failover"
                );
            }
        }
    })
    .await;
}

fn stamp_of(timer: &str) -> PathBuf {
    Path::new(STAMPS).join(format!("stamp-{timer}"))
}

fn set_last_run(timer: &str, time: SystemTime) -> io::Result<()> {
    std::fs::create_dir_all(STAMPS)?;
    let stamp = File::options().create(true).append(true).open(stamp_of(timer))?;
    stamp.set_modified(time)?;
    stamp.sync_all()
}
