//! API responses: JSON in the envelope, or an event stream.

use bytes::Bytes;
use daemon::http::{EventBody, Refusal, uncached};
use http::Response;
use http_body_util::{Either, Full};
use serde_json::{Value, json};
use tokio::sync::mpsc;

/// The body of a response.
pub type Content = Either<Full<Bytes>, EventBody>;

/// 200 with data.
pub fn ok(data: &Value) -> Response<Content> {
    envelope(true, "", data)
}

/// 200 with an event stream.
pub fn events(events: mpsc::Receiver<Bytes>) -> Response<Content> {
    uncached("text/event-stream", Either::Right(EventBody(events)))
}

/// An error response, with the refusal's status and message.
pub fn refused(refusal: &Refusal) -> Response<Content> {
    let mut response = envelope(false, &refusal.sentence, &Value::Null);
    refusal.apply(&mut response);
    response
}

fn envelope(success: bool, error: &str, data: &Value) -> Response<Content> {
    let text = format!("{}\n", json!({ "success": success, "error": error, "data": data }));
    uncached("application/json", Either::Left(Full::from(text)))
}
