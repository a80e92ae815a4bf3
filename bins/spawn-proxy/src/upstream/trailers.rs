//! Trailers of writes and of their answers.
//!
//! The log stores heads and bodies. So each trailer is stored in the head, as a field
//! `Spawn-Trailer: NAME: VALUE`, and is moved back after the body when the message is sent.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use http1::Fields;

use super::headers::SPAWN_TRAILER;

/// Adds trailers to a head that is to be stored.
pub fn store(trailers: &HeaderMap, head: &mut Fields) {
    for (name, value) in trailers {
        head.push(SPAWN_TRAILER, [name.as_ref(), &b": "[..], value.as_bytes()].concat());
    }
}

/// Takes the trailers out of a stored head; `None` if it has none.
pub fn take(head: &mut Fields) -> Option<HeaderMap> {
    let mut trailers = Fields::default();
    for line in head.all(SPAWN_TRAILER) {
        if let Some(end) = line.iter().position(|byte| *byte == b':') {
            trailers.take(&line[..end], line[end + 1..].trim_ascii());
        }
    }
    head.remove(SPAWN_TRAILER);
    (!trailers.is_empty()).then(|| trailers.to_map())
}

/// A body followed by trailers. It declares no length, so that it is sent chunked.
pub struct WithTrailers<B> {
    body: B,
    trailers: Option<HeaderMap>,
}

impl<B> WithTrailers<B> {
    /// Sends `body`, then `trailers`.
    pub fn new(body: B, trailers: HeaderMap) -> Box<Self> {
        Box::new(Self { body, trailers: Some(trailers) })
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for WithTrailers<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.or_else(|| self.trailers.take().map(Frame::trailers).map(Ok)))
    }
}
