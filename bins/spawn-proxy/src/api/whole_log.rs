//! Routes that act on the log as a whole: a pause, and a snapshot.

use std::sync::Arc;

use http::StatusCode;
use serde_json::json;

use super::complete::finish_detached;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;

/// Responds once the change is durable. After a pause has begun, the log gets no further write.
pub(super) async fn pause(nodes: &Arc<Nodes>, is_paused: bool) -> Result<Reply, Fault> {
    let own = nodes.clone();
    let stored = finish_detached(async move { own.set_paused(is_paused).await }).await?;
    stored.map_err(|error| {
        Fault::new(StatusCode::SERVICE_UNAVAILABLE, "The change cannot be stored", error.to_string())
    })?;

    Ok(Reply::new(StatusCode::OK, Content::Wrapped(json!({ "paused": is_paused }))))
}

pub(super) async fn snapshot(sequencer: &Sequencer) -> Result<Reply, Fault> {
    let failed = |error: std::io::Error| {
        Fault::new(StatusCode::CONFLICT, "The log has no snapshot", error.to_string())
    };
    let folder = sequencer.log.snapshot().await.map_err(failed)?;

    Ok(Reply::new(StatusCode::OK, Content::Wrapped(json!({ "folder": folder }))))
}
