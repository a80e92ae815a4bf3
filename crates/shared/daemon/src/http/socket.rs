//! The socket of a connection, below TLS. It reports the bytes sent.
use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::progress::Progress;

/// A TCP stream that reports to the connection's progress how much the kernel accepts. This cannot be observed above
/// TLS, where a flush lasts until a whole record has been sent.
#[derive(Debug)]
pub(super) struct Socket {
    inner: TcpStream,
    progress: Arc<Progress>,
    /// Whether closing the socket would reset the connection.
    resets: bool,
}

impl Socket {
    pub(super) const fn new(inner: TcpStream, progress: Arc<Progress>) -> Self {
        Self { inner, progress, resets: false }
    }

    /// A body that ends with the connection looks complete after any orderly close. So from its first byte until
    /// `poll_shutdown`, the kernel is told to reset instead, whatever closes the socket: an error, a timeout, or
    /// the death of this process.
    fn before_write(&mut self) {
        if !self.resets && self.progress.is_unframed() {
            self.resets = SockRef::from(&self.inner).set_linger(Some(Duration::ZERO)).is_ok();
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.before_write();
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.progress.note_write(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        if std::mem::take(&mut self.resets) {
            SockRef::from(&self.inner).set_linger(None)?;
        }
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        self.before_write();
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.progress.note_write(&written);
        written
    }
}
