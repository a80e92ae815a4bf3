//! At the leader: takes the writes that proxies forward, as if their clients were its own.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use common::queue::Sequence;
use http_body::Body;
use http_body_util::BodyExt;
use http1::server::{Early, Request};
use http1::{AnswerHead, Fields, Incoming, RequestHead, Version};
use tokio::time::sleep;

use super::store::{Forwarded, store};
use crate::leader_client::RETRY_DELAY;
use crate::leader_client::message::{Extent, Message, Part, WriteCall};
use crate::leader_client::pipe_body::{PIECE, PipeBody};
use crate::leader_client::pipes::Pipe;
use crate::response::body::ClientBody;
use crate::response::reply::{self, Answer};
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;

/// Maximum number of repeated calls that are remembered.
const MAX_REMEMBERED: usize = 64 * 1024;

/// Keeps two calls for one write from both storing it: the first may still be at work, or even come later.
///
/// It has the ids that are being stored (`true`), and those of repeated calls that have ended.
#[derive(Debug, Default)]
pub struct Storing(Mutex<HashMap<String, bool>>);

impl Storing {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the turn of a call; false if it is a first call whose proxy has repeated it already.
    async fn begin(&self, id: &str, is_repeat: bool) -> bool {
        loop {
            let before = self.lock().get(id).copied();
            match before {
                Some(_) if !is_repeat => return false,
                _ if self.lock().insert(id.to_owned(), true) != Some(true) => return true,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    fn end(&self, id: &str, is_repeat: bool) {
        let mut ids = self.lock();
        if ids.len() > MAX_REMEMBERED {
            ids.retain(|_, is_storing| *is_storing);
        }
        if is_repeat {
            ids.insert(id.to_owned(), false)
        } else {
            ids.remove(id)
        };
    }
}

/// Stores a write and answers it. `None` if the call is dropped without an answer.
pub async fn serve(
    nodes: &Nodes,
    storing: &Storing,
    pipe: Pipe,
    write: WriteCall,
    fields: Fields,
    data: Bytes,
) -> Option<()> {
    let (pipe, sequencer) = (Arc::new(pipe), &nodes.sequencer);
    // The log itself recognizes a client's key.
    let (id, has_key, is_repeat) =
        (write.id, fields.has(crate::upstream::headers::IDEMPOTENCY_KEY), write.since.is_some());
    let head = RequestHead {
        method: write.method.parse().ok()?,
        target: write.target.into(),
        version: Version::Http11,
        fields,
    };
    let own = pipe.clone();
    let early = Early::to(move |AnswerHead { status, fields, .. }| {
        own.offer(
            &Message { what: Part::Interim(status.as_u16()), fields: fields.clone(), data: Bytes::new() }
                .encode(),
        );
    });
    let body = Incoming::Other(Box::pin(PipeBody::new(pipe.clone(), data, write.body)));
    let forwarded =
        (!has_key).then(|| Forwarded { id: id.as_str().into(), since: write.since.map(Sequence) });
    (has_key || storing.begin(&id, is_repeat).await).then_some(())?;
    let stored = store(nodes, Request { head, body, early }, &write.certificate, forwarded).await;
    if !has_key {
        storing.end(&id, is_repeat);
    }
    let answer = match stored {
        Ok(stored) => stored.answer(sequencer, &tracing::Span::none()).await,
        Err(refusal) => {
            sequencer.shared.metrics.refused.inc();
            reply::refused(&refusal)
        }
    };
    send(sequencer, &pipe, answer).await
}

/// Head and end each leave only when Redis has what they reveal.
async fn send(sequencer: &Sequencer, pipe: &Pipe, Answer { head, mut body, .. }: Answer) -> Option<()> {
    let length = body.size_hint().exact();
    let data = match &mut body {
        ClientBody::Whole(whole) => whole.take_if(|whole| whole.len() <= PIECE).unwrap_or_default(),
        _ => Bytes::new(),
    };
    let extent = Extent { length, has_more: !body.is_end_stream() };
    let what = Part::Head { status: head.status.as_u16(), note: head.reason.map(Into::into), body: extent };
    sequencer.commit().await;
    pipe.send(&Message { what, fields: head.fields, data }.encode()).await?;
    let (mut left, mut trailers) = (length, None);
    while let Some(frame) = body.frame().await {
        match frame.ok()?.into_data() {
            Ok(data) => {
                // With a declared length, the client takes the last byte for the end.
                left = left.map(|left| left.saturating_sub(data.len() as u64));
                if left == Some(0) {
                    sequencer.commit().await;
                }
                pipe.send_data(data).await?;
            }
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }
    if extent.has_more {
        sequencer.commit().await;
        pipe.send_end(trailers.as_ref()).await?;
    }
    Some(())
}
