//! Futures that run to completion even when they are dropped.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A future that continues in its own task when it is dropped, because a write must be stored even if its
/// client has disconnected. It must be polled within a local task set.
pub(super) struct RunToCompletion<F: Future + 'static>(Option<Pin<Box<F>>>);

impl<F: Future + 'static> RunToCompletion<F> {
    /// Lets `work` finish even if its caller is dropped.
    pub(super) fn new(work: F) -> Self {
        Self(Some(Box::pin(work)))
    }
}

impl<F: Future + 'static> Future for RunToCompletion<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Some(work) = &mut self.0 else { return Poll::Pending };
        let output = ready!(work.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<F: Future + 'static> Drop for RunToCompletion<F> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take() {
            tokio::task::spawn_local(async move { drop(work.await) });
        }
    }
}
