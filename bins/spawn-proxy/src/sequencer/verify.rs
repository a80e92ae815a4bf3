//! Sends one read to all nodes for an operator, and compares the answers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use futures_util::future::join_all;
use http::{HeaderMap, Uri};
use http1::Fields;
use rand::RngExt;
use tokio::sync::oneshot;
use translate::Direction;

use crate::sequencer::Sequencer;
use crate::state::Shared;
use crate::state::comparisons::Summary;
use crate::state::worker::{Spawner, Worker};
use crate::upstream::pool::NodeRequest;
use crate::upstream::state::NodeState;
use crate::upstream::translation::Translation;
use crate::verify::answer::summarize;
use crate::verify::{LONGEST, QuietPoint};

/// Attempts to find a moment without writes before giving up.
const TRIES: usize = 5;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The answers of the nodes to a read.
#[derive(Debug)]
pub struct ComparisonTable {
    /// One for each active node.
    pub rows: Vec<ComparisonRow>,
    /// Whether all answers that can be compared are equal; `None` if there are fewer than two.
    pub equal: Option<bool>,
}

/// The answer of one node.
#[derive(Debug)]
pub struct ComparisonRow {
    /// The node.
    pub node: NodeId,
    /// The answer, or why there is none.
    pub answer: Result<Summary, String>,
    /// Whether a write was pending for the node or came meanwhile, so that its answer may legitimately
    /// differ.
    pub behind: bool,
}

/// Sends a read of `target` to all active nodes. `None` if too many comparisons are running.
pub async fn ask_all(
    sequencer: Arc<Sequencer>,
    spawner: &Spawner,
    target: Uri,
    headers: HeaderMap,
) -> Option<ComparisonTable> {
    let permit = sequencer.shared.comparisons.begin()?;
    let (sender, table) = oneshot::channel();
    let thread = rand::rng().random_range(0..spawner.count().max(1));
    spawner.run_on(thread, move |worker| {
        tokio::task::spawn_local(async move {
            let table = ask_until_finished(&worker, &sequencer, &target, &headers).await;
            drop(permit);
            // There is no receiver if the operator has disconnected.
            let _ = sender.send(table);
        });
    });
    table.await.ok()
}

async fn ask_until_finished(
    worker: &Rc<Worker>,
    sequencer: &Sequencer,
    target: &Uri,
    headers: &HeaderMap,
) -> ComparisonTable {
    let mut rows = ask(worker, sequencer, target, headers).await;
    for _ in 1..TRIES {
        if !rows.iter().any(|row| row.behind && row.answer.is_ok()) {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        rows = ask(worker, sequencer, target, headers).await;
    }
    let equal = verdict(&rows);
    let Shared { comparisons, metrics, .. } = &*worker.shared;
    let path = target.to_string();
    if equal.is_some() {
        metrics.reads_verified.inc();
    }
    if equal == Some(false) {
        metrics.read_divergences.inc();
        let compared = rows.iter().filter(|row| !row.behind);
        let answers = compared.filter_map(|row| Some((row.node.clone(), row.answer.clone().ok()?)));
        comparisons.add("GET", &path, answers.collect());
    } else if equal == Some(true) && rows.iter().all(|row| !row.behind && row.answer.is_ok()) {
        comparisons.remove("GET", &path);
    }
    ComparisonTable { rows, equal }
}

async fn ask(
    worker: &Rc<Worker>,
    sequencer: &Sequencer,
    target: &Uri,
    headers: &HeaderMap,
) -> Vec<ComparisonRow> {
    let table = worker.shared.table.load_full();
    let nodes: Vec<&Arc<NodeState>> =
        table.entries().iter().filter(|entry| entry.node.active).map(|entry| &entry.node_state).collect();
    let quiet_point = |node_state: &NodeState| {
        QuietPoint::of(sequencer.tail(), |node| sequencer.log.queue(node), [node_state])
    };
    let rest = || nodes.iter().map(|node_state| quiet_point(node_state)).collect::<Vec<_>>();
    let before = rest();
    let answers = join_all(nodes.iter().map(|node_state| ask_one(worker, node_state, target, headers))).await;
    let moments = before.into_iter().zip(rest());
    let rows = nodes.iter().zip(answers).zip(moments);
    rows.map(|((node_state, answer), (before, after))| {
        let behind = before.is_none() || before != after;
        ComparisonRow { node: node_state.id.clone(), answer, behind }
    })
    .collect()
}

async fn ask_one(
    worker: &Worker,
    node_state: &Arc<NodeState>,
    target: &Uri,
    headers: &HeaderMap,
) -> Result<Summary, String> {
    let config = worker.shared.config.load_full();
    let mut fields = Fields::from(headers);
    if !fields.has("host") {
        fields.push("host", config.health.host.as_ref().unwrap_or(&node_state.header));
    }
    let mut request = NodeRequest::get(target.to_string(), fields);
    let translation = node_state
        .dictionary
        .is_in_use()
        .then(|| Translation::new(node_state, &config.translate, &request.method, &request.target));
    translation.iter().for_each(|translation| translation.request(&mut request));
    let answer = async {
        let answer = worker.pool.exchange(node_state, request, config.timeout).await;
        let mut answer = answer.map_err(|error| error.to_string())?;
        let translator = translation.and_then(|translation| {
            answer.head.fields = translation.fields(Direction::ToClient, &answer.head.fields);
            translation.translator(Direction::ToClient, &answer.head.fields)
        });
        let read = summarize(answer, translator, &config.verify.headers).await;
        read.map_err(|error| format!("{} sent an incomplete response: {error}", node_state.id))
    };
    let late = |_| Err(format!("{} sent no complete response within {LONGEST:?}", node_state.id));
    tokio::time::timeout(LONGEST, answer).await.unwrap_or_else(late)
}

fn verdict(rows: &[ComparisonRow]) -> Option<bool> {
    let compared: Vec<&Summary> =
        rows.iter().filter(|row| !row.behind).filter_map(|row| row.answer.as_ref().ok()).collect();
    (compared.len() > 1).then(|| compared.windows(2).all(|pair| pair[0] == pair[1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_of_nodes_that_are_not_behind_are_compared() {
        let row = |status: u16, behind| ComparisonRow {
            node: "h:1".parse().unwrap(),
            answer: match status {
                0 => Err("refused".to_owned()),
                _ => Ok(Summary { status, bytes: 0, sha256: String::new(), headers: Vec::new() }),
            },
            behind,
        };
        let verdict = |rows: &[(u16, bool)]| {
            verdict(&rows.iter().map(|&(status, behind)| row(status, behind)).collect::<Vec<_>>())
        };
        assert_eq!(verdict(&[(200, false), (200, false), (404, true), (0, false)]), Some(true));
        assert_eq!(verdict(&[(200, false), (404, false)]), Some(false));
        assert_eq!(verdict(&[(200, false), (404, true), (0, false)]), None);
        assert_eq!(verdict(&[]), None);
    }
}
