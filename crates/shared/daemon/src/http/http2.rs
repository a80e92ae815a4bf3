//! Serves HTTP/2 on the data path. It uses h2 without hyper, whose server cannot send `100 Continue`.
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderValue, Method, Request, Response};
use http_body::Body;
use http_body_util::BodyExt;
use http1::head::RequestHead;
use http1::server::{Answer, Early};
use http1::{Fields, Incoming, Service, Version};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{
    MAX_CANCELLED_REQUESTS, MAX_LOCAL_RESETS, PING, SEND_BUFFER, STREAMS, Shared, shutdown_requested,
};
use super::progress::Progress;
use super::streams::Answering;
use super::upload::Upload;

/// Bytes of request bodies that a client may send ahead, on one stream and on the whole connection.
const WINDOW: u32 = 1 << 20;

/// Serves one connection until it is closed. Each request runs in a task of its own on this thread.
pub(super) async fn serve<I, S>(io: I, service: S, shared: &Shared, progress: Arc<Progress>)
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service<Body: 'static> + 'static,
{
    progress.begin_http2();
    let handshake = Builder::new()
        .initial_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_concurrent_streams(STREAMS)
        .max_send_buffer_size(SEND_BUFFER)
        .max_pending_accept_reset_streams(MAX_CANCELLED_REQUESTS)
        .max_local_error_reset_streams(Some(MAX_LOCAL_RESETS))
        .max_header_list_size(u32::try_from(shared.limits.max_head_bytes).unwrap_or(u32::MAX))
        .handshake(io);
    let served = async {
        let mut connection = handshake.await?;
        progress.end_preface();
        let (service, active) = (Rc::new(service), Rc::new(Cell::new(false)));
        let mut silent = pin!(until_silent(connection.ping_pong(), &active));
        let (mut shutdown, mut shutting_down) = (pin!(shutdown_requested(shared, &progress)), false);
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown, if !shutting_down => {
                    shutting_down = true;
                    connection.graceful_shutdown();
                }
                accepted = connection.accept() => {
                    let Some((request, respond)) = accepted.transpose()? else { return Ok(()) };
                    active.set(true);
                    tokio::task::spawn_local(exchange(service.clone(), request, respond, &progress, &active));
                }
                () = &mut silent => return Ok::<_, h2::Error>(()),
            }
        }
    };
    if let Err(error) = served.await {
        // Peers that vanish or send garbage are routine.
        tracing::debug!("connection ended: {error}");
    }
}

/// Resolves when a ping stays unanswered. An active client is not held to that: its reply may be queued behind
/// a slow upload.
async fn until_silent(pings: Option<PingPong>, active: &Cell<bool>) {
    if let Some(mut pings) = pings {
        loop {
            tokio::time::sleep(PING).await;
            let mut pong = pin!(pings.ping(Ping::opaque()));
            active.set(false);
            while tokio::time::timeout(PING, &mut pong).await.is_err() {
                if !active.take() {
                    return;
                }
            }
        }
    }
    std::future::pending().await
}

/// Answers one request. The service's future is dropped if the client cancels the request.
fn exchange<S: Service>(
    service: Rc<S>,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    progress: &Arc<Progress>,
    active: &Rc<Cell<bool>>,
) -> impl Future<Output = ()> + use<S> {
    let respond = Rc::new(RefCell::new(respond));
    let is_head = request.method() == Method::HEAD;
    let request = convert(request, &respond, active);
    let answer = async move { Ok::<_, Infallible>(to_response(service.answer(request).await)) };
    let answering = Answering::new(answer, progress, is_head);
    async move {
        let (head, body) = tokio::select! {
            biased;
            Ok(response) = answering => response.into_parts(),
            _ = poll_fn(|context| respond.borrow_mut().poll_reset(context)) => return,
        };
        let head = complete(Response::from_parts(head, ()), &body);
        let stream = respond.borrow_mut().send_response(head, body.is_end_stream());
        // Without the last handle, `100 Continue` cannot follow the final response.
        drop(respond);
        if let Some(mut stream) = stream.ok().filter(|_| !body.is_end_stream())
            && send_body(body, &mut stream).await.is_none()
        {
            stream.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}

fn convert(
    request: Request<RecvStream>,
    respond: &Rc<RefCell<SendResponse<Bytes>>>,
    active: &Rc<Cell<bool>>,
) -> http1::Request {
    let (parts, body) = request.into_parts();
    let mut fields = Fields::from(&parts.headers);
    if let Some(authority) = parts.uri.authority() {
        fields.set("host", authority.as_str().rsplit('@').next().unwrap_or_default());
    }
    let target = match parts.uri.path_and_query() {
        Some(target) => target.as_str(),
        // The target of CONNECT is only a host.
        None => parts.uri.authority().map_or("/", |authority| authority.as_str()),
    };
    let body = match body.is_end_stream() {
        true => Incoming::None,
        false => Incoming::Other(Box::pin(Upload::new(body, &fields, respond, active))),
    };
    let head = RequestHead { method: parts.method, target: target.into(), version: Version::Http2, fields };
    http1::Request { head, body, early: Early::NONE }
}

fn to_response<B>(answer: Answer<B>) -> Response<B> {
    let mut response = Response::new(answer.body);
    *response.status_mut() = answer.head.status;
    *response.headers_mut() = answer.head.fields.to_map();
    response
}

/// Removes the fields that HTTP/2 forbids (RFC 9113, 8.2.2), and adds `Date` and `Content-Length`.
fn complete(mut head: Response<()>, body: &impl Body) -> Response<()> {
    let headers = head.headers_mut();
    for name in [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
    headers.remove("proxy-connection");
    if !headers.contains_key(DATE) {
        headers
            .extend(HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())).map(|now| (DATE, now)));
    }
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    head
}

/// Sends a body as fast as the client's window allows; `None` if the body broke or the client cancelled.
async fn send_body(body: impl Body<Data = Bytes>, stream: &mut SendStream<Bytes>) -> Option<()> {
    let mut body = pin!(body);
    loop {
        let frame = tokio::select! {
            biased;
            _ = poll_fn(|context| stream.poll_reset(context)) => return None,
            frame = body.frame() => frame,
        };
        let Some(frame) = frame else { return stream.send_data(Bytes::new(), true).ok() };
        let data = match frame.ok()?.into_data() {
            Ok(data) => data,
            Err(frame) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
        };
        // h2 would buffer without a limit, so wait for the window. Reserve only with data in hand, or a quiet
        // stream would hold a part of the connection's window.
        stream.reserve_capacity(data.len().min(1));
        while !data.is_empty() && stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}
