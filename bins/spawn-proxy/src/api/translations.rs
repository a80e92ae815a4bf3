//! Exports a node's table of values, as one JSON object a line. It may have millions, so it is never held whole.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use common::node::NodeId;
use futures_util::stream;
use http::StatusCode;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::Serialize;
use translate::Pair;

use super::envelope::{Content, Reply};
use super::fault::Fault;
use crate::sequencer::nodes::Nodes;
use crate::upstream::state::NodeState;

/// The table is locked for so many pairs at a time.
const BATCH: usize = 512;

#[derive(Serialize)]
struct PairView<'a> {
    kind: &'static str,
    public: Cow<'a, str>,
    own: Cow<'a, str>,
}

pub(super) async fn export(nodes: &Nodes, id: NodeId) -> Result<Reply, Fault> {
    let entry = nodes.shared.table.load().get(&id).cloned();
    let node_state = match entry {
        Some(entry) if entry.node.active => entry.node_state,
        None if !nodes.sequencer.log.knows(&id) => return Err(Fault::no_record()),
        _ => load_absent(nodes, id).await,
    };

    let frames = batches(node_state).map(|pairs| Ok(Frame::data(lines(&pairs))));
    Ok(Reply::new(StatusCode::OK, Content::Lines(StreamBody::new(stream::iter(frames)).boxed_unsync())))
}

/// Only the log has the table of an absent node.
async fn load_absent(nodes: &Nodes, id: NodeId) -> Arc<NodeState> {
    let log = nodes.sequencer.log.clone();
    threads::blocking(move || {
        let node_state = NodeState::new(id, Instant::now());
        node_state.dictionary.load(&log.notes(&node_state.id));
        Arc::new(node_state)
    })
    .await
}

fn batches(node_state: Arc<NodeState>) -> impl Iterator<Item = Vec<Pair>> {
    // Their number is bounded, and their order changes.
    let others: Vec<_> = node_state.dictionary.table().cookies_and_validators().cloned().collect();
    let (mut others, mut next) = (others.into_iter(), 0);
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        for (number, pair) in node_state.dictionary.table().ids_from(next).take(BATCH) {
            next = number + 1;
            batch.push(pair);
        }
        batch.extend(others.by_ref().take(BATCH - batch.len()));
        (!batch.is_empty()).then_some(batch)
    })
}

fn lines(pairs: &[Pair]) -> Bytes {
    let mut text = Vec::new();
    for Pair { kind, public, own, .. } in pairs {
        let [public, own] = [public, own].map(|value| String::from_utf8_lossy(value));
        // Strings always serialize.
        let _ = serde_json::to_writer(&mut text, &PairView { kind: kind.as_str(), public, own });
        text.push(b'\n');
    }
    text.into()
}
