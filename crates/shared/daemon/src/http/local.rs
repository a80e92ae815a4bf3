//! Serves connections of the data path: HTTP/1 with our own engine, HTTP/2 with h2. The service gets the same type
//! of request from both.
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http1::server::Answer;
use http1::{AnswerHead, BadRequest, Fields, HeadLimits, Incoming, Service, Version, Watch};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::connection::{Peer, Shared, shake_hands};
use super::http2;
use super::progress::Progress;
use super::socket::Socket;
use crate::drain::Drain;
use crate::tls::Tls;

/// Serves a connection without TLS on this thread until it is closed. The future is small, since many are idle.
pub(super) fn serve_plain<S: Service>(
    stream: TcpStream,
    shared: &Shared,
    progress: Arc<Progress>,
    service: S,
) -> impl Future<Output = ()> + use<S> {
    serve_http1(Socket::new(stream, progress.clone()), shared, progress, service)
}

/// Like [`serve_plain`], for a listener with TLS.
pub(super) async fn serve_tls<S>(
    stream: TcpStream,
    peer: Peer,
    tls: Tls,
    shared: Shared,
    progress: Arc<Progress>,
    make: impl FnOnce(&Peer) -> S,
) where
    S: Service<Body: 'static> + 'static,
{
    if shared.accepts_plain && !begins_with_handshake(&stream, shared.limits.header_timeout).await {
        return serve_plain(stream, &shared, progress, make(&peer)).await;
    }

    // Boxed, because a connection would otherwise keep the memory of its handshake, and that of HTTP/2.
    let socket = Socket::new(stream, progress.clone());
    let serving: Pin<Box<dyn Future<Output = ()>>> =
        match Box::pin(shake_hands(socket, peer, tls.current(), &shared.limits)).await {
            Some((stream, peer, true)) => Box::pin(http2::serve(stream, make(&peer), &shared, progress)),
            Some((stream, peer, false)) => Box::pin(serve_http1(stream, &shared, progress, make(&peer))),
            None => return,
        };
    serving.await;
}

fn serve_http1<I: AsyncRead + AsyncWrite + Unpin + 'static, S: Service>(
    stream: I,
    shared: &Shared,
    progress: Arc<Progress>,
    service: S,
) -> impl Future<Output = ()> + use<I, S> {
    let limits = HeadLimits { bytes: shared.limits.max_head_bytes, fields: shared.limits.max_headers };
    http1::serve(stream, limits, Noted { progress, drain: shared.drain.clone() }, service)
}

async fn begins_with_handshake(stream: &TcpStream, patience: std::time::Duration) -> bool {
    /// The type of TLS's first record. No method of HTTP begins with this byte.
    const HANDSHAKE: u8 = 22;

    let mut first = [0];
    let peeked = tokio::time::timeout(patience, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first == [HANDSHAKE]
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

    fn ends_with_connection(&self) {
        self.progress.begin_unframed();
    }

    fn is_ending(&self) -> bool {
        self.drain.is_draining()
    }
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
