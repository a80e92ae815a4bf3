//! Builds the answers that come from the proxy itself.

use bytes::Bytes;
use daemon::http::BodyFault;
use http::StatusCode;
use http1::AnswerHead;

use super::body::ClientBody;
use crate::refusal::Refusal;

/// An answer to a client.
pub type Answer = http1::server::Answer<ClientBody>;

/// The answer that says why a request was refused.
pub fn refused(refusal: &Refusal) -> Answer {
    let mut answer = json_answer(refusal.status, &refusal.json());
    for (name, value) in refusal.headers() {
        answer.head.fields.push(name.as_str(), value);
    }
    answer
}

impl From<BodyFault> for Refusal {
    /// Closes the connection, because the rest of the body is not read.
    fn from(fault: BodyFault) -> Self {
        let message = match fault {
            BodyFault::TooLarge { .. } => "The body is too large",
            BodyFault::TooSlow { .. } => "The body came too slowly",
            BodyFault::EndedEarly(_) => "The request's body ended early",
            BodyFault::BufferFull { .. } => "Too many bodies are being received",
        };
        let retry_after = matches!(fault, BodyFault::BufferFull { .. }).then_some(1);
        Self { retry_after, ..Self::new(fault.status(), message, fault.to_string()) }.closing()
    }
}

/// A JSON answer.
pub fn json_answer(status: StatusCode, body: &serde_json::Value) -> Answer {
    let mut head = AnswerHead::new(status);
    head.fields.push("content-type", "application/json");
    Answer { head, body: ClientBody::Whole(Some(Bytes::from(body.to_string()))), upgrade: None }
}
