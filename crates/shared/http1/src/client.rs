//! The HTTP/1.1 client connection. It has no task of its own: the caller drives the I/O by polling for the
//! response.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use http::{Method, StatusCode};
use http_body::{Body, Frame};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::coop::unconstrained;

use crate::BoxError;
use crate::body::{BadBody, Reading};
use crate::chunks;
use crate::fields::Fields;
use crate::framing::{self, Length, Unclear};
use crate::head::{AnswerHead, BadHead, HeadLimits, MOST_FIELDS, RequestHead, Version};
use crate::io::{Out, poll_read, put_number};

const LIMITS: HeadLimits = HeadLimits { bytes: 256 * 1024, fields: MOST_FIELDS };

/// Why a response is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection was closed before the response head arrived.
    #[error("the connection was closed before a response arrived")]
    Closed,
    /// The connection broke.
    #[error(transparent)]
    Broken(#[from] io::Error),
    /// The response head is invalid.
    #[error(transparent)]
    BadHead(#[from] BadHead),
    /// The framing of the response is ambiguous.
    #[error(transparent)]
    Unclear(#[from] Unclear),
    /// The response body is truncated or malformed.
    #[error(transparent)]
    BadBody(#[from] BadBody),
    /// The body of the request failed.
    #[error("{0}")]
    Request(BoxError),
}

/// A connection to a server, for one request at a time.
pub struct Client<S, B> {
    stream: S,
    input: BytesMut,
    out: Out,
    /// The unsent rest of the request body, and whether it is chunked.
    sending: Option<(B, bool)>,
    /// The write error that stopped the request. The server may already have responded.
    unsent: Option<io::Error>,
    method: Method,
    /// What remains of the response body; `None` until the head has arrived.
    answer: Option<Reading>,
    status: Option<StatusCode>,
    /// Whether the connection can serve another request after this one.
    keep: bool,
    closed: bool,
    /// Bytes of response heads received for this request. Interim and final heads share one limit.
    head_bytes: usize,
}

impl<S, B> Client<S, B>
where
    S: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    /// Wraps an established connection.
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            out: Out::default(),
            sending: None,
            unsent: None,
            method: Method::GET,
            answer: Some(Reading::NONE),
            status: None,
            keep: true,
            closed: false,
            head_bytes: 0,
        }
    }

    /// Starts a request. Adds the framing header, so `fields` must not contain one.
    pub fn begin(&mut self, method: &Method, target: &str, fields: &Fields, body: B) {
        let out = self.out.head();
        RequestHead::encode(method, target, fields, out);
        let length = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
        match length {
            // Methods that usually have a body get an explicit zero length (RFC 9110, 8.6).
            Some(0)
                if matches!(
                    *method,
                    Method::GET | Method::HEAD | Method::DELETE | Method::OPTIONS | Method::TRACE
                ) => {}
            Some(length) => {
                out.extend_from_slice(b"content-length: ");
                put_number(length, out);
                out.extend_from_slice(b"\r\n");
            }
            None => out.extend_from_slice(b"transfer-encoding: chunked\r\n"),
        }
        out.extend_from_slice(b"\r\n");
        self.sending = (length != Some(0)).then_some((body, length.is_none()));
        (self.method, self.answer, self.status, self.head_bytes) = (method.clone(), None, None, 0);
    }

    /// The final status of the response as soon as it is known, even if the rest cannot be parsed.
    pub fn status(&self) -> Option<StatusCode> {
        self.status
    }

    /// Whether anything has been received since the request began.
    pub fn has_response_data(&self) -> bool {
        self.head_bytes > 0 || !self.input.is_empty()
    }

    fn is_sent(&self) -> bool {
        self.out.is_empty() && self.sending.is_none()
    }

    /// Sends as much as possible. A write error is stored, and reported only if no response arrives.
    fn send(&mut self, context: &mut Context<'_>) -> Result<(), ClientError> {
        while self.unsent.is_none() && !self.is_sent() {
            if let Some((body, chunked)) = &mut self.sending
                && self.out.has_capacity()
            {
                let chunked = *chunked;
                match Pin::new(&mut *body).poll_frame(context) {
                    Poll::Ready(Some(Ok(frame))) => {
                        let ended = body.is_end_stream();
                        match frame.into_data() {
                            Ok(data) => self.out.push(data, chunked),
                            Err(frame) => {
                                self.end_body(frame.trailers_ref(), chunked);
                                continue;
                            }
                        }
                        if ended && self.out.has_capacity() {
                            self.end_body(None, chunked);
                        }
                        continue;
                    }
                    Poll::Ready(None) => {
                        self.end_body(None, chunked);
                        continue;
                    }
                    Poll::Ready(Some(Err(error))) => {
                        self.keep = false;
                        return Err(ClientError::Request(error.into()));
                    }
                    Poll::Pending if self.out.is_empty() => return Ok(()),
                    Poll::Pending => {}
                }
            }
            match self.out.poll_send(&mut self.stream, context) {
                Poll::Ready(Ok(())) if self.sending.is_none() => self.out.release(),
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => self.unsent = Some(error),
                Poll::Pending => return Ok(()),
            }
        }
        Ok(())
    }

    fn end_body(&mut self, trailers: Option<&http::HeaderMap>, chunked: bool) {
        self.sending = None;
        if chunked {
            chunks::end(trailers, &mut self.out.joined);
        }
    }

    /// Polls for the next response head. Interim responses (1xx) come first; 100 is skipped.
    ///
    /// # Errors
    /// If sending or receiving fails, or the head is invalid.
    pub fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Result<AnswerHead, ClientError>> {
        if !self.is_sent() {
            self.send(context)?;
        }
        loop {
            if !self.input.is_empty() {
                let limits = HeadLimits { bytes: LIMITS.bytes.saturating_sub(self.head_bytes), ..LIMITS };
                let parsed = AnswerHead::parse(&self.input, limits);
                if parsed.is_err() {
                    self.status = AnswerHead::status_of(&self.input);
                }
                if let Some((mut head, used)) = parsed? {
                    self.input.advance(used);
                    self.head_bytes += used;
                    if head.status == StatusCode::CONTINUE {
                        continue;
                    }
                    if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS {
                        self.apply_head(&head)?;
                    }
                    framing::normalize_length(&mut head);
                    return Poll::Ready(Ok(head));
                }
            }
            match ready!(poll_read(&mut self.stream, context, &mut self.input)) {
                Ok(0) | Err(_) if self.unsent.is_some() => {
                    return Poll::Ready(Err(self.unsent.take().map_or(ClientError::Closed, Into::into)));
                }
                Ok(0) => {
                    self.closed = true;
                    self.status = AnswerHead::status_of(&self.input);
                    return Poll::Ready(Err(ClientError::Closed));
                }
                Ok(_) => {}
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }

    /// Derives the framing and the connection's reusability from the final head.
    fn apply_head(&mut self, head: &AnswerHead) -> Result<(), ClientError> {
        self.status = Some(head.status);
        let length = framing::of_answer(head, &self.method)?;
        // Chunked encoding in HTTP/1.0, or together with a length, is ambiguous: the sender may see the end
        // elsewhere, so do not reuse the connection.
        let unclear = length == Length::Chunked
            && (head.version < Version::Http11 || head.fields.has("content-length"));
        let switched = head.status == StatusCode::SWITCHING_PROTOCOLS;
        self.keep = framing::keeps_connection(head.version, &head.fields)
            && length != Length::UntilClose
            && !unclear
            && !switched;
        // After a protocol switch, everything that follows belongs to the new protocol.
        self.answer = Some(if switched { Reading::UntilClose } else { length.into() });
        Ok(())
    }

    /// The next frame of the response body; `None` at its end.
    pub fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ClientError>>> {
        let Some(mut answer) = self.answer else { return Poll::Ready(None) };
        loop {
            let piece = answer.next(&mut self.input);
            self.answer = Some(answer);
            match piece {
                Ok(Some(piece)) => return Poll::Ready(Some(Ok(piece.into()))),
                Ok(None) if answer.is_done() => return Poll::Ready(None),
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
            }
            // The server may respond while the request is still being sent. If sending fails, the response
            // still stands.
            if self.send(context).is_err() {
                self.sending = None;
            }
            match ready!(poll_read(&mut self.stream, context, &mut self.input)) {
                Ok(0) => {
                    self.closed = true;
                    if let Err(error) = answer.end() {
                        return Poll::Ready(Some(Err(error.into())));
                    }
                }
                Ok(_) => {}
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
            }
        }
    }

    /// Whether the response has been read completely.
    pub fn is_done(&self) -> bool {
        self.answer.is_some_and(|answer| answer.is_done())
    }

    /// The number of remaining body bytes, if known.
    pub fn left(&self) -> Option<u64> {
        self.answer?.left()
    }

    /// Whether the connection is reusable: the last request was sent completely, its response was received
    /// completely, and no bytes followed.
    pub fn is_whole(&self) -> bool {
        let sent = self.is_sent() && self.unsent.is_none();
        sent && self.is_done() && self.keep && !self.closed && self.input.is_empty()
    }

    /// Like `is_whole`, and also checks that the server has not closed the connection since.
    pub fn is_free(&mut self) -> bool {
        if !self.is_whole() {
            return false;
        }
        // Once a task has exhausted its tokio coop budget, every read is pending, which would hide a close.
        let look = unconstrained(poll_fn(|context| poll_read(&mut self.stream, context, &mut self.input)));
        let silent = pin!(look).poll(&mut Context::from_waker(Waker::noop())).is_pending();
        self.closed |= !silent;
        silent
    }

    /// Frees the buffers of an idle connection.
    pub fn release_buffers(&mut self) {
        self.out.release();
        self.input = BytesMut::new();
    }

    /// The stream.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// Returns the stream, and the bytes received after the response.
    pub fn into_parts(self) -> (S, Bytes) {
        (self.stream, self.input.freeze())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::Full;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream, duplex};

    use super::*;

    #[tokio::test]
    async fn all_of_a_request_leaves_a_stream_that_takes_more_than_can_go_out() {
        const LENGTH: usize = 32 * 1024;
        let (near, mut far) = duplex(1024);
        let mut client = Client::new(BufStream::with_capacity(1024, 2 * LENGTH, near));
        client.begin(&Method::PUT, "/", &Fields::default(), Full::new(Bytes::from(vec![b'x'; LENGTH])));
        let serve = async {
            far.read_exact(&mut [0; LENGTH]).await.unwrap();
            far.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        };
        let exchange = async { tokio::join!(poll_fn(|context| client.poll_head(context)), serve) };
        let (head, ()) = tokio::time::timeout(Duration::from_secs(10), exchange).await.unwrap();
        assert_eq!(head.unwrap().status, StatusCode::NO_CONTENT);
    }

    #[tokio::test]
    async fn a_broken_answer_has_a_status_only_if_that_is_final() {
        for (answer, status) in [
            ("HTTP/1.1 502 Bad", Some(StatusCode::BAD_GATEWAY)),
            ("HTTP/1.1 200 OK\r\nno field\r\n\r\n", Some(StatusCode::OK)),
            ("HTTP/1.1 102 Processing", None),
            ("HTTP/1.7 200 OK\r\n\r\n", None),
        ] {
            for step in [1, answer.len()] {
                let (near, mut far) = duplex(1024);
                let mut client = Client::new(near);
                client.begin(&Method::PUT, "/", &Fields::default(), Full::new(Bytes::new()));
                let serve = async move {
                    for part in answer.as_bytes().chunks(step) {
                        let _ = far.write_all(part).await;
                        tokio::task::yield_now().await;
                    }
                };
                let (head, ()) = tokio::join!(poll_fn(|context| client.poll_head(context)), serve);
                assert!(head.is_err(), "{answer:?}");
                assert_eq!(client.status(), status, "{answer:?} in steps of {step}");
            }
        }
    }

    #[tokio::test]
    async fn a_closed_connection_is_not_free_however_many_were_looked_at() {
        for before in 0..1000 {
            let (near, _) = duplex(1);
            assert!(!Client::<_, Full<Bytes>>::new(near).is_free(), "after {before} others");
        }
    }
}
