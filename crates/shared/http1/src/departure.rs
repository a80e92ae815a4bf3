//! Decides whether a client that has closed its side of the connection has left, or still reads the response.
//!
//! TCP shows no difference until we write, and a response that pauses has nothing to write. But a client that
//! half-closes does so right after its request, so a later close means that it has left.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::head::AnswerHead;

/// A close up to this long after the response first paused may be a half-close.
const HALF_CLOSE_WINDOW: Duration = Duration::from_secs(1);
/// How long the response to a client that may have half-closed can pause.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);

/// Watches the client during the pauses of one response.
pub(crate) struct Departure<'a> {
    head: &'a AnswerHead,
    first_pause: Option<Instant>,
    /// Whether the client's side was open during this pause. Otherwise we do not know when it was closed.
    was_open: bool,
    timeout: Option<Pin<Box<Sleep>>>,
}

impl<'a> Departure<'a> {
    pub(crate) fn new(head: &'a AnswerHead) -> Self {
        Self { head, first_pause: None, was_open: false, timeout: None }
    }

    /// Called when the response has more to send.
    pub(crate) fn resume(&mut self) {
        (self.was_open, self.timeout) = (false, None);
    }

    /// Called while the response pauses. Resolves when the client counts as gone.
    pub(crate) fn poll_paused(&mut self, context: &mut Context<'_>, closed: bool) -> Poll<()> {
        let first_pause = *self.first_pause.get_or_insert_with(Instant::now);
        let was_open = std::mem::replace(&mut self.was_open, !closed);
        if !closed {
            return Poll::Pending;
        }
        // Readers of event streams do not half-close, and a pause of theirs may last for hours.
        let kind = self.head.fields.get("content-type");
        let is_event_stream = kind.is_some_and(|kind| kind.starts_with(b"text/event-stream"));
        if is_event_stream || was_open && first_pause.elapsed() > HALF_CLOSE_WINDOW {
            return Poll::Ready(());
        }
        self.timeout.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSED_TIMEOUT))).as_mut().poll(context)
    }
}
