//! Background checks that keyrouter keeps answering and that cluster nodes keep their quorum.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::clients::Outages;
use crate::stage::{Stage, get, try_get};

/// The state of the background checks, and the violations that they found.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    pub(crate) lookups: Mutex<usize>,
    /// Nodes that have an injected fault, or have not yet recovered from one.
    pub(crate) excused: Mutex<BTreeSet<usize>>,
    pub(crate) wrong: Mutex<Vec<String>>,
    pub(crate) router_outages: Outages,
    stop: AtomicBool,
}

impl Watch {
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn wrong(&self, what: String) {
        self.wrong.lock().unwrap().push(what);
    }

    /// Checks that every lookup returns at least one owner, except while keyrouter itself restarts.
    pub(crate) async fn keyrouter<S: Stage>(&self, stage: &S) {
        for turn in 0.. {
            if self.stopped() {
                return;
            }
            let began = Instant::now();
            let target = format!("/service/demo?key=k{turn}&min=1&max=3");
            match try_get(stage, "keyrouter", stage.places().keyrouter, &target).await {
                Ok(answer) if answer.status == 200 => *self.lookups.lock().unwrap() += 1,
                _ if self.router_outages.met(began) => {}
                Ok(answer) => self.wrong(format!("keyrouter: {} {}", answer.status, answer.text())),
                Err(error) => self.wrong(format!("keyrouter after {:?}: {error}", began.elapsed())),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Checks that every node without a fault has a quorum, as long as at most one other node has a fault.
    pub(crate) async fn quorum<S: Stage>(&self, stage: &S) {
        while !self.stopped() {
            for number in 0..3 {
                let before = self.excused.lock().unwrap().clone();
                let Some(quorum) = quorum(stage, number).await else { continue };
                let after = self.excused.lock().unwrap().clone();
                let calm = |excused: &BTreeSet<usize>| excused.len() < 2 && !excused.contains(&number);
                if !quorum && calm(&before) && calm(&after) {
                    self.wrong(format!("cluster-node-{} had no quorum, out were {before:?}", number + 1));
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Whether a node reports a quorum; `None` if it does not answer.
pub(crate) async fn quorum<S: Stage>(stage: &S, number: usize) -> Option<bool> {
    Some(state(stage, number).await?["quorum"] == true)
}

/// The number of online members that a node sees, excluding itself.
pub(crate) async fn members<S: Stage>(stage: &S, number: usize) -> Option<usize> {
    let state = state(stage, number).await?;
    let nodes = state["nodes"].as_object()?;
    Some(nodes.values().filter(|node| node["status"] == "Online").count())
}

async fn state<S: Stage>(stage: &S, number: usize) -> Option<serde_json::Value> {
    let target = format!("/api/v1/cluster/cluster-node-{}", number + 1);
    let answer = get(stage, "cluster-node", stage.places().nodes[number], &target).await?;
    (answer.status == 200).then(|| answer.json()["data"].clone())
}
