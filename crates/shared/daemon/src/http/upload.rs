//! The body of an HTTP/2 request on the data path.
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http1::{BoxError, Fields};

/// How long the rest of a body is read and discarded after the service has responded without reading it. Some
/// clients lose the response if the stream is reset immediately.
const DISCARD: Duration = Duration::from_secs(5);

/// A request body that opens the client's window as it is read.
pub(super) struct Upload {
    /// `None` only while it is dropped.
    stream: Option<RecvStream>,
    /// What remains of the declared length. h2 fails the stream if the body has another one.
    left: Option<u64>,
    /// Where to send `100 Continue` at the first read, if the client waits for that.
    expects: Weak<RefCell<SendResponse<Bytes>>>,
    /// Set whenever data arrives.
    active: Rc<Cell<bool>>,
}

impl Upload {
    pub(super) fn new(
        stream: RecvStream,
        fields: &Fields,
        respond: &Rc<RefCell<SendResponse<Bytes>>>,
        active: &Rc<Cell<bool>>,
    ) -> Self {
        let left = fields.text("content-length").and_then(|length| length.parse().ok());
        let expects = fields.get("expect").is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue"));
        let expects = if expects { Rc::downgrade(respond) } else { Weak::new() };
        Self { stream: Some(stream), left, expects, active: active.clone() }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Some(respond) = std::mem::take(&mut this.expects).upgrade() {
            let mut interim = Response::new(());
            *interim.status_mut() = StatusCode::CONTINUE;
            // If the stream is gone, the read below says so.
            let _ = respond.borrow_mut().send_informational(interim);
        }
        let Some(stream) = &mut this.stream else { return Poll::Ready(None) };
        let Some(data) = ready!(stream.poll_data(context)?) else {
            return Poll::Ready(ready!(stream.poll_trailers(context)?).map(Frame::trailers).map(Ok));
        };
        this.active.set(true);
        this.left = this.left.map(|left| left.saturating_sub(data.len() as u64));
        stream.flow_control().release_capacity(data.len())?;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().is_none_or(RecvStream::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut stream) = self.stream.take().filter(|stream| !stream.is_end_stream()) {
            tokio::task::spawn_local(async move {
                let rest = async {
                    while let Some(Ok(data)) = stream.data().await {
                        let _ = stream.flow_control().release_capacity(data.len());
                    }
                };
                // Create the timer inside the task: at thread exit, bodies are dropped outside the runtime,
                // where creating a timer panics.
                tokio::time::timeout(DISCARD, rest).await
            });
        }
    }
}
