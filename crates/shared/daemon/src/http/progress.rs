//! Progress tracking for connection timeouts. The accept loop checks the progress periodically and closes
//! connections that have timed out. So requests, reads and writes need no timers, and only update a few
//! counters.
//!
//! hyper reveals when a request head begins and ends: it sets its timer when it starts waiting for a head, and
//! calls the service when the head is complete. The socket reports the bytes sent, and the
//! HTTP/2 service reports its streams.
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Read, ReadBufCursor, Sleep, Timer, Write};
use hyper_util::rt::TokioTimer;
use tokio::sync::Notify;

/// The progress of one connection.
#[derive(Debug, Default)]
pub(super) struct Progress {
    waiting: AtomicBool,
    begun: AtomicBool,
    /// Sequence number of the head, to tell apart two heads in the same stage.
    head: AtomicU32,
    /// Whether the send buffer of the socket is full.
    full: AtomicBool,
    /// Bytes written to the socket.
    sent: AtomicU64,
    unframed: AtomicBool,
    http2: AtomicBool,
    /// Number of HTTP/2 requests that are being served.
    open: AtomicU32,
    /// Number of those whose response waits for the client to open its flow-control window.
    held: AtomicU32,
    /// Number of response pieces that were sent after waiting for the window.
    moved: AtomicU32,
    shutdown: Notify,
}

/// How much of its next head a connection has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeadStage {
    /// A request is being served.
    Serving,
    /// Nothing of the next head has been received.
    Idle,
    /// A part of the head has been received.
    Head,
}

impl Progress {
    /// The number of the current head, and its stage.
    pub(super) fn stage(&self) -> (u32, HeadStage) {
        let waiting = self.waiting.load(Relaxed) && self.open.load(Relaxed) == 0;
        let stage = match (waiting, self.begun.load(Relaxed)) {
            (false, _) => HeadStage::Serving,
            (true, false) => HeadStage::Idle,
            (true, true) => HeadStage::Head,
        };
        (self.head.load(Relaxed), stage)
    }

    /// `None` while no data is waiting for the client; otherwise a counter that changes whenever the client
    /// reads some.
    pub(super) fn unsent(&self) -> Option<u64> {
        let sent = self.sent.load(Relaxed);
        if self.full.load(Relaxed) {
            return Some(sent);
        }
        // An HTTP/2 client that has closed its window still reads pings. Those few bytes are not progress, but a KiB of
        // any data is.
        let moved = || u64::from(self.moved.load(Relaxed)) + (sent >> 10);
        (self.held.load(Relaxed) > 0).then(moved)
    }

    pub(super) fn is_http2(&self) -> bool {
        self.http2.load(Relaxed)
    }

    /// The first bytes of the next head have been received.
    pub(super) fn begin_head(&self) {
        self.begun.store(true, Relaxed);
    }

    /// The head is complete, and its request is being served.
    pub(super) fn end_head(&self) {
        self.waiting.store(false, Relaxed);
    }

    /// The connection uses HTTP/2, whose preface counts as the first head.
    pub(super) fn begin_http2(&self) {
        self.http2.store(true, Relaxed);
        self.wait();
        self.begun.store(true, Relaxed);
    }

    /// The client's HTTP/2 preface has been received.
    pub(super) fn end_preface(&self) {
        self.begun.store(false, Relaxed);
    }

    /// A response begins whose body only the end of the connection delimits.
    pub(super) fn begin_unframed(&self) {
        self.unframed.store(true, Relaxed);
    }

    pub(super) fn is_unframed(&self) -> bool {
        self.unframed.load(Relaxed)
    }

    /// Counts an HTTP/2 request as being served until the result is dropped.
    pub(super) fn open_stream(self: &Arc<Self>) -> OpenStream {
        self.head.fetch_add(1, Relaxed);
        self.open.fetch_add(1, Relaxed);
        OpenStream { progress: self.clone(), held: false }
    }

