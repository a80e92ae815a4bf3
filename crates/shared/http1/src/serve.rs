//! The server loop of one connection: reads requests one at a time and sends their responses.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body::{Body, Frame};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};

use crate::BoxError;
use crate::body::Reading;
use crate::connection::Connection;
use crate::framing::{self, Length};
use crate::head::{AnswerHead, BadHead, HeadLimits, RequestHead, Version};
use crate::io::poll_discard;
use crate::joined::Joined;
use crate::respond::{AfterAnswer, RequestInfo, respond};
use crate::server::{Answer, BadRequest, Early, Incoming, Link, Linked, Request, Service, Watch};

/// Lingering close: how long we discard input from a rejected client, so that it receives the response.
const LINGER: Duration = Duration::from_secs(30);
/// A pause of this length ends the lingering early.
const LINGER_PAUSE: Duration = Duration::from_secs(5);

/// No body.
struct Empty;

impl Body for Empty {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        true
    }
}

/// Serves a connection until it closes. The future is not `Send`.
///
/// It is most of what an idle connection costs. So all work but the wait for a head is boxed, and this is no `async fn`,
/// which would keep its arguments twice.
pub fn serve<S, W, A>(stream: S, limits: HeadLimits, watch: W, service: A) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
    W: Watch,
    A: Service,
{
    let shared = Rc::new(RefCell::new(Connection::new(stream)));

    async move {
        loop {
            watch.waits();
            let mut known = 0;
            let read =
                poll_fn(|context| shared.borrow_mut().poll_request(context, &mut known, limits, &watch));
            let exchange = match read.await.transpose() {
                Some(head) => Box::pin(exchange(&shared, &watch, &service, head)),
                None => return,
            };

            let upgrade = match exchange.await {
                Some(AfterAnswer::Request) => continue,
                Some(AfterAnswer::Upgraded(upgrade)) => upgrade,
                Some(AfterAnswer::Close) => break,
                None => return,
            };

            // The request has been answered, so there should be no other reference to the connection.
            if let Some(connection) = Rc::into_inner(shared) {
                let Connection { stream, input, .. } = connection.into_inner();
                upgrade(Box::new(Joined::new(input.freeze(), stream)));
            }
            return;
        }
        Box::pin(linger(&shared)).await;
    }
}

/// Answers or refuses the request with this head. `None` if the connection has failed.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin + 'static>(
    shared: &Rc<RefCell<Connection<S>>>,
    watch: &impl Watch,
    service: &impl Service,
    head: Result<RequestHead, BadHead>,
) -> Option<AfterAnswer> {
    watch.answers();
    let framed = head.map_err(BadRequest::from).and_then(|head| Ok((framing::of_request(&head)?, head)));
    let (length, head) = match framed {
        Ok(framed) => framed,
        Err(bad) => return Box::pin(refuse(shared, watch, service, bad)).await,
    };

    let info = RequestInfo {
        method: head.method.clone(),
        version: head.version,
        keep: framing::keeps_connection(head.version, &head.fields),
    };
    let expects = head.version >= Version::Http11
        && head.fields.get("expect").is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue"));
    shared.borrow_mut().begin(length.into(), expects);

    let link: Rc<dyn Link> = shared.clone();
    let body =
        if length == Length::Exact(0) { Incoming::None } else { Incoming::Linked(Linked(link.clone())) };
    let early = Early((head.version >= Version::Http11).then_some(link));

    let answer = service.answer(Request { head, body, early }).await;
    respond(shared, watch, info, answer).await.ok()
}

async fn refuse<S: AsyncRead + AsyncWrite + Unpin + 'static>(
    shared: &Rc<RefCell<Connection<S>>>,
    watch: &impl Watch,
    service: &impl Service,
    bad: BadRequest,
) -> Option<AfterAnswer> {
    // The end of the request is unknown.
    shared.borrow_mut().begin(Reading::UntilClose, false);
    let info = RequestInfo { method: Method::GET, version: Version::Http11, keep: false };

    let sent = match service.refuse(bad) {
        Some(answer) => respond(shared, watch, info, answer).await,
        None => {
            let head = AnswerHead::new(bad.status());
            respond(shared, watch, info, Answer { head, body: Empty, upgrade: None }).await
        }
    };
    sent.ok().map(|_| AfterAnswer::Close)
}

/// Lingering close: discards further input for a while, so that a reset does not destroy the response.
async fn linger<S: AsyncRead + AsyncWrite + Unpin>(shared: &RefCell<Connection<S>>) {
    if poll_fn(|context| Pin::new(&mut shared.borrow_mut().stream).poll_shutdown(context)).await.is_err() {
        return;
    }
    // Without unread input, closing causes no reset.
    let unread = |connection: &Connection<S>| !connection.reading.is_done() || !connection.input.is_empty();
    if !unread(&shared.borrow()) {
        return;
    }
    shared.borrow_mut().input = BytesMut::new();
    let end = Instant::now() + LINGER;
    loop {
        let read = poll_fn(|context| poll_discard(&mut shared.borrow_mut().stream, context));
        let until = end.min(Instant::now() + LINGER_PAUSE);
        if !matches!(timeout_at(until, read).await, Ok(Ok(1..))) {
            return;
        }
    }
}
