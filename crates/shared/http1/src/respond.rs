//! Writes a response to a client.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::{Connection, end_head};
use crate::departure::Departure;
use crate::head::{AnswerHead, Version};
use crate::io::put_number;
use crate::server::{Answer, Upgrade, Watch};
use crate::{BoxError, chunks, date, framing};

/// The parts of a request that its response depends on.
pub(crate) struct RequestInfo {
    pub(crate) method: Method,
    pub(crate) version: Version,
    pub(crate) keep: bool,
}

/// How a response body is framed.
enum Framed {
    Length(u64),
    Chunks,
    /// There is no body, or the connection ends with it.
    Not,
}

/// What happens to the connection after a response.
pub(crate) enum AfterAnswer {
    Request,
    Close,
    Upgraded(Upgrade),
}

/// Sends a response, and returns what happens to the connection next.
pub(crate) async fn respond<S, B>(
    shared: &Rc<RefCell<Connection<S>>>,
    watch: &impl Watch,
    request: RequestInfo,
    answer: Answer<B>,
) -> io::Result<AfterAnswer>
where
    S: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data = Bytes, Error: Into<BoxError>>,
{
    let Answer { mut head, body, upgrade } = answer;
    let mut body = pin!(body);
    if let Some(upgrade) = upgrade.filter(|_| head.status == StatusCode::SWITCHING_PROTOCOLS) {
        end_head(&mut shared.borrow_mut().out.joined, &head);
        poll_fn(|context| shared.borrow_mut().poll_send(context)).await?;
        return Ok(AfterAnswer::Upgraded(upgrade));
    }
    let has_none = framing::has_no_body(head.status, &request.method);
    let length = if has_none || body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
    let chunked = length.is_none() && request.version >= Version::Http11;
    let keep = request.keep
        && (length.is_some() || chunked)
        && !framing::Options::of(&head.fields).close
        && !watch.is_ending()
        && shared.borrow_mut().has_read_all(Rc::strong_count(shared) == 1);
    // Responses to HEAD, and 304 responses, keep the length of the omitted body.
    let tells_length = request.method == Method::HEAD || head.status == StatusCode::NOT_MODIFIED;
    head.fields.remove(framing::CODING);
    if !tells_length {
        head.fields.remove(framing::LENGTH);
    }
    let framed = match length {
        _ if has_none => Framed::Not,
        Some(length) => Framed::Length(length),
        None if chunked => Framed::Chunks,
        None => {
            watch.ends_with_connection();
            Framed::Not
        }
    };
    frame(shared.borrow_mut().final_head(), &head, &request, framed, keep);
    let mut sending = Sending { chunked, left: length, departure: Departure::new(&head), broken: None };
    if !has_none {
        poll_fn(|context| sending.poll(context, shared, body.as_mut())).await?;
    }
    poll_fn(|context| shared.borrow_mut().poll_send(context)).await?;
    Ok(if keep { AfterAnswer::Request } else { AfterAnswer::Close })
}

/// Appends the head, with the framing of the body and, where needed, `Connection`.
fn frame(out: &mut Vec<u8>, head: &AnswerHead, request: &RequestInfo, body: Framed, keep: bool) {
    head.encode(out);
    match body {
        Framed::Length(length) => {
            out.extend_from_slice(b"content-length: ");
            put_number(length, out);
            out.extend_from_slice(b"\r\n");
        }
        Framed::Chunks => out.extend_from_slice(b"transfer-encoding: chunked\r\n"),
        Framed::Not => {}
    }
    let says_close = head.fields.has("connection");
    if !keep && !says_close {
        out.extend_from_slice(b"connection: close\r\n");
    } else if keep && request.version == Version::Http10 {
        out.extend_from_slice(b"connection: keep-alive\r\n");
    }
    if !head.fields.has("date") {
        date::encode(out);
    }
    out.extend_from_slice(b"\r\n");
}

