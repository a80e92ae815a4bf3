//! Fuzz properties: nothing panics, the result does not depend on how the input is split, a forwarded message
//! parses to the same message, and limits are enforced.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::Result as IoResult;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http::{HeaderMap, Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http1::head::MOST_FIELDS;
use http1::{
    Answer, AnswerHead, BoxError, Client, Early, Fields, HeadLimits, Request, RequestHead, Service, Version,
    Watch, fields, framing, serve,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{Builder, Runtime};

/// The step size that delivers all input in one read.
const WHOLE: usize = usize::MAX;
const LIMITS: HeadLimits = HeadLimits { bytes: 256, fields: 8 };
const WIDE_LIMITS: HeadLimits = HeadLimits { bytes: 1 << 20, fields: MOST_FIELDS };

/// Checks the server side. The first byte selects the read size, and the rest is what a client sends.
pub(crate) fn requests(data: &[u8]) {
    let Some((&step, input)) = data.split_first() else { return };
    // A head is parsed at line ends.
    let input = [input, b"\r\n\r\n"].concat();
    let echo = |_: &Early, body: &Content| (AnswerHead::new(StatusCode::OK), body.clone());
    let (received, sent) = served(&input, WHOLE, LIMITS, echo);
    let (split, sent_split) = served(&input, usize::from(step) + 1, LIMITS, echo);
    assert_eq!(received, split, "in steps of {step} + 1");
    assert_eq!(has_refusal(&received, sent), has_refusal(&received, sent_split), "in steps of {step} + 1");
    for (head, body) in received.iter().filter(|(_, body)| body.error.is_none()) {
        let length = head.fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        assert!(head.fields.len() <= LIMITS.fields && head.target.len() + length <= LIMITS.bytes);
        let head = RequestHead { fields: unframed(&head.fields), version: Version::Http11, ..head.clone() };
        let (_, sent) = exchange(&head, body, b"HTTP/1.1 204 No Content\r\n\r\n", WHOLE);
        let (mut again, _) = served(&sent, WHOLE, WIDE_LIMITS, echo);
        again.iter_mut().for_each(|(head, _)| head.fields = unframed(&head.fields));
        assert_eq!(again, [(head, body.clone())], "passed on");
    }
}

/// Checks that the responses echo the bodies of these requests. Returns whether an error response follows;
/// nothing else may.
fn has_refusal(requests: &[(RequestHead, Content)], mut sent: Vec<u8>) -> bool {
    for (head, body) in requests {
        let (answer, _) = exchange(head, &Content::default(), &sent, WHOLE);
        assert_eq!((answer.status, &answer.error), (Some(StatusCode::OK), &None));
        let has_body = head.method != Method::HEAD;
        assert_eq!(answer.body.data, if has_body { &body.data[..] } else { b"" });
        let has_trailers = has_body && head.version == Version::Http11;
        assert_eq!(answer.body.trailers, body.trailers.clone().filter(|_| has_trailers));
        sent = answer.rest;
    }
    let (refusal, _) = exchange(&get(Method::GET), &Content::default(), &sent, WHOLE);
    assert!(refusal.status.is_none_or(|status| status.as_u16() >= 400) && refusal.rest.is_empty());
    assert_eq!(refusal.status.is_none(), sent.is_empty(), "no more than a refusal");
    refusal.status.is_some()
}

/// Checks the client side. The first byte selects the read size, the second the request method, and the rest
/// is what a node sends.
pub(crate) fn answers(data: &[u8]) {
    let [step, method, input @ ..] = data else { return };
    let step = usize::from(*step) + 1;
    let request = get([Method::GET, Method::HEAD, Method::PUT][usize::from(method % 3)].clone());
    let (answer, _) = exchange(&request, &Content::default(), input, WHOLE);
    assert_eq!(answer, exchange(&request, &Content::default(), input, step).0, "in steps of {step}");
    assert!(answer.heads.iter().all(|head| head.fields.len() <= MOST_FIELDS));
    let Some((last, early)) = answer.heads.split_last() else { return };
    if answer.error.is_some() || answer.body.error.is_some() || last.status.is_informational() {
        return;
    }
    let asked = format!("{} / HTTP/1.1\r\n\r\n", request.method);
    let (_, sent) = served(asked.as_bytes(), step, LIMITS, |to: &Early, _: &Content| {
        early.iter().for_each(|head| to.send(head));
        (last.clone(), answer.body.clone())
    });
    let (again, _) = exchange(&request, &Content::default(), &sent, WHOLE);
    let plain = |heads: &[AnswerHead]| -> Vec<_> {
        heads.iter().map(|head| (head.status, head.reason.clone(), unframed(&head.fields))).collect()
    };
    assert_eq!(plain(&again.heads), plain(&answer.heads), "passed on");
    assert_eq!((again.body, again.error, again.rest), (answer.body, None, Vec::new()), "passed on");
}

fn get(method: Method) -> RequestHead {
    RequestHead { method, target: "/".into(), version: Version::Http11, fields: Fields::default() }
}

/// Removes the fields that each hop sets itself.
fn unframed(all: &Fields) -> Fields {
    let own = fields::Names::new([framing::LENGTH, framing::CODING, "connection", "date"]);
    all.copy(|name| !own.has(name))
}

/// The received part of a body, and the error that ended it, if any.
#[derive(Debug, Clone, Default, PartialEq)]
struct Content {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
    error: Option<String>,
}

impl Content {
    async fn read<E: ToString>(
        mut next: impl FnMut(&mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, E>>>,
    ) -> Self {
        let mut content = Self::default();
        while let Some(frame) = poll_fn(&mut next).await {
            match frame.map(Frame::into_data) {
                Ok(Ok(data)) => content.data.extend_from_slice(&data),
                Ok(Err(frame)) => content.trailers = frame.into_trailers().ok(),
                Err(error) => {
                    content.error = Some(error.to_string());
                    break;
                }
            }
        }
        content
    }
}

/// A body to send: in chunks, if it has trailers or an odd length.
struct Frames {
    frames: VecDeque<Frame<Bytes>>,
    length: Option<u64>,
}

impl From<&Content> for Frames {
    fn from(content: &Content) -> Self {
        let data = content.data.chunks(100).map(|part| Frame::data(Bytes::copy_from_slice(part)));
        let sized = content.trailers.is_none() && content.data.len().is_multiple_of(2);
        Self {
            frames: data.chain(content.trailers.clone().map(Frame::trailers)).collect(),
            length: sized.then_some(content.data.len() as u64),
        }
    }
}

impl Body for Frames {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Poll::Ready(self.frames.pop_front().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// A mock connection whose peer sends `input` and then half-closes. Unless the step is `WHOLE`, each read
/// first returns `Pending`.
struct Wire {
    input: Bytes,
    step: usize,
    waits: bool,
    sent: Rc<RefCell<Vec<u8>>>,
}

impl Wire {
    fn new(input: &[u8], step: usize) -> (Self, Rc<RefCell<Vec<u8>>>) {
        let sent = Rc::default();
        (Self { input: Bytes::copy_from_slice(input), step, waits: false, sent: Rc::clone(&sent) }, sent)
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<IoResult<()>> {
        self.waits = self.step != WHOLE && !self.waits;
        if self.waits {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let taken = self.input.len().min(self.step).min(to.remaining());
        to.put_slice(&self.input[..taken]);
        self.input.advance(taken);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<IoResult<usize>> {
        let taken = bytes.len().min(self.step);
        self.sent.borrow_mut().extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<IoResult<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<IoResult<()>> {
        Poll::Ready(Ok(()))
    }
}

thread_local! {
    static RUNTIME: Runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
}

/// Records the requests, and builds responses from their bodies.
struct Collect<F> {
    received: Rc<RefCell<Vec<(RequestHead, Content)>>>,
    answer: F,
}

impl<F: Fn(&Early, &Content) -> (AnswerHead, Content)> Service for Collect<F> {
    type Body = Frames;

    async fn answer(&self, Request { head, mut body, early }: Request) -> Answer<Frames> {
        let body = Content::read(|context| Pin::new(&mut body).poll_frame(context)).await;
        let (answer, content) = (self.answer)(&early, &body);
        self.received.borrow_mut().push((head, body));
        Answer { head: answer, body: Frames::from(&content), upgrade: None }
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

/// Serves a connection, and returns the requests received and the bytes sent.
fn served(
    input: &[u8],
    step: usize,
    limits: HeadLimits,
    answer: impl Fn(&Early, &Content) -> (AnswerHead, Content),
) -> (Vec<(RequestHead, Content)>, Vec<u8>) {
    let (wire, sent) = Wire::new(input, step);
    let received = Rc::default();
    let service = Collect { received: Rc::clone(&received), answer };
    RUNTIME.with(|runtime| runtime.block_on(serve(wire, limits, Unwatched, service)));
    (received.take(), sent.take())
}

/// A response as the client sees it.
#[derive(Debug, PartialEq)]
struct Exchange {
    heads: Vec<AnswerHead>,
    status: Option<StatusCode>,
    body: Content,
    error: Option<String>,
    /// The bytes that followed the response.
    rest: Vec<u8>,
}

/// Sends a request to a server that replies with `input`. Returns the response and the bytes sent.
fn exchange(head: &RequestHead, body: &Content, input: &[u8], step: usize) -> (Exchange, Vec<u8>) {
    let (wire, sent) = Wire::new(input, step);
    let mut client = Client::new(wire);
    client.begin(&head.method, &head.target, &head.fields, Frames::from(body));
    let (mut heads, mut error, mut body) = (Vec::new(), None, Content::default());
    RUNTIME.with(|runtime| {
        runtime.block_on(async {
            while heads.last().is_none_or(|head: &AnswerHead| {
                head.status.is_informational() && head.status != StatusCode::SWITCHING_PROTOCOLS
            }) {
                match poll_fn(|context| client.poll_head(context)).await {
                    Ok(head) => heads.push(head),
                    Err(why) => return error = Some(why.to_string()),
                }
            }
            body = Content::read(|context| client.poll_frame(context)).await;
        });
    });
    let status = client.status();
    let (wire, rest) = client.into_parts();
    (Exchange { heads, status, body, error, rest: [rest, wire.input].concat() }, sent.take())
}
