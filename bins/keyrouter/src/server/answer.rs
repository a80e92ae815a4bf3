//! HTTP responses: newline-terminated JSON, buffered or streamed.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use daemon::http::Refusal;
use http::Response;
use http::header::{self, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use serde_json::json;

use super::batch::BatchBody;

/// Header with a fingerprint of the service's nodes; it changes when they change.
pub const GENERATION: HeaderName = HeaderName::from_static("keyrouter-generation");

/// A response body.
#[derive(Debug)]
pub enum AnswerBody {
    /// A fully buffered body; `None` if there is none.
    Whole(Option<Bytes>),
    /// A batch response that is too large to buffer, generated as the client reads it.
    Batch(Box<BatchBody>),
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Batch(body) => body.poll_chunk(cx).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_none(),
            Self::Batch(body) => body.is_done(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Batch(_) => SizeHint::default(),
        }
    }
}

impl From<BatchBody> for AnswerBody {
    fn from(mut body: BatchBody) -> Self {
        match body.take_whole() {
            Some(whole) => Self::Whole(Some(whole)),
            None => Self::Batch(Box::new(body)),
        }
    }
}

/// A JSON response with status 200.
pub fn json(body: AnswerBody) -> Response<AnswerBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The JSON error response for a rejected request.
pub fn refused(refusal: &Refusal) -> Response<AnswerBody> {
    let mut body = json!({ "error": refusal.sentence }).to_string();
    body.push('\n');
    let mut response = json(AnswerBody::Whole(Some(body.into())));
    refusal.apply(&mut response);
    response
}
