//! The wrapper's own responses.

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, Full};
use http1::AnswerHead;

use super::AnyBody;

pub(super) type Answer = http1::Answer<AnyBody>;

pub(super) fn with_text(status: StatusCode, text: String) -> Answer {
    let mut head = AnswerHead::new(status);
    head.fields.push("content-type", "text/plain; charset=utf-8");
    Answer { head, body: whole(text.into()), upgrade: None }
}

pub(super) fn whole(body: Bytes) -> AnyBody {
    Box::pin(Full::new(body).map_err(|never| match never {}))
}
