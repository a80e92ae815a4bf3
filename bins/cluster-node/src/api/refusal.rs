//! Maps the cluster's errors to HTTP refusals.

use cluster::{NodeError, SendError};
use daemon::http::Refusal;
use http::StatusCode;

use crate::runtime_config::NotChanged;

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

/// The peers or the settings were not changed.
pub fn not_changed(why: NotChanged) -> Refusal {
    match why {
        NotChanged::Settings(problems) => Refusal::bad(problems),
        NotChanged::Node(error @ NodeError::Unknown(_)) => Refusal::not_found(error.to_string()),
        NotChanged::Node(error @ NodeError::Own(_)) => Refusal::new(StatusCode::CONFLICT, error.to_string()),
        NotChanged::Node(error) => Refusal::bad(error.to_string()),
        NotChanged::Unsaved(why) => Refusal::unavailable(format!(
            "nothing was changed, because a restart would forget it ({why}): give this node a --data-dir that it can \
             write to, or change its configuration and reload it"
        )),
    }
}
