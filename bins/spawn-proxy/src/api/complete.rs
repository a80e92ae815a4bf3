//! Runs API changes to completion even if the client disconnects.

use std::future::Future;

use http::StatusCode;

use super::fault::Fault;

/// Runs a change in its own task, so that a client that disconnects cannot leave it half done.
pub(super) async fn finish_detached<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Fault> {
    tokio::spawn(work).await.map_err(|error| {
        Fault::new(StatusCode::INTERNAL_SERVER_ERROR, "The change was not made", error.to_string())
    })
}
