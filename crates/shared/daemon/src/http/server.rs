//! The accept loop of a listener.
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::Backoff;
use futures_util::FutureExt;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::TokioExecutor;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::AbortHandle;

use super::bind::Listener;
use super::connection::{self, Peer, Shared};
use super::limits::Limits;
use super::local;
use super::progress::Progress;
use super::watch::Watch;
use crate::drain::{Drain, Guard};
use crate::tls::Tls;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A listener that is ready to serve.
#[derive(Debug)]
pub struct Server {
    listener: Listener,
    shared: Shared,
}

impl Server {
    /// A server for this listener, with these limits, until `drain` begins.
    pub fn new(listener: Listener, limits: Limits, drain: Drain) -> Self {
        Self { listener, shared: Shared { limits, drain, tls: None, accepts_plain: false } }
    }

    /// Uses TLS if there is a configuration for it.
    #[must_use]
    pub fn with_tls(mut self, tls: Option<Tls>) -> Self {
        self.shared.tls = tls;
        self
    }

    /// Lets [`Self::serve_local`] serve plain HTTP beside TLS. [`Peer::tls`] tells the two apart.
    #[must_use]
    pub fn accepting_plain(mut self) -> Self {
        self.shared.accepts_plain = true;
        self
    }

    /// Serves connections on any tokio runtime, each with its own service from `make`. Returns when the drain
    /// has begun and the last connection has closed, or when the drain has expired.
    ///
    /// An upgraded connection is no longer counted: hold a [`Drain::guard`] while it is open.
    pub async fn serve<S, B>(self, make: impl Fn(&Peer) -> S + Clone + Send + 'static) -> io::Result<()>
    where
        S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send + 'static,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        let spawn = move |accepted: Accepted| {
            let make = make.clone();
            let Accepted { stream, addr, shared, progress, counted } = accepted;
            let serving = connection::serve(stream, addr, shared, progress, make, TokioExecutor::new());
            tokio::spawn(serve_while_counted(counted, serving)).abort_handle()
        };
        self.accept(spawn).await
    }

    /// Like [`Server::serve`], for services that stay on this thread and get requests exactly as received.
    /// Must run in a [`tokio::task::LocalSet`] or a local runtime.
    pub async fn serve_local<S>(self, make: impl Fn(&Peer) -> S + Clone + 'static) -> io::Result<()>
    where
        S: http1::Service<Body: 'static> + 'static,
    {
        let spawn = move |accepted: Accepted| {
            let Accepted { stream, addr, shared, progress, counted } = accepted;
            let peer = Peer::of(&stream, addr);

            let Some(tls) = shared.tls.clone() else {
                let serving = local::serve_plain(stream, &shared, progress, make(&peer));
                return tokio::task::spawn_local(serve_while_counted(counted, serving)).abort_handle();
            };
            let serving = local::serve_tls(stream, peer, tls, shared, progress, make.clone());
            tokio::task::spawn_local(serve_while_counted(counted, serving)).abort_handle()
        };
        self.accept(spawn).await
    }

    async fn accept(self, mut spawn: impl FnMut(Accepted) -> AbortHandle) -> io::Result<()> {
        let Self { listener, shared } = self;
        let listener = TcpListener::from_std(listener.socket)?;
        let mut watch = Watch::new(&shared.limits);
        let mut errors = AcceptErrors::none();
        let mut draining = std::pin::pin!(shared.drain.draining());
        // An accepted connection that waits for a permit. A listener takes a permit only once it has a
        // connection. Otherwise idle listeners that share a limit would hoard the last permits.
        let mut waiting: Option<(TcpStream, SocketAddr)> = None;
        let mut begin = |watch: &mut Watch, stream, addr, permit| {
            let progress = Arc::new(Progress::default());
            let counted = ConnectionPermit { _permit: permit, _guard: shared.drain.guard() };
            let task =
                spawn(Accepted { stream, addr, shared: shared.clone(), progress: progress.clone(), counted });
            watch.add(task, progress);
        };
        loop {
            let places = shared.limits.connections.clone();
            tokio::select! {
                biased;
                () = &mut draining => break,
                () = watch.tick() => watch.sweep(false),
                permit = places.acquire_owned(), if waiting.is_some() => {
                    // The semaphore is never closed.
                    if let (Ok(permit), Some((stream, addr))) = (permit, waiting.take()) {
                        begin(&mut watch, stream, addr, permit);
                    }
                }
                accepted = listener.accept(), if waiting.is_none() => match accepted {
                    Ok((stream, addr)) => {
                        errors = AcceptErrors::none();
                        match shared.limits.connections.clone().try_acquire_owned() {
                            Ok(permit) => begin(&mut watch, stream, addr, permit),
                            Err(_) => waiting = Some((stream, addr)),
                        }
                    }
                    Err(error) => errors.pause_after(&error, &shared.drain).await,
                },
            }
        }
        // Serve the backlog: its connections would be reset when the socket closes.
        let mut next = waiting.map(Ok);
        while let Some(Ok((stream, addr))) = next {
            let Ok(permit) = shared.limits.connections.clone().try_acquire_owned() else { break };
            begin(&mut watch, stream, addr, permit);
            next = at_once(listener.accept()).await;
        }
        drop(listener);
        watch.finish(&shared.drain).await;
        Ok(())
    }
}

/// Polls a future once; `None` if it is not ready.
async fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = std::future::ready(()) => None,
    }
}

/// Counts a connection against the limit, and as in flight for the drain.
struct ConnectionPermit {
    _permit: OwnedSemaphorePermit,
    _guard: Guard,
}

/// An `async fn` would take twice the memory of `serving`.
fn serve_while_counted(
    counted: ConnectionPermit,
    serving: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    serving.map(move |()| drop(counted))
}

struct Accepted {
    stream: TcpStream,
    addr: SocketAddr,
    shared: Shared,
    progress: Arc<Progress>,
    counted: ConnectionPermit,
}

/// Backs off after accept errors such as EMFILE, which would otherwise cause a busy loop.
struct AcceptErrors {
    backoff: Backoff,
    is_logged: bool,
}

impl AcceptErrors {
    const fn none() -> Self {
        Self { backoff: Backoff::new(Duration::from_millis(10), Duration::from_secs(1)), is_logged: false }
    }

    async fn pause_after(&mut self, error: &io::Error, drain: &Drain) {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
        // The client disconnected before the connection was accepted.
        if matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted) {
            return;
        }
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::error!("cannot accept connections: {error}");
        }
        tokio::select! {
            () = tokio::time::sleep(self.backoff.next(1.0)) => {}
            () = drain.draining() => {}
        }
    }
}
