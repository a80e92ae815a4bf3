//! Tests listener timeouts with clients that do not read, stay silent, or go silent after the HTTP/2 preface.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use daemon::drain::Drain;
use daemon::http::{Limits, Server, bind};
use daemon::tls::{ClientAuth, Tls, TlsFiles};
use http::{Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{Connection, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use testkit::http::{Response, ask};
use testkit::{Pki, TempDir, eventually};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

const LIMIT: Duration = Duration::from_secs(30);
const SEND: Duration = Duration::from_millis(300);
/// For tests in which the client must not be disconnected: the test may be starved of CPU for a while.
const LONG_SEND: Duration = Duration::from_millis(2500);
const LARGE: usize = 50 << 20;
/// The preface of a client with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A response body with a pause before each part.
struct Parts {
    parts: Vec<Bytes>,
    pause: Duration,
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl Parts {
    fn new(parts: &[&'static [u8]], pause: Duration) -> Self {
        Self::of(parts.iter().rev().map(|part| Bytes::from_static(part)).collect(), pause)
    }

    const fn of(parts: Vec<Bytes>, pause: Duration) -> Self {
        Self { parts, pause, sleep: None }
    }
}

impl Body for Parts {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let pause = self.pause;
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
        if !pause.is_zero() && sleep.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        self.sleep = None;
        Poll::Ready(self.parts.pop().map(|part| Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.parts.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let bytes = self.parts.iter().map(Bytes::len).sum::<usize>();
        // Like a real stream, whose length is unknown.
        if self.pause.is_zero() { SizeHint::with_exact(bytes as u64) } else { SizeHint::default() }
    }
}

struct Answers;

impl http1::Service for Answers {
    type Body = Parts;

    async fn answer(&self, request: http1::Request) -> http1::Answer<Parts> {
        if &*request.head.target == "/upload" {
            http_body_util::BodyExt::collect(request.body).await.unwrap();
        }
        answer(&request.head.target).await
    }
}

async fn answer(target: &str) -> http1::Answer<Parts> {
    let mut head = http1::AnswerHead::new(StatusCode::OK);
    let body = match target {
        "/large" => Parts::of(vec![vec![b'x'; LARGE].into()], Duration::ZERO),
        "/tunnel" => {
            let upgrade: http1::server::Upgrade = Box::new(|mut io| {
                tokio::task::spawn_local(async move { drop(io.write_all(&vec![b'x'; LARGE]).await) });
            });
            head.status = StatusCode::SWITCHING_PROTOCOLS;
            head.fields.push("connection", "upgrade");
            head.fields.push("upgrade", "x");
            return http1::Answer { head, body: Parts::new(&[], Duration::ZERO), upgrade: Some(upgrade) };
        }
        "/quiet" => Parts::new(&[b"one", b"two"], SEND * 3),
        "/later" => {
            tokio::time::sleep(SEND * 4).await;
            Parts::new(&[b"later"], Duration::ZERO)
        }
        _ => Parts::new(&[b"hello"], Duration::ZERO),
    };
    http1::Answer { head, body, upgrade: None }
}

struct Running {
    addr: SocketAddr,
    drain: Drain,
    pki: Pki,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Running {
    /// Starts a server with or without TLS. Timeouts that `change` does not set outlast the test.
    fn new(secure: bool, change: impl FnOnce(&mut Limits)) -> Self {
        let mut limits = Limits::new(64);
        (limits.header_timeout, limits.idle_timeout) = (LIMIT * 2, LIMIT * 2);
        limits.send_timeout = LIMIT * 2;
        change(&mut limits);
        let dir = TempDir::new();
        let pki = Pki::new(&dir);
        let (certificate, key) = (pki.certificate.clone(), pki.key.clone());
        let files = TlsFiles { certificate, key, client_auth: ClientAuth::None };
        let tls = secure.then(|| Tls::new(files.load().unwrap()));
        let listener = bind(&"127.0.0.1:0".parse().unwrap()).unwrap();
        let (addr, drain) = (listener.addr(), Drain::new());
        let server = Server::new(listener, limits, drain.clone()).with_tls(tls);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let serving = server.serve_local(|_| Answers);
            tokio::task::LocalSet::new().block_on(&runtime, serving).unwrap();
        });
        Self { addr, drain, pki, thread: Some(thread) }
    }

    async fn tls(&self, protocol: &str) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.addr).await.unwrap();
        self.pki.connect(stream, Some(protocol), false).await.unwrap()
    }

    /// An HTTP/2 client with this flow-control window, and its connection task.
    async fn http2(&self, window: u32) -> (Client, Driver) {
        let stream = TokioIo::new(self.tls("h2").await);
        let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(window).handshake(stream).await.unwrap()
    }

    async fn ask2(&self, method: &str, target: &str) -> Response {
        self.pki.ask_http2(self.addr, ask(method, target)).await.unwrap()
    }

    async fn has_connections(&self, count: usize) {
        eventually("the number of connections", LIMIT, async || {
            (self.drain.in_flight() == count).then_some(())
        })
        .await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.drain.begin();
        self.drain.expire();
        let ended = self.thread.take().unwrap().join();
        assert!(std::thread::panicking() || ended.is_ok());
    }
}

type Client = SendRequest<Empty<Bytes>>;
type Driver = Connection<TokioIo<TlsStream<TcpStream>>, Empty<Bytes>, TokioExecutor>;

fn get(target: &str) -> Request<Empty<Bytes>> {
    Request::get(format!("https://localhost{target}")).body(Empty::new()).unwrap()
}

/// The HEADERS frame for `GET https://localhost/large` on this stream.
fn headers(stream: u8) -> Vec<u8> {
    let mut frame = b"\0\0\x15\x01\x05\0\0\0\0\x82\x87\x04\x06/large\x41\x09localhost".to_vec();
    frame[8] = stream;
    frame
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// An HTTP/1 connection with a small kernel receive buffer.
async fn http1(server: &Running, secure: bool) -> Box<dyn Stream> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(256 * 1024).unwrap();
    let stream = socket.connect(server.addr).await.unwrap();
    if !secure {
        return Box::new(stream);
    }
    Box::new(server.pki.connect(stream, Some("http/1.1"), false).await.unwrap())
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) {
    stream.write_all(bytes).await.unwrap();
    stream.flush().await.unwrap();
}

#[tokio::test]
async fn client_that_never_reads_is_disconnected() {
    for secure in [false, true] {
        let server = Running::new(secure, |limits| limits.send_timeout = SEND);
        let mut client = http1(&server, secure).await;
        server.has_connections(1).await;
        let start = Instant::now();
        send(&mut client, b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n").await;
        server.has_connections(0).await;
        assert!(start.elapsed() >= SEND);
        let mut got = Vec::new();
        // Both a reset and an abrupt close count as a disconnect.
        drop(client.read_to_end(&mut got).await);
        assert!(got.len() < LARGE, "{}", got.len());
    }
}

#[tokio::test]
async fn slow_steady_reader_is_served() {
    for secure in [false, true] {
        let server = Running::new(secure, |limits| limits.send_timeout = LONG_SEND);
        let mut client = http1(&server, secure).await;
        send(&mut client, b"GET /large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
        let (start, mut total, mut buffer) = (Instant::now(), 0, vec![0; 64 * 1024]);
        while start.elapsed() < LONG_SEND * 5 / 4 {
            total += client.read(&mut buffer).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(total < LARGE, "that was not slow");
        let mut rest = Vec::new();
        drop(client.read_to_end(&mut rest).await);
        total += rest.len();
        assert!(total > LARGE, "{total}");
    }
}

#[tokio::test]
async fn an_answer_with_nothing_to_send_may_be_silent() {
    let server = Running::new(true, |limits| limits.send_timeout = SEND);
    assert_eq!(server.ask2("GET", "/quiet").await.text(), "onetwo");
    let (answer, _) = server.pki.ask(server.addr, ask("GET", "/quiet"), false).await.unwrap();
    assert_eq!(answer.text(), "onetwo");
}

#[tokio::test]
async fn upgraded_connection_may_stay_idle() {
    let server = Running::new(false, |limits| limits.send_timeout = SEND);
    let mut client = http1(&server, false).await;
    send(&mut client, b"GET /tunnel HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
    tokio::time::sleep(SEND * 4).await;
    let mut got = Vec::new();
    client.read_to_end(&mut got).await.unwrap();
    assert!(got.len() > LARGE, "{}", got.len());
}

#[tokio::test]
async fn an_http2_client_that_keeps_its_window_closed_is_cut_off() {
    let server = Running::new(true, |limits| limits.send_timeout = SEND);
    let (mut client, driver) = server.http2(64 * 1024).await;
    let driver = tokio::spawn(driver);
    let start = Instant::now();
    // The client reads its socket and answers pings, but never consumes the body.
    let answer = client.send_request(get("/large")).await.unwrap();
    server.has_connections(0).await;
    assert!(start.elapsed() >= SEND);
    assert!(answer.into_body().collect().await.is_err());
    drop(driver.await.unwrap());
}

#[tokio::test]
async fn an_http2_client_that_never_reads_its_socket_is_cut_off() {
    let server = Running::new(true, |limits| limits.send_timeout = SEND);
    let mut client = server.tls("h2").await;
    // Windows of 2 GiB for the stream and the connection.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x04\0\0\0\0\0\0\x04\x7f\xff\xff\xff".to_vec();
    bytes.extend_from_slice(b"\0\0\x04\x08\0\0\0\0\0\x7f\0\0\0");
    bytes.extend(headers(1));
    let start = Instant::now();
    send(&mut client, &bytes).await;
    server.has_connections(0).await;
    assert!(start.elapsed() >= SEND, "that was not understood");
}

#[tokio::test]
async fn an_http2_client_that_resets_its_requests_is_disconnected() {
    let server = Running::new(true, |_| {});
    let mut client = server.tls("h2").await;
    let mut bytes = PREFACE.to_vec();
    for stream in (1..100).step_by(2) {
        bytes.extend(headers(stream));
        bytes.extend_from_slice(&[0, 0, 4, 3, 0, 0, 0, 0, stream, 0, 0, 0, 8]);
    }
    send(&mut client, &bytes).await;
    let mut got = Vec::new();
    drop(client.read_to_end(&mut got).await);
    assert!(got.windows(4).any(|bytes| bytes == [0, 0, 0, 11]), "no ENHANCE_YOUR_CALM in {got:?}");
    server.has_connections(0).await;
}

#[tokio::test]
async fn an_http2_client_that_reads_slowly_is_served_whole() {
    let server = Running::new(true, |limits| limits.send_timeout = LONG_SEND);
    let (mut client, driver) = server.http2(64 * 1024).await;
    let driver = tokio::spawn(driver);
    let mut body = client.send_request(get("/large")).await.unwrap().into_body();
    let (start, mut total) = (Instant::now(), 0);
    while let Some(frame) = body.frame().await {
        let data = frame.unwrap().into_data().unwrap();
        assert!(data.len() <= 16 * 1024, "one piece at a time");
        total += data.len();
        if start.elapsed() < LONG_SEND * 5 / 4 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    assert_eq!(total, LARGE);
    driver.abort();
}

#[tokio::test]
async fn an_idle_http2_connection_is_closed_in_order_but_not_below_a_request() {
    let server = Running::new(true, |limits| limits.idle_timeout = SEND);
    let (mut client, driver) = server.http2(64 * 1024).await;
    let driver = tokio::spawn(driver);
    let start = Instant::now();
    let answer = client.send_request(get("/later")).await.unwrap();
    assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "later");
    driver.await.unwrap().unwrap();
    // The response takes four idle timeouts, and the close follows after one more.
    assert!(start.elapsed() >= SEND * 5, "{:?}", start.elapsed());
    server.has_connections(0).await;
    // A client that is silent after its preface is closed too, although it acknowledges nothing.
    let mut silent = server.tls("h2").await;
    send(&mut silent, PREFACE).await;
    // It is counted since before its handshake.
    server.has_connections(0).await;
}

#[tokio::test]
async fn the_preface_of_http2_has_the_time_of_a_head() {
    // The timeout applies to the TLS handshake too.
    let server = Running::new(true, |limits| limits.header_timeout = LONG_SEND);
    let start = Instant::now();
    let mut silent = server.tls("h2").await;
    send(&mut silent, &PREFACE[..PREFACE.len() - 10]).await;
    server.has_connections(0).await;
    assert!(start.elapsed() >= LONG_SEND);
    let (mut client, driver) = server.http2(64 * 1024).await;
    let driver = tokio::spawn(driver);
    // A connection that is opened in advance gets the idle timeout.
    tokio::time::sleep(LONG_SEND * 3 / 2).await;
    assert_eq!(client.send_request(get("/")).await.unwrap().status(), 200);
    driver.abort();
}

#[tokio::test]
async fn the_drain_ends_idle_http2_connections_and_finishes_requests() {
    let server = Running::new(true, |_| {});
    let (mut idle, idle_driver) = server.http2(64 * 1024).await;
    let idle_driver = tokio::spawn(idle_driver);
    assert_eq!(idle.send_request(get("/")).await.unwrap().status(), 200);
    let (mut busy, busy_driver) = server.http2(64 * 1024).await;
    let busy_driver = tokio::spawn(busy_driver);
    assert_eq!(busy.send_request(get("/")).await.unwrap().status(), 200);
    let answer = tokio::spawn(busy.send_request(get("/later")));
    let mut silent = server.tls("h2").await;
    send(&mut silent, PREFACE).await;
    server.has_connections(3).await;
    server.drain.begin();
    idle_driver.await.unwrap().unwrap();
    assert_eq!(answer.await.unwrap().unwrap().status(), 200);
    busy_driver.await.unwrap().unwrap();
    server.has_connections(0).await;
}

#[tokio::test]
async fn head_has_the_length_and_no_body_with_http2_too() {
    let server = Running::new(true, |_| {});
    let answer = server.ask2("HEAD", "/").await;
    assert_eq!(
        (answer.status, answer.header("content-length"), answer.text()),
        (200, Some("5"), String::new())
    );
    // The length of a stream is unknown.
    let answer = server.ask2("HEAD", "/quiet").await;
    assert_eq!((answer.status, answer.header("content-length"), answer.text()), (200, None, String::new()));
    let answer = server.ask2("GET", "/").await;
    assert_eq!((answer.header("content-length"), answer.text().as_str()), (Some("5"), "hello"));
}

#[tokio::test]
async fn http2_clients_are_told_to_continue_only_if_their_body_is_read() {
    let server = Running::new(true, |_| {});
    let (mut client, connection) = h2::client::handshake(server.tls("h2").await).await.unwrap();
    tokio::spawn(connection);
    for (target, expected) in [("/upload", Some(StatusCode::CONTINUE)), ("/", None)] {
        let request = Request::put(format!("https://localhost{target}")).header("expect", "100-continue");
        let (mut response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
        let interim = std::future::poll_fn(|context| response.poll_informational(context));
        let interim = tokio::time::timeout(LIMIT, interim).await.unwrap();
        assert_eq!(interim.map(|interim| interim.unwrap().status()), expected);
        body.send_data("abc".into(), true).unwrap();
        let response = response.await.unwrap();
        assert!(response.status() == StatusCode::OK && response.headers().contains_key("date"));
    }
}

#[tokio::test]
async fn http2_clients_get_the_limits_as_settings() {
    let server = Running::new(true, |_| {});
    let mut client = server.tls("h2").await;
    send(&mut client, PREFACE).await;
    let mut head = [0; 9];
    client.read_exact(&mut head).await.unwrap();
    assert_eq!(head[3], 4, "settings come first");
    let mut settings = vec![0; usize::from(head[2])];
    client.read_exact(&mut settings).await.unwrap();
    let of = |id: u8| {
        let found = settings.chunks(6).find(|setting| setting[1] == id).unwrap();
        u32::from_be_bytes(found[2..].try_into().unwrap())
    };
    assert_eq!((of(3), of(6)), (100, 64 * 1024), "streams, bytes of a head");
}
