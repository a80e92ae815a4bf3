//! Receives a node's answer to a write. An answer that does not arrive at once is streamed to the client.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt;
use http1::chunks::Piece;
use http1::{Fields, framing};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use update_log::{ResponseBody, WriteResponse};

use crate::upstream::headers::{self, SPAWN_NODE, SPAWN_REASON, SPAWN_TRAILER};
use crate::upstream::pool::{NodeAnswer, NodeBody};
use crate::upstream::trailers;

/// Answers up to this size are kept in the log. After this much of a larger one, the delivery counts as
/// finished.
const MAX_BUFFERED_ANSWER: usize = 64 * 1024;
/// Overhead in bytes charged for each part, so that many small parts reach the limit, too.
const PART: usize = 64;
/// Parts that are read ahead of the client once the delivery has finished.
const AHEAD: usize = 16;

type Part = io::Result<Piece>;

/// An answer whose head has been received.
pub(super) struct AnswerReceiver {
    status: StatusCode,
    headers: Fields,
    body: NodeBody,
    held: BytesMut,
    /// The channel to the client, once the answer is being streamed.
    relay: Option<mpsc::Sender<Part>>,
}

/// The result of reading from the body.
enum BodyEvent {
    Data(Bytes),
    /// The body has ended, with these trailers.
    End(Option<HeaderMap>),
    Broken(io::Error),
}

impl AnswerReceiver {
    pub(super) fn new(answer: NodeAnswer, node: &HeaderValue) -> Self {
        let NodeAnswer { mut head, body } = answer;
        headers::prepare_answer(&mut head.fields);
        head.fields.remove(SPAWN_TRAILER);
        head.fields.remove(SPAWN_REASON);
        if let Some(reason) = &head.reason {
            head.fields.push(SPAWN_REASON, &**reason);
        }
        head.fields.set(SPAWN_NODE, node);
        let (status, headers) = (head.status, head.fields);
        Self { status, headers, body, held: BytesMut::new(), relay: None }
    }

    /// Resolves when the delivery has finished: with the complete answer, after 64 KiB of it, or after
    /// `longest`.
    ///
    /// If the answer does not arrive at once, `begin` gets it as a stream for the client. It returns false if
    /// no client is waiting. The returned answer is complete, or a stream that only its first reader gets.
    pub(super) async fn delivered(
        mut self,
        longest: Duration,
        begin: impl Fn(WriteResponse) -> bool,
    ) -> WriteResponse {
        let done_by = Instant::now() + longest;
        let (mut size, mut offered) = (0, false);
        loop {
            let next = match next(&mut self.body).now_or_never() {
                Some(next) => next,
                None => {
                    if !std::mem::replace(&mut offered, true) {
                        let answer = self.relayed();
                        self.relay = self.relay.take().filter(|_| begin(answer));
                    }
                    match timeout_at(done_by, next(&mut self.body)).await {
                        Ok(next) => next,
                        Err(_) => return self.relay_rest(longest),
                    }
                }
            };
            match next {
                BodyEvent::Data(part) => {
                    size += part.len() + PART;
                    self.held.extend_from_slice(&part);
                    if let Some(relay) = &self.relay {
                        // The channel has capacity for all parts of this size; an error means that the client
                        // has gone.
                        let _ = relay.try_send(Ok(Piece::Data(part)));
                    }
                    if size > MAX_BUFFERED_ANSWER {
                        return self.relay_rest(longest);
                    }
                }
                BodyEvent::End(trailers) => return self.whole(trailers),
                BodyEvent::Broken(error) => {
                    if let Some(relay) = &self.relay {
                        let _ = relay.try_send(Err(error));
                    }
                    // A client that has received nothing yet gets no body: only the status is known.
                    return self.answer(ResponseBody::Streamed(Mutex::new(None)));
                }
            }
        }
    }

    fn whole(self, trailers: Option<HeaderMap>) -> WriteResponse {
        let Self { status, mut headers, held, relay, .. } = self;
        headers.remove(framing::LENGTH);
        if let Some(trailers) = trailers {
            trailers::store(&trailers, &mut headers);
            if let Some(relay) = relay {
                let _ = relay.try_send(Ok(Piece::Trailers(trailers)));
            }
        }
        WriteResponse { status, headers, body: ResponseBody::Whole(held.freeze()) }
    }

    /// The answer as a stream that begins with the parts received so far.
    fn relayed(&mut self) -> WriteResponse {
        let (sender, parts) = mpsc::channel(MAX_BUFFERED_ANSWER / PART + 2);
        if !self.held.is_empty() {
            let _ = sender.try_send(Ok(Piece::Data(Bytes::copy_from_slice(&self.held))));
        }
        self.relay = Some(sender);
        self.answer(ResponseBody::Streamed(Mutex::new(Some(parts))))
    }

    /// The answer for the log: without a body if the client is getting it, else with one that can still be
    /// read.
    fn answer_for_log(&mut self) -> WriteResponse {
        if self.relay.is_some() {
            self.answer(ResponseBody::Streamed(Mutex::new(None)))
        } else {
            self.relayed()
        }
    }

    fn answer(&self, body: ResponseBody) -> WriteResponse {
        WriteResponse { status: self.status, headers: self.headers.clone(), body }
    }

    /// The delivery has finished, but the answer has not: streams the rest as fast as the client reads.
    fn relay_rest(mut self, silence: Duration) -> WriteResponse {
        let answer = self.answer_for_log();
        let (relay, mut body) = (self.relay, self.body);
        tokio::task::spawn_local(async move {
            let Some(relay) = relay else { return };
            let behind = relay.max_capacity() - AHEAD + 1;
            loop {
                let part = match timeout(silence, next(&mut body)).await {
                    Ok(BodyEvent::Data(part)) => Ok(Piece::Data(part)),
                    Ok(BodyEvent::End(Some(trailers))) => Ok(Piece::Trailers(trailers)),
                    Ok(BodyEvent::End(None)) => return,
                    Ok(BodyEvent::Broken(error)) => Err(error),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                };
                let ended = part.is_err();
                // The client has gone: close the connection. The node has still accepted the write.
                let Ok(mut permits) = relay.reserve_many(behind).await else { return };
                if let Some(permit) = permits.next() {
                    permit.send(part);
                }
                if ended {
                    return;
                }
            }
        });
        answer
    }
}

async fn next(body: &mut NodeBody) -> BodyEvent {
    match body.frame().await.map(|frame| frame.map(Frame::into_data)) {
        None => BodyEvent::End(None),
        Some(Ok(Ok(part))) => BodyEvent::Data(part),
        Some(Ok(Err(last))) => BodyEvent::End(last.into_trailers().ok()),
        Some(Err(error)) => BodyEvent::Broken(io::Error::other(error)),
    }
}
