//! With `heal`, clones nodes that are out of sync without being asked.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::node::NodeId;

use super::Nodes;

const INTERVAL: Duration = Duration::from_millis(200);
/// The pause before each further clone of one node. After these a person has to look, since copies do not help.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];
/// A node that has not needed a clone for this long starts afresh.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// The recent clones of one node.
struct Healing {
    clones: usize,
    /// When the last one was seen running.
    last: Instant,
    own_fault: bool,
    has_given_up: bool,
}

/// Never returns.
pub async fn heal(nodes: Arc<Nodes>) {
    let (shared, mut healings) = (&nodes.shared, HashMap::<NodeId, Healing>::new());
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !shared.config.load().clone.heals {
            continue;
        }
        let mut patients = shared.in_court(|court| court.to_heal());
        for (node, healing) in &mut healings {
            if nodes.clone_to(node).is_some() {
                healing.last = Instant::now();
            } else if nodes.clone_note(node).is_some() {
                // Its clone failed, which left it inactive.
                patients.push((node.clone(), healing.own_fault));
            }
        }
        healings.retain(|node, healing| {
            healing.last.elapsed() < FORGOTTEN_AFTER || patients.iter().any(|(own, _)| own == node)
        });
        for (node, own_fault) in patients {
            let healing = healings.entry(node.clone()).or_insert(Healing {
                clones: 0,
                last: Instant::now(),
                own_fault,
                has_given_up: false,
            });
            match healing.clones.checked_sub(1).map(|before| PAUSES.get(before)) {
                Some(None) if !std::mem::replace(&mut healing.has_given_up, true) => {
                    tracing::error!(%node, clones = healing.clones, "healing gives up on the node: find out why it differs, then clone it by hand");
                }
                Some(None) => {}
                Some(Some(pause)) if healing.last.elapsed() < *pause => {}
                // One at a time: a source takes no writes while it is copied.
                _ if !shared.log.clones().is_empty() => {}
                _ => {
                    let Some(from) = shared.in_court(|court| court.source_for_healing(own_fault)) else {
                        shared.hints.once(&format!("no source for {node}"), || {
                            tracing::warn!(%node, "healing waits: no node is certain to have the right data; clone by hand if you know one");
                        });
                        continue;
                    };
                    (healing.clones, healing.last, healing.own_fault) =
                        (healing.clones + 1, Instant::now(), own_fault);
                    tracing::warn!(%node, %from, "healing: the node's data is overwritten with a copy");
                    if let Err(error) = nodes.begin_clone::<Infallible>(&from, &node).await {
                        tracing::error!(%node, %error, "healing cannot begin the clone");
                    }
                }
            }
        }
    }
}