    /// Asks an HTTP/2 connection to accept no more requests and to close.
    pub(super) fn request_shutdown(&self) {
        self.shutdown.notify_one();
    }

    /// Resolves when a shutdown has been requested.
    pub(super) async fn shutdown_requested(&self) {
        self.shutdown.notified().await;
    }

    /// Stores the result of a write to the socket.
    pub(super) fn note_write(&self, written: &Poll<std::io::Result<usize>>) {
        match written {
            // Only the connection's task writes this, so no atomic add is needed.
            Poll::Ready(Ok(bytes)) => {
                self.sent.store(self.sent.load(Relaxed).wrapping_add(*bytes as u64), Relaxed);
                self.full.store(false, Relaxed);
            }
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.full.store(true, Relaxed),
        }
    }

    /// The connection waits for the next head.
    pub(super) fn wait(&self) {
        // A load and a store are enough, as above.
        self.head.store(self.head.load(Relaxed).wrapping_add(1), Relaxed);
        self.begun.store(false, Relaxed);
        self.waiting.store(true, Relaxed);
    }
}

/// An HTTP/2 request that is being served.
#[derive(Debug)]
pub(super) struct OpenStream {
    pub(super) progress: Arc<Progress>,
    held: bool,
}

impl OpenStream {
    /// Records that a piece of the response was handed over. It counts as blocked on the client until the
    /// next piece is asked for.
    pub(super) fn hand_over(&mut self) {
        self.held = true;
        self.progress.held.fetch_add(1, Relaxed);
    }

    /// The piece was sent: the client's flow-control window had space for it.
    pub(super) fn passed(&mut self) {
        if std::mem::take(&mut self.held) {
            self.progress.moved.fetch_add(1, Relaxed);
            self.progress.held.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.passed();
        self.progress.open.fetch_sub(1, Relaxed);
    }
}

/// The timer that hyper is given for HTTP/1.
#[derive(Debug)]
pub(super) struct HeadTimer {
    progress: Arc<Progress>,
    /// A fixed "now" for hyper, which only adds its timeout and passes the sum back to this timer.
    base: Instant,
}

impl HeadTimer {
    pub(super) fn new(progress: Arc<Progress>) -> Self {
        Self { progress, base: Instant::now() }
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        self.progress.wait();
        Box::pin(Wait)
    }

    fn sleep_until(&self, _: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(Duration::ZERO)
    }

    fn now(&self) -> Instant {
        self.base
    }

    fn reset(&self, _: &mut Pin<Box<dyn Sleep>>, _: Instant) {
        self.progress.wait();
    }
}

/// A sleep that never resolves, because the accept loop handles timeouts.
struct Wait;

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

/// The timer that hyper is given for HTTP/2, where it is used for pings. hyper first asks it for the time when it has
/// received the client's preface, and there is no other sign of that.
#[derive(Debug)]
pub(super) struct PrefaceTimer {
    progress: Arc<Progress>,
    inner: TokioTimer,
}

impl PrefaceTimer {
    pub(super) fn new(progress: Arc<Progress>) -> Self {
        Self { progress, inner: TokioTimer::new() }
    }
}

impl Timer for PrefaceTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.inner.sleep(duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.inner.sleep_until(deadline)
    }

    fn now(&self) -> Instant {
        self.progress.end_preface();
        self.inner.now()
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, new_deadline: Instant) {
        self.inner.reset(sleep, new_deadline);
    }
}

/// An HTTP/1 connection that reports received bytes to its [`Progress`].
#[derive(Debug)]
pub(super) struct Watched<I> {
    inner: I,
    progress: Arc<Progress>,
}

impl<I> Watched<I> {
    pub(super) const fn new(inner: I, progress: Arc<Progress>) -> Self {
        Self { inner, progress }
    }
}

impl<I: Read + Unpin> Read for Watched<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(context, buffer);
        if read.is_ready() {
            self.progress.begin_head();
        }
        read
    }
}

impl<I: Write + Unpin> Write for Watched<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }
}