/// The state of a response body that is being sent.
struct Sending<'a> {
    chunked: bool,
    /// The bytes that remain of the declared length, if there is one.
    left: Option<u64>,
    departure: Departure<'a>,
    /// The body's error, returned once the buffered data has been sent.
    broken: Option<io::Error>,
}

impl Sending<'_> {
    fn poll<S, B>(
        &mut self,
        context: &mut Context<'_>,
        shared: &RefCell<Connection<S>>,
        mut body: Pin<&mut B>,
    ) -> Poll<io::Result<()>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        B: Body<Data = Bytes, Error: Into<BoxError>>,
    {
        loop {
            if self.broken.is_some() {
                ready!(shared.borrow_mut().poll_send(context))?;
                return Poll::Ready(self.broken.take().map_or(Ok(()), Err));
            }
            if !shared.borrow().out.has_capacity() {
                ready!(shared.borrow_mut().poll_send(context))?;
            }
            // The body may read the request body, so the connection must not be borrowed here.
            let polled = body.as_mut().poll_frame(context);
            let is_last = body.is_end_stream();
            let connection = &mut *shared.borrow_mut();
            match polled {
                Poll::Ready(Some(Ok(frame))) => {
                    self.departure.resume();
                    match frame.into_data() {
                        Ok(data) => self.push(connection, data)?,
                        Err(frame) => return Poll::Ready(self.end(connection, frame.trailers_ref())),
                    }
                    if is_last && connection.out.has_capacity() {
                        return Poll::Ready(self.end(connection, None));
                    }
                }
                Poll::Ready(None) => return Poll::Ready(self.end(connection, None)),
                Poll::Ready(Some(Err(error))) => {
                    // Send what we have first. The client detects the failure from the truncated body.
                    self.broken = Some(io::Error::other(error));
                }
                Poll::Pending if !connection.out.is_empty() => ready!(connection.poll_send(context))?,
                Poll::Pending => {
                    connection.poll_closed(context)?;
                    ready!(self.departure.poll_paused(context, connection.closed));
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
            }
        }
    }

    fn push<S>(&mut self, connection: &mut Connection<S>, data: Bytes) -> io::Result<()> {
        if let Some(left) = &mut self.left {
            let rest = left.checked_sub(data.len() as u64);
            *left =
                rest.ok_or_else(|| io::Error::other("the response body is longer than its Content-Length"))?;
        }
        connection.out.push(data, self.chunked);
        Ok(())
    }

    fn end<S>(&self, connection: &mut Connection<S>, trailers: Option<&HeaderMap>) -> io::Result<()> {
        if self.left.is_some_and(|left| left > 0) {
            return Err(io::Error::other("the response body is shorter than its Content-Length"));
        }
        if self.chunked {
            chunks::end(trailers, &mut connection.out.joined);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use http_body::Frame;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream};

    use super::*;
    use crate::{HeadLimits, Incoming, Request, Service, serve};

    struct Echo;

    impl Service for Echo {
        type Body = Incoming;

        async fn answer(&self, request: Request) -> Answer<Incoming> {
            Answer { head: AnswerHead::new(StatusCode::OK), body: request.body, upgrade: None }
        }
    }

    struct Unwatched;

    impl Watch for Unwatched {
        fn waits(&self) {}
        fn begins(&self) {}
        fn answers(&self) {}
        fn is_ending(&self) -> bool {
            false
        }
    }

    #[tokio::test]
    async fn an_answer_can_be_the_requests_body_and_no_100_comes_behind_its_head() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = HeadLimits { bytes: 1024, fields: 10 };
        let talk = async {
            let head = "PUT / HTTP/1.1\r\nHost: h\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n";
            client.write_all(head.as_bytes()).await.unwrap();
            let mut answer = Vec::new();
            while !answer.ends_with(b"\r\n\r\n") {
                answer.push(client.read_u8().await.unwrap());
            }
            client.write_all(b"abc").await.unwrap();
            client.read_to_end(&mut answer).await.unwrap();
            String::from_utf8(answer).unwrap()
        };
        let ((), answer) = tokio::join!(serve(server, limits, Unwatched, Echo), talk);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("\r\n\r\nabc"), "{answer}");
    }

    #[tokio::test]
    async fn a_client_whose_length_is_refused_can_still_send_its_body() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = HeadLimits { bytes: 1024, fields: 10 };
        let talk = async move {
            client.write_all(b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 9, 9\r\n\r\n").await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            // TCP would answer with a reset, which can overtake the refusal.
            client.write_all(b"123456789").await.unwrap();
            answer
        };
        let ((), answer) = tokio::join!(serve(server, limits, Unwatched, Echo), talk);
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    }

    /// Counts how often a head is parsed.
    impl Watch for Rc<Cell<u32>> {
        fn waits(&self) {}
        fn begins(&self) {
            self.set(self.get() + 1);
        }
        fn answers(&self) {}
        fn is_ending(&self) -> bool {
            false
        }
    }

    #[tokio::test]
    async fn a_head_that_comes_byte_by_byte_is_parsed_at_line_ends_only() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = HeadLimits { bytes: 1024, fields: 10 };
        let talk = async move {
            for byte in b"GET / HTTP/1.1\r\nHost: h\r\n\r\n" {
                client.write_u8(*byte).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let parsed = Rc::new(Cell::new(0u32));
        tokio::join!(serve(server, limits, parsed.clone(), Echo), talk);
        assert_eq!(parsed.get(), 4, "the first byte, and three lines");
    }

    /// Yields these bytes, then stays pending forever.
    struct Quiet(Option<Bytes>);

    impl Body for Quiet {
        type Data = Bytes;
        type Error = BoxError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
            self.0.take().map_or(Poll::Pending, |data| Poll::Ready(Some(Ok(Frame::data(data)))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_answer_ends_at_once_unless_the_client_may_have_half_closed() {
        for (kind, closes_after, ends_after) in
            [("text/event-stream", 0, 0), ("text/plain", 5000, 5000), ("text/plain", 100, 60_100)]
        {
            let (mut client, server) = tokio::io::duplex(1024);
            let shared = Rc::new(RefCell::new(Connection::new(server)));
            let request = RequestInfo { method: Method::GET, version: Version::Http11, keep: true };
            let mut head = AnswerHead::new(StatusCode::OK);
            head.fields.push("Content-Type", kind);
            let answer = Answer { head, body: Quiet(Some("x".into())), upgrade: None };
            let close = async {
                tokio::time::sleep(Duration::from_millis(closes_after)).await;
                client.shutdown().await.unwrap();
            };
            let begun = tokio::time::Instant::now();
            let (sent, ()) = tokio::join!(respond(&shared, &Unwatched, request, answer), close);
            assert!(sent.is_err());
            assert_eq!(begun.elapsed(), Duration::from_millis(ends_after), "{kind}");
        }
    }

    #[tokio::test]
    async fn all_before_a_pause_leaves_a_stream_that_takes_more_than_can_go_out() {
        const LENGTH: usize = 32 * 1024;
        let (mut client, server) = tokio::io::duplex(1024);
        let server = BufStream::with_capacity(1024, 2 * LENGTH, server);
        let shared = Rc::new(RefCell::new(Connection::new(server)));
        let request = RequestInfo { method: Method::GET, version: Version::Http11, keep: true };
        let body = Quiet(Some(vec![b'x'; LENGTH].into()));
        let answer = Answer { head: AnswerHead::new(StatusCode::OK), body, upgrade: None };
        let mut read = [0; LENGTH];
        let read = tokio::time::timeout(Duration::from_secs(10), client.read_exact(&mut read));
        tokio::select! {
            _ = respond(&shared, &Unwatched, request, answer) => panic!("the answer has no end"),
            read = read => assert!(read.is_ok(), "some of it stays behind"),
        }
    }
}
