//! Wraps a service for HTTP/2: counts open streams, splits responses into pieces, and omits the body for
//! HEAD. HTTP/1 needs no such wrapper.
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::Service;
use pin_project_lite::pin_project;

use super::progress::{OpenStream, Progress};

/// Bytes of a response that are sent at a time: the largest frame that every client accepts. The rest
/// stays here until the client's window opens, and not in an unbounded queue.
const PIECE: usize = 16 * 1024;

/// The service of an HTTP/2 connection.
#[derive(Debug)]
pub(super) struct Streams<S> {
    service: S,
    progress: Arc<Progress>,
}

impl<S> Streams<S> {
    pub(super) const fn new(service: S, progress: Arc<Progress>) -> Self {
        Self { service, progress }
    }
}

impl<S, B> Service<Request<Incoming>> for Streams<S>
where
    S: Service<Request<Incoming>, Response = Response<B>>,
    B: Body,
{
    type Response = Response<Answer<B>>;
    type Error = S::Error;
    type Future = Answering<S::Future>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        name_host(&mut request);
        let head = request.method() == Method::HEAD;
        Answering::new(self.service.call(request), &self.progress, head)
    }
}

/// Copies the HTTP/2 `:authority` (RFC 9113, 8.3.1) to the `Host` header, where HTTP/1 has it.
fn name_host<B>(request: &mut Request<B>) {
    if request.headers().contains_key(HOST) {
        return;
    }
    let Some(authority) = request.uri().authority() else { return };
    let host = authority.as_str().rsplit('@').next().unwrap_or_default();
    if let Ok(host) = HeaderValue::from_str(host) {
        request.headers_mut().insert(HOST, host);
    }
}

pin_project! {
    /// The future of a response.
    pub(super) struct Answering<F> {
        #[pin]
        future: F,
        // Moves into the response body.
        stream: Option<OpenStream>,
        head: bool,
    }
}

impl<F> Answering<F> {
    /// Counts a request as open until its response has been sent. `head` says that the method is HEAD.
    pub(super) fn new(future: F, progress: &Arc<Progress>, head: bool) -> Self {
        Self { future, stream: Some(progress.open_stream()), head }
    }
}

impl<F, B, E> Future for Answering<F>
where
    F: Future<Output = Result<Response<B>, E>>,
    B: Body,
{
    type Output = Result<Response<Answer<B>>, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = ready!(this.future.poll(context))?;
        if *this.head {
            set_content_length(&mut response);
        }
        let (stream, head) = (this.stream.take(), *this.head);
        // A client without a certificate must reconnect. Other refusals with `close` only leave a body
        // unread, which affects this stream alone.
        if response.status() == StatusCode::FORBIDDEN
            && response.headers().get(CONNECTION).is_some_and(|value| value == "close")
            && let Some(stream) = &stream
        {
            stream.progress.request_shutdown();
        }
        Poll::Ready(Ok(response.map(|body| Answer { body, rest: Bytes::new(), stream, head })))
    }
}

/// For HEAD, sets the `Content-Length` of the omitted body, unless the service set it or there is no body.
fn set_content_length<B: Body>(response: &mut Response<B>) {
    let none = matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0 && !none) {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }
}

pin_project! {
    /// A response body that is handed over piece by piece.
    pub(super) struct Answer<B> {
        #[pin]
        body: B,
        rest: Bytes,
        stream: Option<OpenStream>,
        head: bool,
    }
}

impl<B: Body> Body for Answer<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.project();
        if *this.head {
            return Poll::Ready(None);
        }
        // We are polled again once the previous piece has fit into the client's window.
        if let Some(stream) = this.stream {
            stream.passed();
        }
        if this.rest.is_empty() {
            let Some(frame) = ready!(this.body.poll_frame(context)?) else { return Poll::Ready(None) };
            match frame.map_data(|mut data| data.copy_to_bytes(data.remaining())).into_data() {
                Ok(data) => *this.rest = data,
                Err(other) => return Poll::Ready(Some(Ok(other))),
            }
        }
        let piece = this.rest.split_to(this.rest.len().min(PIECE));
        if let Some(stream) = this.stream.as_mut().filter(|_| !piece.is_empty()) {
            stream.hand_over();
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.head || (self.rest.is_empty() && self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let (rest, inner) = (self.rest.len() as u64, self.body.size_hint());
        let mut hint = SizeHint::new();
        hint.set_lower(inner.lower() + rest);
        if let Some(upper) = inner.upper() {
            hint.set_upper(upper + rest);
        }
        hint
    }
}
