//! Timers on the runtime's clock, which stops while the host is suspended.

use tokio::time::Instant;

/// Sleeps until `at`, or forever if it is `None`.
pub async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
