//! Serves connections of the data path: HTTP/1 with our own engine, HTTP/2 with hyper. The service gets the same type
//! of request from both.
use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use http1::head::RequestHead;
use http1::server::{Answer, Early};
use http1::{AnswerHead, BadRequest, Fields, HeadLimits, Incoming, Service, Version, Watch};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::connection::{Peer, Shared, serve_http2, shake_hands};
use super::progress::Progress;
use super::socket::Socket;
use crate::drain::Drain;

/// Serves one connection on this thread until it is closed.
pub(super) async fn serve<S>(
    stream: TcpStream,
    addr: SocketAddr,
    shared: Shared,
    progress: Arc<Progress>,
    make: impl FnOnce(&Peer) -> S,
) where
    S: Service<Body: 'static> + 'static,
{
    let stream = Socket::new(stream, progress.clone());
    let limits = HeadLimits { bytes: shared.limits.max_head_bytes, fields: shared.limits.max_headers };
    let noted = Noted { progress: progress.clone(), drain: shared.drain.clone() };
    let Some(tls) = &shared.tls else {
        return http1::serve(stream, limits, noted, make(&Peer { addr, tls: None })).await;
    };
    let served = async {
        let Some((stream, peer, http2)) = shake_hands(stream, addr, tls.current(), &shared.limits).await
        else {
            return;
        };
        if !http2 {
            return http1::serve(stream, limits, noted, make(&peer)).await;
        }
        let service = Rc::new(make(&peer));
        let service = service_fn(move |request| {
            let service = service.clone();
            async move { Ok::<_, Infallible>(to_http2(service.answer(of_http2(request)).await)) }
        });
        serve_http2(TokioIo::new(stream), service, &shared, progress, LocalExecutor).await;
    };
    // Boxed, or plaintext connections would take as much memory as TLS connections.
    Box::pin(served).await;
}

/// Reports the stage of a connection to the [`Progress`] that the accept loop checks.
struct Noted {
    progress: Arc<Progress>,
    drain: Drain,
}

impl Watch for Noted {
    fn waits(&self) {
        self.progress.wait();
    }

    fn begins(&self) {
        self.progress.begin_head();
    }

    fn answers(&self) {
        self.progress.end_head();
    }

    fn is_ending(&self) -> bool {
        self.drain.is_draining()
    }
}

fn of_http2(request: Request<hyper::body::Incoming>) -> http1::server::Request {
    let (parts, body) = request.into_parts();
    let mut fields = Fields::from(&parts.headers);
    if let Some(authority) = parts.uri.authority() {
        fields.set("host", authority.as_str().rsplit('@').next().unwrap_or_default());
    }
    let target = match parts.uri.path_and_query() {
        Some(target) => target.as_str(),
        // The target of CONNECT is only a host.
        None => parts.uri.authority().map_or("/", |authority| authority.as_str()),
    };
    let head = RequestHead { method: parts.method, target: target.into(), version: Version::Http2, fields };
    let empty = http_body::Body::is_end_stream(&body);
    let body = if empty { Incoming::None } else { Incoming::Other(Box::pin(Upload(Some(body)))) };
    http1::server::Request { head, body, early: Early::NONE }
}

/// How long the rest of a body is read and discarded after the service has responded without reading it. Some
/// clients lose the response if the stream is reset immediately.
const DISCARD: Duration = Duration::from_secs(5);

/// The body of an HTTP/2 request.
struct Upload(Option<hyper::body::Incoming>);

impl http_body::Body for Upload {
    type Data = Bytes;
    type Error = http1::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http1::BoxError>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        Pin::new(body).poll_frame(context).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), http_body::Body::size_hint)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut body) = self.0.take().filter(|body| !http_body::Body::is_end_stream(body)) {
            tokio::task::spawn_local(async move {
                // Create the timer inside the task: at thread exit, bodies are dropped outside the runtime,
                // where creating a timer panics.
                let rest = async { while let Some(Ok(_)) = body.frame().await {} };
                tokio::time::timeout(DISCARD, rest).await
            });
        }
    }
}

fn to_http2<B: http_body::Body>(answer: Answer<B>) -> Response<B> {
    let mut response = Response::new(answer.body);
    *response.status_mut() = answer.head.status;
    // hyper removes the fields that are only for HTTP/1.
    *response.headers_mut() = answer.head.fields.to_map();
    response
}

/// Adapts a handler that uses the types of the `http` crate, which do not preserve every byte that the client
/// sent.
pub struct Exchanges<F, B> {
    answer: F,
    refuse: fn(BadRequest) -> Response<B>,
}

impl<F, B> Exchanges<F, B> {
    /// Answers valid requests with `answer`, and invalid ones with `refuse`.
    pub const fn new(answer: F, refuse: fn(BadRequest) -> Response<B>) -> Self {
        Self { answer, refuse }
    }
}

impl<F, A, B> Service for Exchanges<F, B>
where
    F: Fn(Request<Incoming>) -> A,
    A: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes, Error: Into<http1::BoxError>>,
{
    type Body = B;

    async fn answer(&self, request: http1::server::Request) -> Answer<B> {
        let http1::server::Request { head, body, .. } = request;
        if head.version == Version::Http11 && head.fields.all("host").count() != 1 {
            return of_http((self.refuse)(BadRequest::Host));
        }
        let mut converted = Request::new(body);
        *converted.method_mut() = head.method;
        *converted.headers_mut() = head.fields.to_map();
        let Some(uri) = uri(&head.target) else { return of_http((self.refuse)(BadRequest::Target)) };
        *converted.uri_mut() = uri;
        of_http((self.answer)(converted).await)
    }

    fn refuse(&self, why: BadRequest) -> Option<Answer<B>> {
        Some(of_http((self.refuse)(why)))
    }
}

/// Parses a request target. Characters that the `http` crate rejects, but browsers and tools do send, are
/// percent-encoded.
fn uri(target: &str) -> Option<Uri> {
    // `Uri` drops everything from a `#` on, which may be part of a key.
    let parsed = if target.contains('#') { None } else { target.parse().ok() };
    parsed.or_else(|| {
        let mut encoded = String::with_capacity(target.len() + 16);
        for byte in target.bytes() {
            match byte {
                b'"' | b'#' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | 0x80.. => {
                    encoded.push_str(&format!("%{byte:02X}"));
                }
                _ => encoded.push(char::from(byte)),
            }
        }
        encoded.parse().ok()
    })
}

fn of_http<B>(response: Response<B>) -> Answer<B> {
    let (parts, body) = response.into_parts();
    let mut head = AnswerHead::new(parts.status);
    head.fields = Fields::from(&parts.headers);
    Answer { head, body, upgrade: None }
}

/// Runs the tasks of HTTP/2 streams on this thread.
#[derive(Debug, Clone, Copy)]
struct LocalExecutor;

impl<F> hyper::rt::Executor<F> for LocalExecutor
where
    F: Future<Output = ()> + 'static,
{
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}
