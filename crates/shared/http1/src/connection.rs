//! Buffered I/O on the server side of a connection.

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use http_body::Frame;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::body::{BadBody, Reading};
use crate::head::{AnswerHead, BadHead, HeadLimits, RequestHead};
use crate::io::{Out, append, poll_read, poll_scratch};
use crate::server::{Interim, Link, Watch};

/// The connection of one client.
pub(crate) struct Connection<S> {
    pub(crate) stream: S,
    pub(crate) input: BytesMut,
    pub(crate) out: Out,
    /// What remains of the request body.
    pub(crate) reading: Reading,
    /// The client waits for `100 Continue` before it sends the body.
    expects: bool,
    /// The client has closed its side.
    pub(crate) closed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn new(stream: S) -> Self {
        let (input, out) = (BytesMut::new(), Out::default());
        Self { stream, input, out, reading: Reading::NONE, expects: false, closed: false }
    }

    pub(crate) fn begin(&mut self, reading: Reading, expects: bool) {
        (self.reading, self.expects) = (reading, expects && !reading.is_done());
    }

    /// Polls for the next request head; `None` if the connection has closed. `known` counts the bytes of the
    /// head that were already examined, and starts at 0.
    pub(crate) fn poll_request(
        &mut self,
        context: &mut Context<'_>,
        known: &mut usize,
        limits: HeadLimits,
        watch: &impl Watch,
    ) -> Poll<Result<Option<RequestHead>, BadHead>> {
        // A head usually arrives in one piece, and is then parsed where it was read.
        if self.input.is_empty() && !self.closed {
            let read = poll_scratch(&mut self.stream, context, |read| {
                if read.is_empty() {
                    return Some(Ok(None));
                }
                watch.begins();
                let parsed = RequestHead::parse(read, limits).transpose();
                let used = if let Some(Ok((_, used))) = parsed { used } else { 0 };
                if used < read.len() {
                    append(&read[used..], &mut self.input);
                }
                Some(parsed?.map(|(head, _)| Some(head)))
            });
            match read {
                Poll::Ready(Ok(Some(outcome))) => return Poll::Ready(outcome),
                Poll::Ready(Ok(None)) => *known = self.input.len(),
                Poll::Ready(Err(_)) => return Poll::Ready(Ok(None)),
                Poll::Pending => {
                    self.release();
                    return Poll::Pending;
                }
            }
        }
        loop {
            // Only a line end can complete a head, so parse again only after one.
            let new = &self.input[*known..];
            if !new.is_empty() && (*known == 0 || memchr::memchr(b'\n', new).is_some()) {
                watch.begins();
                if let Some((head, used)) = RequestHead::parse(&self.input, limits)? {
                    self.input.advance(used);
                    return Poll::Ready(Ok(Some(head)));
                }
            } else if self.input.len() >= limits.bytes {
                return Poll::Ready(Err(BadHead::TooLarge(limits.bytes)));
            }
            *known = self.input.len();
            if self.closed {
                return Poll::Ready(Ok(None));
            }
            match poll_read(&mut self.stream, context, &mut self.input) {
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(Ok(None)),
                Poll::Ready(Ok(_)) => {}
                Poll::Pending => {
                    self.release();
                    return Poll::Pending;
                }
            }
        }
    }

    /// Frees the buffers while the connection is idle.
    fn release(&mut self) {
        if self.input.is_empty() {
            self.input = BytesMut::new();
            self.out.release();
        }
    }

    /// Whether the request body has been read to its end. If `unread` says that the service has dropped it,
    /// the buffered part is discarded first.
    pub(crate) fn has_read_all(&mut self, unread: bool) -> bool {
        while unread && !self.reading.is_done() && matches!(self.reading.next(&mut self.input), Ok(Some(_))) {
        }
        self.reading.is_done()
    }

    /// Checks whether the client has closed its side of the connection. Does nothing while its data is unread.
    pub(crate) fn poll_closed(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if !self.closed
            && self.input.is_empty()
            && let Poll::Ready(read) = poll_read(&mut self.stream, context, &mut self.input)
        {
            self.closed = read? == 0;
        }
        Ok(())
    }

    /// The buffer for the final response head. No `100 Continue` is sent after it.
    pub(crate) fn final_head(&mut self) -> &mut Vec<u8> {
        self.expects = false;
        self.out.head()
    }

    pub(crate) fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.out.poll_send(&mut self.stream, context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Link for RefCell<Connection<S>> {
    fn poll_frame(&self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BadBody>>> {
        let connection = &mut *self.borrow_mut();
        loop {
            match connection.reading.next(&mut connection.input)? {
                Some(piece) => return Poll::Ready(Some(Ok(piece.into()))),
                None if connection.reading.is_done() => return Poll::Ready(None),
                None => {}
            }
            if std::mem::take(&mut connection.expects) {
                connection.out.joined.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
            }
            // A write error will surface when the response is sent.
            let _ = connection.out.poll_send(&mut connection.stream, context);
            match poll_read(&mut connection.stream, context, &mut connection.input) {
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(_) => {
                    connection.closed = true;
                    return Poll::Ready(Some(Err(BadBody::EndedEarly)));
                }
                Poll::Pending => {
                    connection.release();
                    return Poll::Pending;
                }
            }
        }
    }

    fn left(&self) -> Option<u64> {
        self.borrow().reading.left()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Interim for RefCell<Connection<S>> {
    fn send(&self, head: &AnswerHead) {
        let connection = &mut *self.borrow_mut();
        end_head(&mut connection.out.joined, head);
        // Whatever cannot be written now is sent with the final response.
        let mut context = Context::from_waker(std::task::Waker::noop());
        let _ = connection.out.poll_send(&mut connection.stream, &mut context);
    }
}

pub(crate) fn end_head(out: &mut Vec<u8>, head: &AnswerHead) {
    head.encode(out);
    out.extend_from_slice(b"\r\n");
}
