//! Streams the body of a client's request to a node.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use daemon::http::{BodyFault, Intake};
use http_body::{Body, Frame, SizeHint};
use http1::{BoxError, Incoming};

use super::headers::prepare_trailers;

/// The state of a streamed body.
#[derive(Default)]
pub struct RelayState {
    fault: RefCell<Option<BodyFault>>,
    waits_for_client: Cell<bool>,
    moved: Cell<Option<Instant>>,
}

impl RelayState {
    /// Why the body could not be streamed, if that was the client's fault.
    pub fn fault(&self) -> Option<BodyFault> {
        self.fault.borrow_mut().take()
    }

    /// Resolves when the node has made no progress for `timeout`. Waiting for the client does not count.
    pub async fn stalled(&self, timeout: Duration) {
        self.moved.set(Some(Instant::now()));
        loop {
            let since = self.moved.get().map_or(Duration::ZERO, |moved| moved.elapsed());
            if !self.waits_for_client.get() && since >= timeout {
                return;
            }
            let left = timeout.saturating_sub(since).max(Duration::from_millis(1));
            tokio::time::sleep(if self.waits_for_client.get() { timeout } else { left }).await;
        }
    }
}

/// A streamed body: the part that has been read already, then the rest, then its trailers.
pub struct RelayedBody {
    first: Bytes,
    rest: Intake<Incoming>,
    relay: Rc<RelayState>,
}

impl RelayedBody {
    /// Streams `first`, then `rest`.
    pub fn new(first: Bytes, rest: Intake<Incoming>) -> (Self, Rc<RelayState>) {
        let relay = Rc::new(RelayState::default());
        (Self { first, rest, relay: relay.clone() }, relay)
    }

    fn note(&self, fault: BodyFault) -> BoxError {
        self.relay.fault.replace(Some(fault.clone()));
        fault.into()
    }
}

impl Body for RelayedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if !self.first.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.first)))));
        }
        let polled = self.rest.poll_next(cx);
        self.relay.waits_for_client.set(polled.is_pending());
        self.relay.moved.set(Some(Instant::now()));
        polled.map(|part| match part {
            Some(part) => Some(part.map(Frame::data).map_err(|fault| self.note(fault))),
            None => {
                self.rest.take_trailers().map(|trailers| Ok(Frame::trailers(prepare_trailers(&trailers))))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && self.rest.is_at_end() && !self.rest.has_trailers()
    }

    fn size_hint(&self) -> SizeHint {
        // Only a chunked body can have trailers.
        match self.rest.left().filter(|_| !self.rest.has_trailers()) {
            Some(left) => SizeHint::with_exact(left + self.first.len() as u64),
            None => SizeHint::default(),
        }
    }
}
