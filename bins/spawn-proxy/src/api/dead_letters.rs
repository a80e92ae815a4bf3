//! Routes for dead letters: list, retry, drop.

use std::collections::BTreeSet;
use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;
use http::StatusCode;
use replication::{Command, Event};
use serde_json::{Value, json};
use update_log::{DeadLetter, RetryResult};

use super::complete::finish_detached;
use super::envelope::{Content, Reply, dropped, listed};
use super::fault::Fault;
use super::writes_json::DeadLetterView;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;

/// Lists all dead letters, or those of one node.
pub(super) async fn list(sequencer: &Sequencer, node: Option<&NodeId>) -> Result<Reply, Fault> {
    Ok(Reply::list(find_dead_letters(sequencer, node).await?.into_iter().map(DeadLetterView::from).collect()))
}

async fn find_dead_letters(sequencer: &Sequencer, node: Option<&NodeId>) -> Result<Vec<DeadLetter>, Fault> {
    sequencer.log.dead_letters(node).await.map_err(|error| Fault::log(&error))
}

/// Result of a request to retry dead letters.
struct RetrySummary {
    back: Vec<DeadLetter>,
    refused: Vec<(DeadLetter, Fault)>,
}

/// Puts dead letters of a node back into its queue. Must run while no delivery to the node is in flight,
/// because such a write could overtake them.
async fn requeue(
    sequencer: Arc<Sequencer>,
    node: NodeId,
    only: Option<Sequence>,
    reorder: bool,
) -> Result<RetrySummary, Fault> {
    let log = &sequencer.log;
    let mut done = RetrySummary { back: Vec::new(), refused: Vec::new() };
    let found = log.dead_letters(Some(&node)).await.map_err(|error| Fault::log(&error))?;
    for letter in found.into_iter().filter(|letter| only.is_none_or(|only| letter.sequence == only)) {
        if may_be_doubled_by_retry(&sequencer, &letter) {
            let fault = Fault::may_be_applied(letter.sequence);
            done.refused.push((letter, fault));
            continue;
        }

        match log.retry_dead_letter(&node, letter.sequence, reorder).await {
            Ok(RetryResult::Back) => done.back.push(letter),
            Ok(RetryResult::Unknown) => {}
            Ok(RetryResult::Overtaken(by)) => {
                let fault = Fault::overtaken(letter.sequence, by);
                done.refused.push((letter, fault));
            }
            Err(error) => {
                let fault = Fault::log(&error);
                done.refused.push((letter, fault));
            }
        }
    }
    if !done.back.is_empty() {
        sequencer.driver.send(Event::Operator(&node, Command::Resend(None)));
    }
    Ok(done)
}

/// Whether the node may have this write already, and would serve with a second copy. A node that is out of sync for its
/// server errors is compared again first.
fn may_be_doubled_by_retry(sequencer: &Sequencer, letter: &DeadLetter) -> bool {
    let is_out_of_sync = sequencer
        .shared
        .table
        .load()
        .get(&letter.node)
        .is_some_and(|entry| entry.node_state.role.is_out_of_sync());
    let may_be_applied = match letter.status {
        0 => true,
        503 => false,
        status => status >= 500 && !is_out_of_sync,
    };

    may_be_applied && !sequencer.shared.config.load().is_repeatable(&letter.method, &letter.target)
}

async fn retry_on(
    nodes: &Arc<Nodes>,
    node: &NodeId,
    only: Option<Sequence>,
    reorder: bool,
) -> Result<RetrySummary, Fault> {
    let work = requeue(nodes.sequencer.clone(), node.clone(), only, reorder);
    let (nodes, id) = (nodes.clone(), node.clone());
    let done = finish_detached(async move { nodes.run_while_idle(&id, work).await }).await?;
    done.map_err(|error| Fault::not_idle(error, node))?
}

