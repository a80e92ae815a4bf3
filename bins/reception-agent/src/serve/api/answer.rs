//! Responses: JSON, or a stream of events.

use std::convert::Infallible;

use bytes::Bytes;
use daemon::http::{Refusal, uncached};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{Either, Full, StreamBody};
use serde_json::{Value, json};

/// A response body: complete, or a stream of events that are produced as the connection accepts them.
pub type Content = Either<Full<Bytes>, StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// 200 with JSON.
pub fn ok(value: &Value) -> Response<Content> {
    answer(StatusCode::OK, value)
}

/// Any status with JSON.
pub fn answer(status: StatusCode, value: &Value) -> Response<Content> {
    let mut response = text(Bytes::from(format!("{value}\n")));
    *response.status_mut() = status;
    response
}

/// 200 with a line of JSON.
pub fn text(line: Bytes) -> Response<Content> {
    uncached("application/json", Either::Left(Full::new(line)))
}

/// 204.
pub fn done() -> Response<Content> {
    let mut response = Response::new(Either::Left(Full::default()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// 200 with server-sent events.
pub fn events(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response<Content> {
    let frames = pieces.map(|piece| Ok(Frame::data(piece)));
    uncached("text/event-stream", Either::Right(StreamBody::new(frames.boxed())))
}

/// `{"error":"..."}`.
pub fn refused(refusal: &Refusal) -> Response<Content> {
    let mut response = ok(&json!({ "error": refusal.sentence }));
    refusal.apply(&mut response);
    response
}
