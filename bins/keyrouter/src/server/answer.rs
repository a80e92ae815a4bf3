//! HTTP responses: newline-terminated JSON, buffered or streamed.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use daemon::http::Refusal;
use http::Response;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use serde_json::json;

use super::batch::BatchBody;
use crate::services::Service;

/// Header with a fingerprint of the service's nodes; it changes when they change.
pub const GENERATION: HeaderName = HeaderName::from_static("keyrouter-generation");
/// Request header with the key, byte for byte: proxies cannot percent-encode.
pub const KEY: HeaderName = HeaderName::from_static("keyrouter-key");
const NODE: HeaderName = HeaderName::from_static("keyrouter-node");
const NEXT_NODE: HeaderName = HeaderName::from_static("keyrouter-next-node");
const SHARD: HeaderName = HeaderName::from_static("keyrouter-shard");
/// The response headers that a browser's script may read.
pub const EXPOSED: &str = "Allow, Keyrouter-Generation, Keyrouter-Node, Keyrouter-Next-Node, Keyrouter-Shard";
/// Longer values get no header: nginx and others refuse a response with a head of more than 4 KiB.
const LONGEST_VALUE: usize = 1024;

/// Names the first two of `nodes`, and the owner's shard, in headers, for proxies that do not read the body.
pub fn name_nodes(service: &Service, nodes: &[u32], headers: &mut HeaderMap) {
    let mut put = |header: HeaderName, text: &str| {
        // The file allows any text, a header does not.
        if text.len() <= LONGEST_VALUE
            && let Ok(value) = HeaderValue::from_str(text)
        {
            headers.insert(header, value);
        }
    };
    let mut names = nodes.iter().filter_map(|&index| service.rings.name(index));
    let Some(owner) = names.next() else { return };
    put(NODE, service.address(owner));
    if let Some(next) = names.next() {
        put(NEXT_NODE, service.address(next));
    }
    if service.spec.shards.contains(owner) {
        put(SHARD, owner);
    }
}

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
