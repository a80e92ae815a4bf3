//! Lets the messages of many streams leave in one write. A write costs far more than the bytes in it.
//!
//! Two habits would each make one write for every message. tokio runs a task directly after the one that has woken it,
//! before other clients have had their turn. And h2 flushes after every frame of more than 256 bytes.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// The size of a TLS record. A larger write is not copied.
const BUFFER: usize = 16 << 10;

/// A stream that is flushed only by [`Self::drive`]. Its clones are the same stream.
pub(super) struct Batched<S>(Arc<Mutex<BufWriter<S>>>);

impl<S> Clone for Batched<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> Batched<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(BufWriter::with_capacity(BUFFER, stream))))
    }

    /// Runs the future that writes to this stream, and sends what it has written whenever it waits.
    pub(super) async fn drive<T>(&self, writer: impl Future<Output = T>) -> io::Result<T> {
        let mut writer = pin!(writer);
        let mut has_queued = false;

        poll_fn(|context| {
            has_queued = !has_queued;
            if has_queued {
                // A task that wakes itself goes to the end of the queue.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }

            let outcome = writer.as_mut().poll(context);
            // If the socket is full, it wakes us again.
            let flushed = Pin::new(&mut *self.0.lock()).poll_flush(context);
            match (outcome, flushed) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
                (outcome, _) => outcome.map(Ok),
            }
        })
        .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batched<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, space)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Batched<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::sync::mpsc;

    use super::*;

    /// Keeps each write by itself.
    struct Writes(mpsc::UnboundedSender<Vec<u8>>);

    impl AsyncWrite for Writes {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(io::Error::other))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes and flushes each message by itself, as h2 does.
    async fn forward<S: AsyncWrite + Unpin>(
        mut messages: mpsc::UnboundedReceiver<Vec<u8>>,
        stream: Batched<S>,
    ) -> io::Result<()> {
        let mut writer = stream.clone();
        let writing = async {
            while let Some(message) = messages.recv().await {
                writer.write_all(&message).await.unwrap();
                writer.flush().await.unwrap();
            }
        };
        stream.drive(writing).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_messages_of_all_tasks_that_are_ready_leave_in_one_write() {
        let (sink, mut writes) = mpsc::unbounded_channel();
        let (messages, to_forward) = mpsc::unbounded_channel();
        tokio::spawn(forward(to_forward, Batched::new(Writes(sink))));

        messages.send(b"alone".to_vec()).unwrap();
        assert_eq!(writes.recv().await.unwrap(), b"alone");

        let of_clients = messages.clone();
        tokio::spawn(async move {
            for _ in 0..8 {
                let of_client = of_clients.clone();
                tokio::spawn(async move { of_client.send(vec![0; 600]) });
            }
        });
        assert_eq!(writes.recv().await.unwrap().len(), 8 * 600);
    }

    #[tokio::test]
    async fn what_a_full_socket_has_refused_follows_without_another_message() {
        let (near, mut far) = duplex(16);
        let (messages, to_forward) = mpsc::unbounded_channel();
        tokio::spawn(forward(to_forward, Batched::new(near)));

        let message: Vec<u8> = (0..=255).collect();
        messages.send(message.clone()).unwrap();

        let mut received = vec![0; message.len()];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(received, message);
    }

    #[tokio::test]
    async fn a_failed_write_ends_the_connection() {
        let (near, _) = duplex(16);
        let (messages, to_forward) = mpsc::unbounded_channel();
        messages.send(b"lost".to_vec()).unwrap();

        let ended = forward(to_forward, Batched::new(near)).await;
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
