//! Serves one connection: TLS handshake, protocol, requests, shutdown.
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::rt::bounds::Http2ServerConnExec;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::limits::Limits;
use super::progress::{HeadTimer, PrefaceTimer, Progress, Watched};
use super::socket::Socket;
use super::socket_owner::ConnectionId;
use super::streams::{Answer, Answering, Streams};
use crate::drain::Drain;
use crate::tls::Tls;

/// Interval between pings to a silent HTTP/2 peer, and the timeout for its reply.
pub(super) const PING: Duration = Duration::from_secs(20);
/// hyper's own limit, up to which it parses header fields without allocating.
const PARSED_IN_PLACE: usize = 100;
/// Maximum concurrent HTTP/2 streams per connection. This is the lowest value that RFC 9113 recommends,
/// because each stream takes memory.
pub(super) const STREAMS: u32 = 100;
/// Send buffer per HTTP/2 stream: two frames, so that one is produced while the other is sent. That is at
/// most 3.2 MB per connection, held no longer than the send timeout.
pub(super) const SEND_BUFFER: usize = 32 * 1024;
/// Maximum number of HTTP/2 requests that a client has cancelled before they were served ("rapid reset"). One more ends
/// the connection. Honest clients cancel few.
pub(super) const MAX_CANCELLED_REQUESTS: usize = 20;
/// Maximum number of HTTP/2 requests of one connection that we have reset because of errors of the client. One more
/// ends the connection. Each costs us work, and the client nothing.
pub(super) const MAX_LOCAL_RESETS: usize = 128;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The client of a connection.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its address.
    pub addr: SocketAddr,
    /// The result of the TLS handshake; `None` without TLS.
    pub tls: Option<TlsPeer>,
    /// For [looking up its user](super::LocalUsers::check), if it is on this host.
    pub connection: ConnectionId,
}

impl Peer {
    /// The client of a connection that has just been accepted, before any handshake.
    pub(super) fn of(stream: &TcpStream, addr: SocketAddr) -> Self {
        Self { addr, tls: None, connection: ConnectionId::of(stream, addr) }
    }
}

/// Client details from the TLS handshake.
#[derive(Debug, Clone)]
pub struct TlsPeer {
    /// The certificate, verified against the client CA.
    pub certificate: Option<CertificateDer<'static>>,
    /// The server name that the client requested (SNI).
    pub server_name: Option<String>,
}

/// State that all connections of a server share.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) limits: Limits,
    pub(super) drain: Drain,
    pub(super) tls: Option<Tls>,
    /// Clients need not use that.
    pub(super) accepts_plain: bool,
}

/// Serves one connection until it is closed. An error ends only this connection.
pub(super) async fn serve<S, B, E>(
    stream: TcpStream,
    addr: SocketAddr,
    shared: Shared,
    progress: Arc<Progress>,
    make: impl FnOnce(&Peer) -> S,
    executor: E,
) where
    S: Service<Request<Incoming>, Response = Response<B>> + 'static,
    S::Error: Into<BoxError>,
    B: Body + 'static,
    B::Error: Into<BoxError>,
    E: Http2ServerConnExec<Answering<S::Future>, Answer<B>>,
{
    let peer = Peer::of(&stream, addr);
    let stream = Socket::new(stream, progress.clone());
    let Some(tls) = &shared.tls else {
        let service = make(&peer);
        let io = Watched::new(TokioIo::new(stream), progress.clone());
        return serve_http1(io, service, &shared, progress).await;
    };
    // Boxed, or plaintext connections would take as much memory as TLS connections.
    let served = async {
        let Some((stream, peer, http2)) = shake_hands(stream, peer, tls.current(), &shared.limits).await
        else {
            return;
        };
        let service = make(&peer);
        if http2 {
            serve_http2(TokioIo::new(stream), service, &shared, progress, executor).await;
        } else {
            let io = Watched::new(TokioIo::new(stream), progress.clone());
            serve_http1(io, service, &shared, progress).await;
        }
    };
    Box::pin(served).await;
}

