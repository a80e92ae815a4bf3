//! Passes an authorized request of the API to the leader.

use http::{StatusCode, header, request};
use http_body_util::BodyExt;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::call::Call;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::nodes_json::NodeView;
use super::queues::{in_order, last_known_queues};
use super::status;
use crate::leader_client::message::{self, Message};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::{Leader, LeaderClient, RETRY_DELAY};
use crate::refusal::Refusal;
use crate::state::Shared;
use crate::upstream::headers::SPAWN_STALE;

/// Has the leader execute a call. Without one, the status and the lists of nodes and queues come from the last view.
///
/// # Errors
/// 503 if no leader answers.
pub(super) async fn ask_leader(
    shared: &Shared,
    peers: &LeaderClient,
    call: &Call,
    head: &request::Parts,
    body: &[u8],
) -> Result<Reply, Fault> {
    let what =
        message::Call::Api { method: head.method.to_string(), target: head.uri.to_string(), masked: false };
    let (message, begun) = (Message::new(what, body.to_vec()), Instant::now());
    let patience = peers.patience(shared.config.load().timeout);
    let unavailable = |message, info| Fault::Refused(Refusal::unavailable(message, info));
    loop {
        let is_missing = matches!(*peers.leader.borrow(), Leader::Missing { .. });
        if is_missing && let Some(reply) = last_known(shared, peers, call).await {
            return Ok(reply.with(header::HeaderName::from_static(SPAWN_STALE), "true"));
        }
        let pipe = peers
            .call(&message, patience)
            .await
            .map_err(|why| unavailable("The update log cannot be written now", why))?;
        if let Some(reply) = receive(pipe, call).await {
            if call.changes() {
                // So that this proxy's next request sees the change.
                peers.catch_up().await;
            }
            return Ok(reply);
        }
        if call.changes() || begun.elapsed() > patience {
            let info = "The request may or may not have taken effect: check, and repeat it if needed";
            return Err(unavailable("The leader did not respond", info.to_owned()));
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn last_known(shared: &Shared, peers: &LeaderClient, call: &Call) -> Option<Reply> {
    let table = shared.table.load_full();
    match call {
        Call::Status => Some(status::without_leader(shared, peers).await),
        _ if table.entries().is_empty() => None,
        Call::Queues => Some(Reply::list(last_known_queues(shared, &peers.view.load()))),
        Call::Nodes(selector) => {
            let chosen = in_order(shared, &table).into_iter().filter(|entry| selector.takes(&entry.node.id));
            let unlisted =
                table.unlisted().filter(|node| selector.takes(&node.id)).map(NodeView::of_unlisted);
            Some(Reply::list(chosen.map(NodeView::of_entry).chain(unlisted).collect()))
        }
        _ => None,
    }
}

async fn receive(pipe: Pipe, call: &Call) -> Option<Reply> {
    let (status, kind, body) = pipe.begun_answer().await?;
    if status == StatusCode::OK && matches!(call, Call::Translations(_)) {
        return Some(Reply::new(StatusCode::OK, Content::Lines(body.boxed_unsync())));
    }
    let data = body.collect().await.ok()?.to_bytes();
    let json = || serde_json::from_slice::<Value>(&data).ok();
    let content = match kind?.as_str() {
        "wrapped" => Content::Wrapped(json()?),
        "bare" => Content::Bare(json()?),
        _ => Content::Text(String::from_utf8(data.to_vec()).ok()?),
    };
    Some(Reply::new(StatusCode::from_u16(status).ok()?, content))
}
