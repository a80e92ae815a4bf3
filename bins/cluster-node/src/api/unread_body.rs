//! Discards the rest of a refused request.

use std::time::Duration;

use http::header::EXPECT;
use http::request::Parts;
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

/// Timeout for the whole body; `PAUSE` is the timeout between chunks.
const LONGEST: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// Reads and discards the rest of a body. Returns whether it reached the end. Many clients read the response
/// only after sending everything, and would otherwise see a broken connection.
pub async fn discard(head: &Parts, body: &mut Incoming) -> bool {
    // A client that sent `Expect` waits for the response before it sends the body.
    if body.is_end_stream() || head.headers.contains_key(EXPECT) {
        return body.is_end_stream();
    }
    let all = async {
        while let Ok(frame) = timeout(PAUSE, body.frame()).await {
            match frame {
                None => return true,
                Some(Ok(_)) => {}
                Some(Err(_)) => return false,
            }
        }
        false
    };
    timeout(LONGEST, all).await.unwrap_or(false)
}