/// Performs the TLS handshake. Returns the stream, the client, and whether it uses HTTP/2; `None` if the
/// handshake failed.
pub(super) async fn shake_hands(
    stream: Socket,
    peer: Peer,
    config: Arc<rustls::ServerConfig>,
    limits: &Limits,
) -> Option<(TlsStream<Socket>, Peer, bool)> {
    let acceptor = tokio_rustls::TlsAcceptor::from(config);
    let stream = match tokio::time::timeout(limits.header_timeout, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(peer = %peer.addr, "TLS handshake failed: {error}");
            return None;
        }
        Err(_) => return None,
    };
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates().and_then(|chain| chain.first()).cloned();
    let server_name = session.server_name().map(str::to_owned);
    let http2 = session.alpn_protocol() == Some(b"h2");
    let peer = Peer { tls: Some(TlsPeer { certificate, server_name }), ..peer };
    Some((stream, peer, http2))
}

async fn serve_http1<I, S, B>(io: I, service: S, shared: &Shared, progress: Arc<Progress>)
where
    I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>> + 'static,
    S::Error: Into<BoxError>,
    B: Body + 'static,
    B::Error: Into<BoxError>,
{
    let limits = &shared.limits;
    let mut builder = http1::Builder::new();
    if limits.max_headers != PARSED_IN_PLACE {
        builder.max_headers(limits.max_headers);
    }

    let timer = HeadTimer::new(progress.clone());
    let service = service_fn(move |request| {
        progress.end_head();
        service.call(request)
    });
    let connection = builder
        .timer(timer)
        .header_read_timeout(limits.header_timeout)
        .max_header_size(limits.max_head_bytes)
        .serve_connection(io, service)
        .with_upgrades();
    drive(connection, shared.drain.draining(), |connection| connection.graceful_shutdown()).await;
}

async fn serve_http2<I, S, B, E>(io: I, service: S, shared: &Shared, progress: Arc<Progress>, executor: E)
where
    I: hyper::rt::Read + hyper::rt::Write + Unpin + 'static,
    S: Service<Request<Incoming>, Response = Response<B>> + 'static,
    S::Error: Into<BoxError>,
    B: Body + 'static,
    B::Error: Into<BoxError>,
    E: Http2ServerConnExec<Answering<S::Future>, Answer<B>>,
{
    progress.begin_http2();
    let connection = http2::Builder::new(executor)
        .timer(PrefaceTimer::new(progress.clone()))
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING)
        .max_concurrent_streams(STREAMS)
        .max_send_buf_size(SEND_BUFFER)
        .max_pending_accept_reset_streams(MAX_CANCELLED_REQUESTS)
        .max_local_error_reset_streams(MAX_LOCAL_RESETS)
        .max_header_list_size(u32::try_from(shared.limits.max_head_bytes).unwrap_or(u32::MAX))
        .serve_connection(io, Streams::new(service, progress.clone()));
    drive(connection, shutdown_requested(shared, &progress), |connection| connection.graceful_shutdown())
        .await;
}

/// Resolves when an HTTP/2 connection should take no more requests.
pub(super) async fn shutdown_requested(shared: &Shared, progress: &Progress) {
    tokio::select! {
        () = shared.drain.draining() => {}
        () = progress.shutdown_requested() => {}
    }
}

/// Drives a connection to completion, and shuts it down gracefully when `shutdown_requested` resolves. For
/// HTTP/1, where only the drain requests that, the check costs one atomic load per wake-up.
async fn drive<C, T, X>(
    connection: C,
    shutdown_requested: impl Future<Output = ()>,
    shut_down: impl Fn(Pin<&mut C>),
) where
    C: Future<Output = Result<T, X>>,
    X: std::fmt::Display,
{
    let mut connection = pin!(connection);
    let mut shutdown_requested = pin!(shutdown_requested);
    let mut shutting_down = false;
    let ended = poll_fn(|context| {
        if !shutting_down && shutdown_requested.as_mut().poll(context).is_ready() {
            shutting_down = true;
            shut_down(connection.as_mut());
        }
        match connection.as_mut().poll(context) {
            Poll::Ready(ended) => Poll::Ready(ended),
            Poll::Pending => Poll::Pending,
        }
    });
    if let Err(error) = ended.await {
        // Peers that vanish or send garbage are routine.
        tracing::debug!("connection ended: {error}");
    }
}
