//! Read and write buffering between a connection and the codec.

use std::cell::{Cell, RefCell};
use std::io::{Error, ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::chunks;

/// Maximum bytes per read.
const SCRATCH: usize = 64 * 1024;
/// No more of a body is read while this many bytes wait to be sent.
const WRITE_AHEAD: usize = 64 * 1024;
/// Data of at least this size is sent without copying.
const LARGE: usize = 16 * 1024;
/// Bytes reserved for encoding a head.
const HEAD: usize = 2048;

thread_local! {
    /// Scratch buffer for all reads, so that an idle connection needs no buffer of its own.
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into());
    /// An empty output buffer. Most messages are sent as soon as they are encoded, so one serves all connections.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Reads available bytes and appends them to `input`. 0 means that the peer has closed.
pub(crate) fn poll_read<S: AsyncRead + Unpin>(
    stream: &mut S,
    context: &mut Context<'_>,
    input: &mut BytesMut,
) -> Poll<Result<usize>> {
    poll_scratch(stream, context, |read| {
        append(read, input);
        read.len()
    })
}

/// Appends to an input buffer, which is most often new.
#[inline]
pub(crate) fn append(read: &[u8], input: &mut BytesMut) {
    if input.capacity() == 0 {
        *input = BytesMut::from(read);
    } else {
        input.extend_from_slice(read);
    }
}

/// Reads and discards available bytes. 0 means that the peer has closed.
pub(crate) fn poll_discard<S: AsyncRead + Unpin>(
    stream: &mut S,
    context: &mut Context<'_>,
) -> Poll<Result<usize>> {
    poll_scratch(stream, context, <[u8]>::len)
}

/// Reads available bytes and lends them to `take`. No bytes mean that the peer has closed.
#[inline]
pub(crate) fn poll_scratch<S: AsyncRead + Unpin, T>(
    stream: &mut S,
    context: &mut Context<'_>,
    take: impl FnOnce(&[u8]) -> T,
) -> Poll<Result<T>> {
    READ.with_borrow_mut(|scratch| {
        let mut space = ReadBuf::new(scratch);
        ready!(Pin::new(stream).poll_read(context, &mut space))?;
        Poll::Ready(Ok(take(space.filled())))
    })
}

/// The output buffer: coalesced small writes, followed by at most one large piece that is not copied.
#[derive(Debug, Default)]
pub(crate) struct Out {
    pub(crate) joined: Vec<u8>,
    sent: usize,
    large: Bytes,
    /// The chunk terminator that follows the large piece.
    tail: &'static [u8],
    /// The stream has accepted everything but still buffers some, as TLS does while the socket is full.
    unflushed: bool,
}

impl Out {
    /// Whether everything has been sent and flushed.
    pub(crate) fn is_empty(&self) -> bool {
        self.joined.is_empty() && self.large.is_empty() && self.tail.is_empty() && !self.unflushed
    }

    /// The buffer to encode a head into, with capacity for a typical head and a small body.
    pub(crate) fn head(&mut self) -> &mut Vec<u8> {
        if self.joined.capacity() == 0 {
            self.joined = SPARE.take();
        }
        self.joined.reserve(HEAD);
        &mut self.joined
    }

    /// Whether more may be added.
    pub(crate) fn has_capacity(&self) -> bool {
        self.joined.len() < WRITE_AHEAD && self.large.is_empty() && self.tail.is_empty()
    }

    /// Adds data, as a chunk or as it is.
    pub(crate) fn push(&mut self, data: Bytes, chunked: bool) {
        match (data.len() >= LARGE, chunked) {
            (false, true) => chunks::encode(&data, &mut self.joined),
            (false, false) => self.joined.extend_from_slice(&data),
            (true, chunked) => {
                if chunked {
                    chunks::begin(data.len(), &mut self.joined);
                    self.tail = b"\r\n";
                }
                self.large = data;
            }
        }
    }

    /// Writes and flushes everything.
    pub(crate) fn poll_send<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<Result<()>> {
        self.unflushed = false;
        while !self.is_empty() {
            let joined = &self.joined[self.sent..];
            let stream = Pin::new(&mut *stream);
            let taken = if self.large.is_empty() && self.tail.is_empty() {
                ready!(stream.poll_write(context, joined))?
            } else {
                let parts = [IoSlice::new(joined), IoSlice::new(&self.large), IoSlice::new(self.tail)];
                let first = parts.iter().position(|part| !part.is_empty()).unwrap_or_default();
                ready!(stream.poll_write_vectored(context, &parts[first..]))?
            };
            if taken == 0 {
                return Poll::Ready(Err(Error::from(ErrorKind::WriteZero)));
            }
            self.advance(taken);
        }
        let flushed = Pin::new(stream).poll_flush(context);
        self.unflushed = flushed.is_pending();
        flushed
    }

    fn advance(&mut self, mut taken: usize) {
        let joined = taken.min(self.joined.len() - self.sent);
        (self.sent, taken) = (self.sent + joined, taken - joined);
        if self.sent == self.joined.len() {
            self.joined.clear();
            self.sent = 0;
        }
        let large = taken.min(self.large.len());
        self.large.advance(large);
        self.tail = &self.tail[taken - large..];
    }

    /// Gives up the buffer if there is nothing to send.
    pub(crate) fn release(&mut self) {
        if self.joined.is_empty() {
            let buffer = std::mem::take(&mut self.joined);
            if (HEAD..=WRITE_AHEAD).contains(&buffer.capacity()) {
                SPARE.set(buffer);
            }
        }
    }
}

/// Appends a number in decimal digits.
pub(crate) fn put_number(number: u64, out: &mut Vec<u8>) {
    let (start, mut rest) = (out.len(), number);
    loop {
        out.push(b'0' + (rest % 10) as u8);
        rest /= 10;
        if rest == 0 {
            return out[start..].reverse();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    /// Accepts at most this many bytes per write.
    struct Slow(Vec<u8>, usize);

    impl AsyncWrite for Slow {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
            let taken = bytes.len().min(self.1);
            self.0.extend_from_slice(&bytes[..taken]);
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn all_goes_out_in_order_however_little_is_taken_at_a_time() {
        let mut context = Context::from_waker(Waker::noop());
        for step in [1, 7, 1000, 50_000] {
            let (mut out, mut slow) = (Out::default(), Slow(Vec::new(), step));
            out.joined.extend_from_slice(b"head\r\n");
            out.push(Bytes::from_static(b"abc"), true);
            out.push(Bytes::from(vec![b'x'; LARGE]), true);
            assert!(!out.has_capacity());
            assert!(out.poll_send(&mut slow, &mut context).is_ready() && out.is_empty());
            out.push(Bytes::from_static(b"end"), false);
            assert!(out.poll_send(&mut slow, &mut context).is_ready());
            let expected = [b"head\r\n3\r\nabc\r\n4000\r\n".to_vec(), vec![b'x'; LARGE], b"\r\nend".to_vec()];
            assert_eq!(slow.0, expected.concat(), "{step}");
        }
    }
}