/// Puts one dead letter back into the queue of its node.
///
/// # Errors
/// 404 if there is no such dead letter; 409 if the node may have it, a later write overtook it, or the node is not active.
pub(super) async fn retry(
    nodes: &Arc<Nodes>,
    node: NodeId,
    sequence: Sequence,
    reorder: bool,
) -> Result<Reply, Fault> {
    let known = find_dead_letters(&nodes.sequencer, Some(&node))
        .await?
        .iter()
        .any(|letter| letter.sequence == sequence);
    let missing = || Fault::no_such(format!("Write {sequence} is not a dead letter of {node}"));
    if !known {
        return Err(missing());
    }
    let RetrySummary { back, refused } = retry_on(nodes, &node, Some(sequence), reorder).await?;
    if let Some((_, fault)) = refused.into_iter().next() {
        return Err(fault);
    }
    if back.is_empty() {
        return Err(missing());
    }
    let views: Vec<DeadLetterView> = back.into_iter().map(DeadLetterView::from).collect();
    Ok(Reply::new(StatusCode::ACCEPTED, Content::Wrapped(listed(&views))))
}

/// Puts all dead letters, or those of one node, back into the queues: node by node, in log order.
pub(super) async fn retry_all(
    nodes: &Arc<Nodes>,
    node: Option<NodeId>,
    reorder: bool,
) -> Result<Reply, Fault> {
    let nodes = nodes.clone();
    finish_detached(async move { retry_each(&nodes, node, reorder).await }).await?
}

async fn retry_each(nodes: &Arc<Nodes>, node: Option<NodeId>, reorder: bool) -> Result<Reply, Fault> {
    let found = find_dead_letters(&nodes.sequencer, node.as_ref()).await?;
    let ids: BTreeSet<NodeId> = found.iter().map(|letter| letter.node.clone()).collect();
    let (mut back, mut refused) = (Vec::new(), Vec::new());
    for node in ids {
        match retry_on(nodes, &node, None, reorder).await {
            Ok(done) => {
                back.extend(done.back.into_iter().map(DeadLetterView::from));
                refused.extend(done.refused.iter().map(|(letter, fault)| refusal(letter, fault)));
            }
            Err(fault) => {
                let own = found.iter().filter(|letter| letter.node == node);
                refused.extend(own.map(|letter| refusal(letter, &fault)));
            }
        }
    }
    let mut data = listed(&back);
    if let Value::Object(map) = &mut data {
        // Keys are in alphabetical order.
        map.shift_insert(0, "refused".to_owned(), refused.into());
    }
    Ok(Reply::new(StatusCode::ACCEPTED, Content::Wrapped(data)))
}

fn refusal(letter: &DeadLetter, fault: &Fault) -> Value {
    let data = fault.data();
    json!({
        "node": letter.node.as_str(),
        "sequence": letter.sequence.0,
        "error": data["error"],
        "info": data["info"],
        "message": data["message"],
    })
}

/// Drops one dead letter.
///
/// # Errors
/// 404 if there is no such dead letter.
pub(super) async fn remove(
    sequencer: &Arc<Sequencer>,
    node: NodeId,
    sequence: Sequence,
) -> Result<Reply, Fault> {
    let gone = drop_one(sequencer, &node, sequence).await?;
    if !gone {
        return Err(Fault::no_such(format!("Write {sequence} is not a dead letter of {node}")));
    }
    Ok(Reply::new(StatusCode::OK, Content::Wrapped(dropped(1))))
}

async fn drop_one(sequencer: &Arc<Sequencer>, node: &NodeId, sequence: Sequence) -> Result<bool, Fault> {
    let (own, id) = (sequencer.clone(), node.clone());
    let work = async move { own.log.drop_dead_letter(&id, sequence).await };
    let gone = finish_detached(work).await?.map_err(|error| Fault::log(&error))?;
    if let Some(entry) = sequencer.shared.table.load().get(node) {
        entry.node_state.remove_missing(sequence.0);
    }
    Ok(gone)
}

/// Drops all dead letters, or those of one node.
pub(super) async fn remove_all(sequencer: &Arc<Sequencer>, node: Option<NodeId>) -> Result<Reply, Fault> {
    let sequencer = sequencer.clone();
    let work = async move {
        let mut count = 0;
        for letter in find_dead_letters(&sequencer, node.as_ref()).await? {
            count += u64::from(drop_one(&sequencer, &letter.node, letter.sequence).await?);
        }
        Ok::<_, Fault>(count)
    };
    let count = finish_detached(work).await??;
    Ok(Reply::new(StatusCode::OK, Content::Wrapped(dropped(count))))
}
