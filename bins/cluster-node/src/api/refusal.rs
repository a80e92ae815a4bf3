//! Maps the cluster's errors to HTTP refusals.

use cluster::{NodeError, SendError};
use daemon::http::Refusal;
use http::StatusCode;

/// A message or call was not sent.
pub fn not_sent(error: SendError) -> Refusal {
    let sentence = error.to_string();
    match error {
        SendError::Full(_) | SendError::Gone(_) | SendError::Closed => Refusal::unavailable(sentence),
        SendError::Unknown(_) => Refusal::not_found(sentence),
        SendError::TooLarge { .. } => Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, sentence),
        SendError::ContentType => Refusal::bad(sentence),
    }
}

/// A peer was not added, changed or removed.
pub fn not_changed(error: NodeError) -> Refusal {
    let sentence = error.to_string();
    match error {
        NodeError::Unknown(_) => Refusal::not_found(sentence),
        NodeError::Own(_) => Refusal::new(StatusCode::CONFLICT, sentence),
        _ => Refusal::bad(sentence),
    }
}
