//! Exports a node's table of values, as one JSON object a line. It may have millions, so the text is never held whole.

use std::borrow::Cow;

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

/// The number of pairs in one frame.
const BATCH: usize = 512;

#[derive(Serialize)]
struct PairView<'a> {
    kind: &'static str,
    public: Cow<'a, str>,
    own: Cow<'a, str>,
}

pub(super) async fn export(nodes: &Nodes, id: NodeId) -> Result<Reply, Fault> {
    let entry = nodes.shared.table.load().get(&id).cloned();
    let log = nodes.sequencer.log.clone();
    if entry.is_none() && !log.knows(&id) {
        return Err(Fault::no_record());
    }

    let mut pairs = threads::blocking(move || log.pairs(&id)).await.into_each();
    let frames = std::iter::from_fn(move || {
        let text = lines(pairs.by_ref().take(BATCH));
        (!text.is_empty()).then(|| Ok(Frame::data(text)))
    });
    Ok(Reply::new(StatusCode::OK, Content::Lines(StreamBody::new(stream::iter(frames)).boxed_unsync())))
}

fn lines(pairs: impl Iterator<Item = Pair>) -> Bytes {
    let mut text = Vec::new();
    for Pair { kind, public, own, .. } in pairs {
        let [public, own] = [&public, &own].map(|value| String::from_utf8_lossy(value));
        // Strings always serialize.
        let _ = serde_json::to_writer(&mut text, &PairView { kind: kind.as_str(), public, own });
        text.push(b'\n');
    }
    text.into()
}
