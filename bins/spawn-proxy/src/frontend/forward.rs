//! Passes a write to the leader. The write is kept until it has an answer, because the next leader may need it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use daemon::http::{BodyLimits, Intake, Reserved};
use http::{HeaderMap, StatusCode};
use http1::server::{Early, Request};
use http1::{AnswerHead, Incoming};
use tokio::time::{Instant, sleep};

use crate::config::ReloadableConfig;
use crate::leader_client::message::{Call, Extent, Message, Part, WriteCall};
use crate::leader_client::pipe_body::{PIECE, PipeBody};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::{LeaderClient, RETRY_DELAY};
use crate::refusal::Refusal;
use crate::response::body::ClientBody;
use crate::response::reply::Answer;
use crate::sequencer::writes::store::identify;
use crate::state::Shared;
use crate::upstream::scratch;

/// The size of a string in Redis.
const MAX_BODY: u64 = 512 << 20;
const NOT_TAKEN: &str = "The write was not stored, and no node got it";

/// Has the leader store and answer a write, whose headers are prepared for the nodes.
///
/// # Errors
/// If no leader stored it, or if that is not known.
pub(super) async fn write(
    shared: &Shared,
    peers: &LeaderClient,
    request: Request,
    certificate: &[u8],
) -> Result<Answer, Refusal> {
    let (config, Request { head, body, early }) = (shared.config.load_full(), request);
    let (id, own_key) = identify(&head.fields)?;
    let mut reserved = shared.buffer.reserve();
    let body = KeptBody::receive(shared, &config, body, &mut reserved).await?;
    let write = WriteCall {
        id: id.to_string(),
        since: None,
        method: head.method.to_string(),
        target: head.target.to_string(),
        certificate: if own_key { certificate.to_vec() } else { Vec::new() },
        body: body.extent(),
    };
    let data = if body.file.is_some() { Bytes::new() } else { body.memory.clone() };
    let mut call = Message { what: Call::Write(write), fields: head.fields, data };
    let (mut tail, patience, mut first_break) = (None, peers.patience(config.timeout), None);
    let why = loop {
        // From before the write is first sent, so that its sequence cannot be lower.
        let before = || _ = tail.get_or_insert_with(|| peers.view.load().tail);
        let pipe = match peers.call_after(before, &call, patience).await {
            Ok(pipe) => Arc::new(pipe),
            Err(why) if first_break.is_none() => return Err(Refusal::unavailable(NOT_TAKEN, why)),
            Err(why) => break why,
        };
        // The leader may answer before it has read the body.
        let answer = tokio::select! {
            answer = receive_answer(&pipe, &early) => answer,
            Err(error) = body.send_rest(&pipe) => break format!("cannot read the body from the data directory: {error}"),
        };
        if let Some(answer) = answer {
            return Ok(answer);
        }
        if first_break.get_or_insert_with(Instant::now).elapsed() > patience {
            break "no leader has responded".to_owned();
        }
        if let Call::Write(write) = &mut call.what {
            write.since = tail;
        }
        sleep(RETRY_DELAY).await;
    };
    let advice = match own_key {
        true => "Send it again with the same Idempotency-Key: it is applied only once",
        false => "It had no Idempotency-Key: a retry may apply it twice",
    };
    Err(Refusal::new(
        StatusCode::GATEWAY_TIMEOUT,
        "It is not known whether the write was stored",
        format!("{advice}. {why}"),
    ))
}

/// `None` if the pipe is closed first.
async fn receive_answer(pipe: &Arc<Pipe>, early: &Early) -> Option<Answer> {
    loop {
        let Message { what, fields, data } = Message::decode(pipe.receive().await?)?;
        let head =
            |status| Some(AnswerHead { fields, ..AnswerHead::new(StatusCode::from_u16(status).ok()?) });
        match what {
            Part::Interim(status) => early.send(&head(status)?),
            Part::Head { status, note, body } => {
                let body = match body.has_more {
                    true => ClientBody::Forwarded(Box::new(PipeBody::new(pipe.clone(), data, body))),
                    false => ClientBody::Whole(Some(data).filter(|data| !data.is_empty())),
                };
                return Some(Answer {
                    head: AnswerHead { reason: note.map(Into::into), ..head(status)? },
                    body,
                    upgrade: None,
                });
            }
            Part::Data | Part::End => return None,
        }
    }
}

/// A complete body: in `memory` if it is small, and otherwise in `file`.
struct KeptBody {
    memory: Bytes,
    file: Option<Arc<File>>,
    length: u64,
    trailers: Option<HeaderMap>,
}

impl KeptBody {
    async fn receive(
        shared: &Shared,
        config: &ReloadableConfig,
        body: Incoming,
        reserved: &mut Reserved,
    ) -> Result<Self, Refusal> {
        let limits = BodyLimits { max_bytes: config.max_body.min(MAX_BODY), ..config.body_limits() };
        let (mut intake, mut held) = (Intake::new(body, limits)?, BytesMut::new());
        let (mut file, mut length) = (None::<Arc<File>>, 0);
        loop {
            let part = intake.next().await?;
            if let Some(part) = &part {
                length += part.len() as u64;
                if length <= PIECE as u64 {
                    reserved.grow(part.len() as u64, config.max_buffer)?;
                }
                held.extend_from_slice(part);
            }
            if held.len() > PIECE || part.is_none() && file.is_some() {
                let (known, dir, bytes) = (file.take(), shared.data_dir.clone(), held.split());
                let write = move || {
                    let file = known.map_or_else(|| scratch::file(&dir).map(Arc::new), Ok)?;
                    file.write_all_at(&bytes, length - bytes.len() as u64).map(|()| file)
                };
                let refusal = |error| {
                    Refusal::unavailable(
                        NOT_TAKEN,
                        format!("cannot write the body to the data directory: {error}"),
                    )
                };
                file = Some(
                    threads::blocking(write).await.map_err(|error: io::Error| refusal(error).closing())?,
                );
            }
            if part.is_none() {
                return Ok(Self { memory: held.freeze(), file, length, trailers: intake.take_trailers() });
            }
        }
    }

    fn extent(&self) -> Extent {
        Extent {
            length: self.trailers.is_none().then_some(self.length),
            has_more: self.file.is_some() || self.trailers.is_some(),
        }
    }

    /// Sends what the call's first message lacks, unless the pipe is closed before.
    async fn send_rest(&self, pipe: &Pipe) -> io::Result<()> {
        for (file, offset) in self.file.iter().cycle().zip((0..self.length).step_by(PIECE)) {
            let (file, mut piece) = (
                file.clone(),
                vec![0; usize::try_from(self.length - offset).map_or(PIECE, |left| left.min(PIECE))],
            );
            let piece =
                threads::blocking(move || file.read_exact_at(&mut piece, offset).map(|()| piece)).await?;
            if pipe.send_data(piece.into()).await.is_none() {
                return Ok(());
            }
        }
        if self.extent().has_more {
            pipe.send_end(self.trailers.as_ref()).await;
        }
        Ok(())
    }
}
